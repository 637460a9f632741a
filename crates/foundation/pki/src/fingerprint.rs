//! Names for keys and certificates: the SHA-256 of their public part.
//!
//! A key keeps its name when its certificate is renewed. A revoked key is refused in every certificate that was ever issued for
//! it.

use std::fmt;
use std::str::FromStr;

use ring::digest::{SHA256, digest};

use crate::authority::PkiError;

/// The SHA-256 of a public key (its SubjectPublicKeyInfo).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyHash(pub [u8; 32]);

impl KeyHash {
    /// The hash of the public key in the certificate `der`.
    pub fn of_certificate(der: &[u8]) -> Result<KeyHash, PkiError> {
        let parsed = x509_parser::parse_x509_certificate(der);
        let (_, certificate) = parsed.map_err(|error| PkiError::Damaged(error.to_string()))?;
        Ok(KeyHash::of_spki(certificate.public_key().raw))
    }

    pub(crate) fn of_spki(spki: &[u8]) -> KeyHash {
        KeyHash(sha256(spki))
    }
}

impl fmt::Display for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut digits = [0; 64];
        hex::encode_to_slice(self.0, &mut digits).expect("each byte has two digits");
        f.write_str(str::from_utf8(&digits).expect("hex digits are ASCII"))
    }
}

impl fmt::Debug for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyHash({self})")
    }
}

impl FromStr for KeyHash {
    type Err = String;
    fn from_str(text: &str) -> Result<KeyHash, String> {
        let mut bytes = [0; 32];
        hex::decode_to_slice(text, &mut bytes)
            .map_err(|error| format!("{text:?} is not the hash of a key: {error}"))?;
        Ok(KeyHash(bytes))
    }
}

/// The SHA-256 of a certificate (PEM), by which others can recognize it.
pub fn fingerprint(certificate_pem: &str) -> Result<[u8; 32], PkiError> {
    let parsed = x509_parser::pem::parse_x509_pem(certificate_pem.as_bytes());
    let (_, pem) = parsed.map_err(|error| PkiError::Damaged(error.to_string()))?;
    Ok(sha256(&pem.contents))
}

pub(crate) fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut out = [0; 32];
    out.copy_from_slice(digest(&SHA256, bytes).as_ref());
    out
}
