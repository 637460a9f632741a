//! Secrets at rest: encrypted with a key that is stored elsewhere, so that a copy of only one of them is useless.
//!
//! An encrypted secret is a text: a header line, and the base16 of nonce, ciphertext and tag (ChaCha20-Poly1305). Its
//! name is authenticated as well, so that one encrypted file cannot replace another.
//!
//! This module deliberately does not know where the key is stored; the protection is exactly as good as that of the key.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use world::World;

/// The length of an unlock key in bytes.
pub const UNLOCK_BYTES: usize = 32;

/// The first line of every encrypted secret.
const HEAD: &str = "mainstay sealed 1";

/// A secret cannot be decrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecryptError {
    /// It was encrypted with another key, was changed, or is another secret.
    #[error("the unlock key does not open it: it was encrypted with another one, or is damaged")]
    WrongKey,
    /// The text is not an encrypted secret.
    #[error("it is damaged: it is not an encrypted secret")]
    Damaged,
    /// The unlock key is malformed.
    #[error("an unlock key is {} hexadecimal digits", UNLOCK_BYTES * 2)]
    NoKey,
}

/// The key that encrypts and decrypts secrets.
#[derive(Clone)]
pub struct UnlockKey([u8; UNLOCK_BYTES]);

impl UnlockKey {
    /// Generates a random key.
    pub fn generate(world: &World) -> UnlockKey {
        UnlockKey(world.random())
    }

    /// Derives a key for `purpose` from another secret of the cell. It reveals nothing about that secret.
    pub(crate) fn derived(secret: &[u8], purpose: &str) -> UnlockKey {
        let mut bytes = [0; UNLOCK_BYTES];
        let parts = [purpose.as_bytes()];
        let derived = Salt::new(HKDF_SHA256, b"mainstay unlock key").extract(secret);
        let derived = derived.expand(&parts, HKDF_SHA256).expect("as many bytes as a hash has can be derived");
        derived.fill(&mut bytes).expect("a hash has as many bytes as a key");
        UnlockKey(bytes)
    }

    /// Parses a key from `text`.
    pub fn read(text: &str) -> Result<UnlockKey, DecryptError> {
        let mut bytes = [0; UNLOCK_BYTES];
        hex::decode_to_slice(text.trim(), &mut bytes).map_err(|_| DecryptError::NoKey)?;
        Ok(UnlockKey(bytes))
    }

    /// Its text: a secret.
    pub fn write(&self) -> String {
        hex::encode(self.0)
    }

    fn cipher(&self) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &self.0).expect("a key of this cipher has 32 bytes"))
    }

    /// Encrypts `secret` under the name `name`.
    pub fn encrypt(&self, world: &World, name: &str, secret: &str) -> String {
        // A random nonce: a cell has too few secrets for a collision.
        let nonce: [u8; NONCE_LEN] = world.random();
        let mut bytes = secret.as_bytes().to_vec();
        let unique_nonce = Nonce::assume_unique_for_key(nonce);
        let result = self.cipher().seal_in_place_append_tag(unique_nonce, Aad::from(name.as_bytes()), &mut bytes);
        result.expect("a secret is within the cipher's size limit");
        format!("{HEAD}\n{}{}\n", hex::encode(nonce), hex::encode(bytes))
    }

    /// Decrypts a secret that was encrypted under `name`.
    pub fn decrypt(&self, name: &str, encrypted: &str) -> Result<String, DecryptError> {
        let body = encrypted.strip_prefix(HEAD).ok_or(DecryptError::Damaged)?;
        let mut bytes = hex::decode(body.trim()).map_err(|_| DecryptError::Damaged)?;
        if bytes.len() < NONCE_LEN {
            return Err(DecryptError::Damaged);
        }
        let mut rest = bytes.split_off(NONCE_LEN);
        let nonce = Nonce::try_assume_unique_for_key(&bytes).map_err(|_| DecryptError::Damaged)?;
        let opened = self.cipher().open_in_place(nonce, Aad::from(name.as_bytes()), &mut rest);
        let opened = opened.map_err(|_| DecryptError::WrongKey)?.to_vec();
        String::from_utf8(opened).map_err(|_| DecryptError::Damaged)
    }

    /// Whether `text` is an encrypted secret, rather than plaintext.
    pub fn is_encrypted(text: &str) -> bool {
        text.starts_with(HEAD)
    }
}

#[cfg(test)]
mod tests {
    use world::os::OsHost;

    use super::*;

    #[tokio::test]
    async fn decryption_needs_the_same_key_and_name() {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let (key, other) = (UnlockKey::generate(&world), UnlockKey::generate(&world));
        let encrypted = key.encrypt(&world, "authority.key", "the secret");
        assert!(UnlockKey::is_encrypted(&encrypted) && !encrypted.contains("secret"));
        assert!(!encrypted.contains(&hex::encode("the secret")));
        let again = UnlockKey::read(&format!("{}\n", key.write())).unwrap();
        assert_eq!(again.decrypt("authority.key", &encrypted).as_deref(), Ok("the secret"));
        assert_eq!(other.decrypt("authority.key", &encrypted), Err(DecryptError::WrongKey));
        assert_eq!(key.decrypt("signing.key", &encrypted), Err(DecryptError::WrongKey));
        assert_eq!(key.decrypt("authority.key", "mainstay sealed 1\nabc"), Err(DecryptError::Damaged));
        assert!(matches!(UnlockKey::read("short"), Err(DecryptError::NoKey)));
    }
}
