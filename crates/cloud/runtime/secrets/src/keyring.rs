//! The keys that encrypt stored secrets, by id. Apart from the initial one they are random, so no key reveals another.

use std::collections::BTreeMap;

use pki::UnlockKey;
use world::World;

/// The id of a cell's first key, which is derived from its first CA key.
pub const INITIAL_KEY: &str = "initial";
const ID_CHARS_MAX: usize = 32;

/// A keyring is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyringError {
    /// This line, counted from 1, is malformed.
    #[error("line {0} of the keyring is not an id and a key")]
    Malformed(usize),
    /// Two keyrings have different keys under this id.
    #[error("there are two different secrets keys with the id {0}: are the homes of one cell?")]
    Conflict(String),
}

/// Keys by id.
#[derive(Clone, Default)]
pub struct Keyring(BTreeMap<String, UnlockKey>);

impl Keyring {
    /// A keyring with only the initial key.
    pub fn initial(key: UnlockKey) -> Keyring {
        Keyring(BTreeMap::from([(INITIAL_KEY.to_owned(), key)]))
    }

    /// The id of a new random key, and a keyring with only that key.
    pub fn generate(world: &World) -> (String, Keyring) {
        let id = hex::encode(world.random::<8>());
        (id.clone(), Keyring(BTreeMap::from([(id, UnlockKey::generate(world))])))
    }

    /// Parses the result of [`Keyring::to_text`].
    pub fn parse(text: &str) -> Result<Keyring, KeyringError> {
        let entry = |line: &str| {
            let (id, key) = line.split_once(' ')?;
            let is_id = (1..=ID_CHARS_MAX).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_alphanumeric());
            is_id.then_some((id.to_owned(), UnlockKey::read(key).ok()?))
        };
        let entries = text.lines().zip(1..).map(|(line, number)| entry(line).ok_or(KeyringError::Malformed(number)));
        entries.collect::<Result<_, _>>().map(Keyring)
    }

    /// A line for each key: a secret.
    pub fn to_text(&self) -> String {
        self.0.iter().map(|(id, key)| [id, " ", &key.write(), "\n"].concat()).collect()
    }

    /// The ids of its keys.
    pub fn ids(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    /// The key with this id.
    pub fn get(&self, id: &str) -> Option<&UnlockKey> {
        self.0.get(id)
    }

    /// Adds the keys of `other`. A key is never replaced: on a conflict nothing changes.
    pub fn merge(&mut self, other: Keyring) -> Result<(), KeyringError> {
        let differs = |(id, key): &(&String, &UnlockKey)| self.get(id).is_some_and(|own| own.write() != key.write());
        if let Some((id, _)) = other.0.iter().find(differs) {
            return Err(KeyringError::Conflict(id.clone()));
        }
        self.0.extend(other.0);
        Ok(())
    }

    /// Removes the keys with these ids.
    pub fn remove(&mut self, ids: &[String]) {
        self.0.retain(|id, _| !ids.contains(id));
    }
}
