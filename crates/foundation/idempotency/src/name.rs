//! Where the record of a caller's key is stored, and the secrets derived from the key.
//!
//! The key itself is not stored: its record is under one digest, and the answer is encrypted with another. So a reader
//! of the store or of a backup can neither repeat a request nor read its answer, if the key is random. A guessable key
//! protects its answer no better than the store itself does.

use ring::{aead, hkdf, hmac};
use store::Key;
use world::ids::uuid::{Builder, Uuid};

use crate::record::TABLE;

/// The longest key, in printable ASCII characters.
pub const KEY_CHARS_MAX: usize = 255;
/// The counters of stored records, by project.
pub const COUNTERS: &str = "once/count/";

/// A key is not valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it must have 1 to {KEY_CHARS_MAX} printable ASCII characters")]
pub struct BadKey;

/// A caller's key: the location of its record, and the encryption of the answer.
pub struct Name {
    pub(crate) owner: String,
    digest: [u8; 32],
    secret: hkdf::Prk,
}

/// The length of a [`hkdf::Okm`].
struct Bytes32;

impl hkdf::KeyType for Bytes32 {
    fn len(&self) -> usize {
        32
    }
}

impl Name {
    /// The name of the `key` that `user` chose. It is charged to `owner`: a project, or the user itself. Different
    /// callers may choose the same key.
    pub fn new(owner: &str, user: &str, key: &[u8]) -> Result<Name, BadKey> {
        let printable = |byte: &u8| matches!(byte, b' '..=b'~');
        if key.is_empty() || key.len() > KEY_CHARS_MAX || !key.iter().all(printable) {
            return Err(BadKey);
        }
        let salt = hkdf::Salt::new(hkdf::HKDF_SHA256, format!("mainstay once\0{owner}\0{user}").as_bytes());
        let secret = salt.extract(key);
        let digest = derive(&secret, b"name");
        Ok(Name { owner: owner.to_owned(), digest, secret })
    }

    /// A digest of a request, to detect that a key is repeated with another one. It is keyed, because requests contain
    /// passwords and it is stored.
    pub fn digest_of(&self, parts: &[&[u8]]) -> [u8; 32] {
        let mut context =
            hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &derive(&self.secret, b"request")));
        for part in parts {
            context.update(&(part.len() as u64).to_le_bytes());
            context.update(part);
        }
        let mut digest = [0; 32];
        digest.copy_from_slice(context.sign().as_ref());
        digest
    }

    /// An id that is the same for each attempt with this key: for something that is created before the deciding transaction.
    pub fn id(&self) -> Uuid {
        let mut bytes = [0; 16];
        bytes.copy_from_slice(&derive(&self.secret, b"id")[..16]);
        Builder::from_random_bytes(bytes).into_uuid()
    }

    /// The counter in which its record is counted.
    pub(crate) fn counter(&self) -> Key {
        Key::from(format!("{COUNTERS}{}", self.owner))
    }

    /// The key that encrypts its answer.
    pub(crate) fn encryption_key(&self) -> aead::LessSafeKey {
        let key = aead::UnboundKey::new(&aead::CHACHA20_POLY1305, &derive(&self.secret, b"answer"));
        aead::LessSafeKey::new(key.expect("a key of this kind has 32 bytes"))
    }
}

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.owner, hex::encode(&self.digest[..16]))
    }
}

fn derive(secret: &hkdf::Prk, label: &[u8]) -> [u8; 32] {
    let mut bytes = [0; 32];
    let info = [label];
    let okm = secret.expand(&info, Bytes32).expect("32 bytes can be derived");
    okm.fill(&mut bytes).expect("it was made for 32 bytes");
    bytes
}

/// The owner in whose account the record with this key is counted.
pub(crate) fn owner_of(record: &Key) -> Option<String> {
    let text = record.to_text();
    let (owner, _) = text.strip_prefix(TABLE)?.rsplit_once('/')?;
    Some(owner.to_owned())
}

/// The counter of the record with this key.
pub(crate) fn counter_of(record: &Key) -> Option<Key> {
    Some(Key::from(format!("{COUNTERS}{}", owner_of(record)?)))
}
