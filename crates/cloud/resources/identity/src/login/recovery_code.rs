//! Recovery codes: single-use replacements for the passcode of a lost TOTP device.
//!
//! They belong to the enrolled device, and end with it. Unlike a passcode, one counts only with the user's password.

use bytes::Bytes;
use ring::digest::{SHA256, digest};
use store::{Hookable, Record, Txn};
use world::{Wall, World};

use super::LoginError;
use crate::commit::Decision;
use crate::index::SECRETS_BY_USER;
use crate::record::{User, UserCredential};
use crate::service::Identity;

/// The number of codes in a set.
pub(super) const COUNT: usize = 10;
/// Crockford's base32, which lacks the letters that are mistaken for digits.
const ALPHABET: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
/// 80 bits, so that a fast hash suffices.
const LETTERS: usize = 16;
const GROUP_LETTERS: usize = 4;

/// A code, in lower case and without separators.
#[derive(PartialEq, Eq)]
pub(super) struct RecoveryCode([u8; LETTERS]);

impl RecoveryCode {
    pub(super) fn generate(world: &World) -> RecoveryCode {
        // 32 divides 256, so all letters are equally likely.
        RecoveryCode(world.random::<LETTERS>().map(|byte| ALPHABET[usize::from(byte) % ALPHABET.len()]))
    }

    /// Parses a code as a user copies it from paper: in any case, with any separators, and with O, I or L for a digit.
    pub(super) fn parse(text: &str) -> Option<RecoveryCode> {
        let letters = text.bytes().filter(u8::is_ascii_alphanumeric).map(|letter| match letter.to_ascii_lowercase() {
            b'o' => b'0',
            b'i' | b'l' => b'1',
            other => other,
        });
        letters.collect::<Vec<u8>>().try_into().ok().map(RecoveryCode)
    }

    /// The text that the user sees.
    pub(super) fn format(&self) -> String {
        self.0.chunks(GROUP_LETTERS).map(String::from_utf8_lossy).collect::<Vec<_>>().join("-")
    }

    /// The stored form. The device's id is its salt.
    pub(super) fn hash(&self, device: &str) -> Bytes {
        Bytes::copy_from_slice(digest(&SHA256, &[device.as_bytes(), &self.0].concat()).as_ref())
    }
}

impl Identity {
    /// Consumes the code. Returns its TOTP credential, and the time from which that is valid.
    pub(super) async fn use_recovery_code(
        &self,
        user: &User,
        code: &RecoveryCode,
    ) -> Result<Option<(String, Wall)>, LoginError> {
        let without_hook = self.with_commit_hook(None);
        let this_use = Bytes::copy_from_slice(&self.world.random::<16>());
        let used = without_hook.change(|reader| {
            for found in reader.by::<UserCredential>(SECRETS_BY_USER, user.id.as_str()) {
                let (mut device, revision) = found?;
                let hash = code.hash(&device.id);
                if let Some(position) = device.recovery_codes.iter().position(|stored| *stored == hash) {
                    device.recovery_codes.remove(position);
                    device.last_use = this_use.clone();
                    let mut txn = Txn::new();
                    txn.replace(device.key(), revision, device.encode());
                    return Decision::plain(txn, Some((device.id, device.valid_from)));
                }
            }
            Decision::nothing(None)
        });
        Ok(used.await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_is_read_as_people_copy_it() {
        for text in ["01ab-cdef-1234-wxyz", " OIAB CDEF l234 WXYZ\n", "01ab–cdef–1234–wxyz", "01abcdef1234wxyz"] {
            assert_eq!(RecoveryCode::parse(text).unwrap().format(), "01ab-cdef-1234-wxyz");
        }
        assert!(["", "123456", "01ab-cdef-1234-wxyz-0"].iter().all(|text| RecoveryCode::parse(text).is_none()));
    }
}
