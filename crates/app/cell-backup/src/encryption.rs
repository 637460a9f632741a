//! The keys of an encrypted repository.
//!
//! The operator holds the [`RecoveryKey`]. Control hosts hold only the [`HostKey`] that is derived from it. That reads and writes all
//! files, but a host's unlock key is encrypted to a public key (HPKE, RFC 9180). So a stolen disk does not yield the cell's keys.

use std::fmt;

use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use hpke::aead::AesGcm256;
use hpke::kdf::HkdfSha256;
use hpke::kem::X25519HkdfSha256 as Kem;
use hpke::{Deserializable, Kem as _, OpModeR, OpModeS, Serializable};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hmac;
use serde::{Deserialize, Serialize};
use world::World;

const PREFIX: &str = "MAINSTAY";
const KEY_BYTES: usize = 32;
/// Detects a typing error.
const CHECKSUM_BYTES: usize = 4;
const SALT_BYTES: usize = 32;
/// The size that encryption adds to a file: the salt and the tag.
pub(crate) const OVERHEAD_BYTES: u64 = SALT_BYTES as u64 + 16;
const UNLOCK_KEY_LABEL: &[u8] = b"mainstay unlock key";

fn derive(key: &[u8], purpose: &str, input: &[u8]) -> hmac::Tag {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    context.update(purpose.as_bytes());
    context.update(&[0]);
    context.update(input);
    context.sign()
}

/// Opens everything in a repository.
#[derive(Clone, PartialEq, Eq)]
pub struct RecoveryKey([u8; KEY_BYTES]);

/// A text is no recovery key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// It has another form.
    #[error("it has no recovery key, which is {PREFIX} and nine groups of eight hexadecimal digits")]
    Syntax,
    /// A digit is wrong.
    #[error("the recovery key has a typing error: its last group does not match the others")]
    Checksum,
}

impl RecoveryKey {
    /// A new one.
    pub fn generate(world: &World) -> RecoveryKey {
        RecoveryKey(world.random())
    }

    /// Reads the key in a text, whatever its letter case, separators and surrounding lines.
    pub fn parse(text: &str) -> Result<RecoveryKey, KeyError> {
        let upper = text.to_uppercase();
        let candidates = upper.match_indices(PREFIX).map(|(at, _)| &upper[at + PREFIX.len()..]).chain([upper.as_str()]);
        let mut error = KeyError::Syntax;
        for candidate in candidates {
            let digits = candidate.chars().filter(|it| it.is_alphanumeric()).take(2 * (KEY_BYTES + CHECKSUM_BYTES));
            // People copy these from paper.
            let digits = digits.collect::<String>().replace('O', "0").replace(['I', 'L'], "1");
            let bytes = hex::decode(digits).unwrap_or_default();
            let Some((key, checksum)) = bytes.split_first_chunk().filter(|(_, rest)| rest.len() == CHECKSUM_BYTES)
            else {
                continue;
            };
            let key = RecoveryKey(*key);
            if key.compute_checksum() == checksum {
                return Ok(key);
            }
            error = KeyError::Checksum;
        }
        Err(error)
    }

    fn compute_checksum(&self) -> Vec<u8> {
        derive(&self.0, "checksum", &[]).as_ref()[..CHECKSUM_BYTES].to_vec()
    }

    fn derive_key_pair(&self) -> (<Kem as hpke::Kem>::PrivateKey, <Kem as hpke::Kem>::PublicKey) {
        Kem::derive_keypair(derive(&self.0, "key pair", &[]).as_ref())
    }

    /// The part that control hosts hold.
    pub fn derive_host_key(&self) -> HostKey {
        HostKey {
            secret: hex::encode(derive(&self.0, "files", &[])),
            recipient: hex::encode(self.derive_key_pair().1.to_bytes()),
        }
    }

    /// The inverse of [`HostKey::encrypt_unlock_key`].
    pub fn decrypt_unlock_key(&self, encrypted: &str) -> anyhow::Result<String> {
        let bytes = hex::decode(encrypted)?;
        let (encapsulated, ciphertext) =
            bytes.split_at_checked(KEY_BYTES).context("the encrypted unlock key is too short")?;
        let opened = Deserializable::from_bytes(encapsulated).and_then(|encapsulated| {
            let (private, _) = self.derive_key_pair();
            hpke::single_shot_open::<AesGcm256, HkdfSha256, Kem>(
                &OpModeR::Base,
                &private,
                &encapsulated,
                UNLOCK_KEY_LABEL,
                ciphertext,
                &[],
            )
        });
        Ok(String::from_utf8(
            opened.map_err(|error| anyhow!("the recovery key does not open the unlock key: {error}"))?,
        )?)
    }
}

impl fmt::Display for RecoveryKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(PREFIX)?;
        [&self.0[..], &self.compute_checksum()]
            .concat()
            .chunks(4)
            .try_for_each(|group| write!(f, "-{}", hex::encode_upper(group)))
    }
}

/// Reads and writes the files of a repository. Both fields are hexadecimal.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostKey {
    secret: String,
    /// The public key of the recovery key.
    recipient: String,
}

impl HostKey {
    /// Identifies the key, and reveals nothing about it.
    pub fn compute_id(&self) -> String {
        self.name(b"id")[..16].to_owned()
    }

    /// Replaces a checksum, which would let the destination confirm guesses about the content.
    pub(crate) fn name(&self, content: &[u8]) -> String {
        hex::encode(derive(self.secret.as_bytes(), "name", content))
    }

    /// Each file has a key of its own, so a constant nonce is safe for any number of files.
    fn derive_file_key(&self, salt: &[u8]) -> (LessSafeKey, Nonce) {
        let key = UnboundKey::new(&AES_256_GCM, derive(self.secret.as_bytes(), "file", salt).as_ref());
        (LessSafeKey::new(key.expect("an HMAC has the size of a key")), Nonce::assume_unique_for_key([0; 12]))
    }

    /// The path is authenticated, so the destination cannot exchange files.
    pub(crate) fn encrypt(&self, world: &World, path: &str, content: &[u8]) -> Bytes {
        let salt: [u8; SALT_BYTES] = world.random();
        let (key, nonce) = self.derive_file_key(&salt);
        let mut file = Vec::with_capacity(content.len() + OVERHEAD_BYTES as usize);
        file.extend(salt);
        file.extend_from_slice(content);
        let tag = key.seal_in_place_separate_tag(nonce, Aad::from(path), &mut file[SALT_BYTES..]);
        file.extend(tag.expect("a file is far below the cipher's limit").as_ref());
        file.into()
    }

    /// `None`: the file is damaged, or has another key.
    pub(crate) fn decrypt(&self, path: &str, file: Bytes) -> Option<Bytes> {
        let mut file = Vec::from(file);
        let (salt, encrypted) = file.split_at_mut_checked(SALT_BYTES)?;
        let (key, nonce) = self.derive_file_key(salt);
        let length = key.open_in_place(nonce, Aad::from(path), encrypted).ok()?.len();
        Some(Bytes::from(file).slice(SALT_BYTES..SALT_BYTES + length))
    }

    /// Encrypts a host's unlock key, so that only the recovery key opens it.
    pub fn encrypt_unlock_key(&self, key: &str) -> anyhow::Result<String> {
        let recipient = hex::decode(&self.recipient)?;
        ensure!(recipient.len() == KEY_BYTES, "the public recovery key is damaged");
        let sealed = Deserializable::from_bytes(&recipient).and_then(|recipient| {
            hpke::single_shot_seal::<AesGcm256, HkdfSha256, Kem>(
                &OpModeS::Base,
                &recipient,
                UNLOCK_KEY_LABEL,
                key.as_bytes(),
                &[],
            )
        });
        let (encapsulated, ciphertext) = sealed.map_err(|error| anyhow!("cannot encrypt the unlock key: {error}"))?;
        Ok(hex::encode([&encapsulated.to_bytes()[..], &ciphertext].concat()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: RecoveryKey = RecoveryKey([0x10; KEY_BYTES]);

    #[test]
    fn key_is_read_as_people_store_it() {
        let text = KEY.to_string();
        for written in [
            text.to_lowercase(),
            text.replace('-', " \r\n"),
            text.replace('-', "\u{2013}"),
            text.replace('0', "O").replace('1', "l"),
            text.replace("MAINSTAY-", ""),
            format!("\u{feff}Mainstay's recovery key:\n  \"{text}\"\nStore it elsewhere."),
        ] {
            assert!(RecoveryKey::parse(&written) == Ok(KEY), "{written}");
        }
        assert_eq!(RecoveryKey::parse(&text.replacen("10", "11", 1)).err(), Some(KeyError::Checksum));
        assert_eq!(RecoveryKey::parse(&text[..60]).err(), Some(KeyError::Syntax));
    }

    #[test]
    fn file_opens_only_with_its_key_and_path() {
        world_sim::run(async {
            let key = KEY.derive_host_key();
            let file = key.encrypt(&world_sim::world(), "data/a", b"content");
            assert_eq!(file.len() as u64, 7 + OVERHEAD_BYTES);
            assert_eq!(key.decrypt("data/a", file.clone()).as_deref(), Some(&b"content"[..]));
            assert_eq!(key.decrypt("data/b", file.clone()), None);
            assert_eq!(key.decrypt("data/a", file.slice(..9)), None);
            assert_eq!(RecoveryKey([2; KEY_BYTES]).derive_host_key().decrypt("data/a", file), None);
        });
    }

    #[test]
    fn unlock_key_opens_only_with_the_recovery_key() {
        let encrypted = KEY.derive_host_key().encrypt_unlock_key("unlock").unwrap();
        assert_eq!(KEY.decrypt_unlock_key(&encrypted).unwrap(), "unlock");
        assert!(RecoveryKey([2; KEY_BYTES]).decrypt_unlock_key(&encrypted).is_err());
    }
}
