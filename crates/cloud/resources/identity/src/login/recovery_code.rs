//! Recovery codes: single-use replacements for the passcode of a lost TOTP device.
//!
//! They belong to the enrolled device, and end with it. Unlike a passcode, one counts only with the user's password.

use bytes::Bytes;
use ring::digest::{SHA256, digest};
use world::World;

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
