//! The stored form of a secret: a header line with the ids of its key and of the secret itself, and the ciphertext.
//!
//! A secret under the initial key has no such header, so the previous release reads it. Its id is its nonce.

use crate::keyring::INITIAL_KEY;

const HEADER: &str = "mainstay secret 2 ";
/// The length of a nonce, in hexadecimal digits.
const NONCE_DIGITS: usize = 24;

/// The parts of a stored secret.
pub(crate) struct Envelope<'a> {
    pub(crate) key_id: &'a str,
    /// Identifies the secret across copies and re-encryptions.
    pub(crate) secret_id: &'a str,
    pub(crate) ciphertext: &'a str,
}

impl Envelope<'_> {
    pub(crate) fn parse(stored: &str) -> Envelope<'_> {
        let with_header = || {
            let (ids, ciphertext) = stored.strip_prefix(HEADER)?.split_once('\n')?;
            let (key_id, secret_id) = ids.split_once(' ')?;
            Some(Envelope { key_id, secret_id, ciphertext })
        };
        with_header().unwrap_or_else(|| {
            let nonce = stored.lines().nth(1).and_then(|body| body.get(..NONCE_DIGITS));
            Envelope { key_id: INITIAL_KEY, secret_id: nonce.unwrap_or(stored), ciphertext: stored }
        })
    }

    pub(crate) fn to_stored(&self) -> String {
        let Envelope { key_id, secret_id, ciphertext } = *self;
        match key_id == INITIAL_KEY {
            true => ciphertext.to_owned(),
            false => format!("{HEADER}{key_id} {secret_id}\n{ciphertext}"),
        }
    }
}

/// The id of the key that decrypts a stored secret.
pub fn key_id(stored: &str) -> &str {
    Envelope::parse(stored).key_id
}

/// Whether two stored secrets are copies of one secret, even if only one of them was re-encrypted. Needs no key.
pub fn is_same_secret(one: &str, other: &str) -> bool {
    Envelope::parse(one).secret_id == Envelope::parse(other).secret_id
}
