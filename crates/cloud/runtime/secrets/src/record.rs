//! The record of a cell's secrets keys. It has only their ids.

use proto::keys::state::v1 as stored;
use store::{About, DecodeError, Reader, Record, RecordLimit, Redaction, Txn, WrittenBy};
use world::Wall;

use crate::keyring::INITIAL_KEY;

/// A key that encrypts, or did so.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretsKey {
    /// Its id.
    pub id: String,
    /// When it began to encrypt; zero for the initial key.
    pub activated: Wall,
}

/// The keys of a cell. Created by the first rotation, and never removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretsKeys {
    /// The key that encrypts.
    pub active: SecretsKey,
    /// Earlier keys that control hosts retain for decryption, oldest first.
    pub retained: Vec<SecretsKey>,
    /// The ids of the keys that control hosts must delete.
    pub dropped: Vec<String>,
}

impl SecretsKeys {
    /// The id of the only record.
    const ID: &str = "keyring";

    /// The keys in this state.
    pub fn read(reader: &Reader<'_>) -> Result<SecretsKeys, DecodeError> {
        SecretsKeys::depend_on(reader, &mut Txn::new())
    }

    /// The same, and `txn` commits only while they are unchanged.
    pub fn depend_on(reader: &Reader<'_>, txn: &mut Txn) -> Result<SecretsKeys, DecodeError> {
        let key = SecretsKeys::key_of(SecretsKeys::ID);
        let Some((keys, revision)) = reader.get::<SecretsKeys>(SecretsKeys::ID)? else {
            txn.absent(key);
            let active = SecretsKey { id: INITIAL_KEY.to_owned(), activated: Wall::default() };
            return Ok(SecretsKeys { active, retained: Vec::new(), dropped: Vec::new() });
        };
        txn.unchanged(key, revision);
        Ok(keys)
    }

    /// The keys that control hosts must hold, oldest first.
    pub fn required(&self) -> impl Iterator<Item = &SecretsKey> {
        self.retained.iter().chain([&self.active])
    }
}

impl Record for SecretsKeys {
    const TABLE: &'static str = "secrets-keys/";
    const ABOUT: About<SecretsKeys> =
        About::new("secrets keys", WrittenBy::Api, RecordLimit::Operators).with_redaction(Redaction::Withheld);
    type Stored = stored::SecretsKeys;
    type Id = str;

    fn id(&self) -> String {
        SecretsKeys::ID.to_owned()
    }

    fn to_stored(&self) -> stored::SecretsKeys {
        let key = |key: &SecretsKey| stored::SecretsKey { id: key.id.clone(), activated_us: key.activated.as_micros() };
        stored::SecretsKeys { keys: self.required().map(key).collect(), dropped: self.dropped.clone() }
    }

    fn from_stored(stored: stored::SecretsKeys) -> Result<SecretsKeys, String> {
        let key = |key: stored::SecretsKey| SecretsKey { id: key.id, activated: Wall::from_micros(key.activated_us) };
        let mut retained: Vec<_> = stored.keys.into_iter().map(key).collect();
        let active = retained.pop().ok_or("it names no key")?;
        Ok(SecretsKeys { active, retained, dropped: stored.dropped })
    }
}
