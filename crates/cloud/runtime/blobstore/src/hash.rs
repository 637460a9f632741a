//! Blobs are named by their SHA-256.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use proto::image::state::v1 as stored;

/// The SHA-256 of a blob, which is its name everywhere.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sha256(pub [u8; 32]);

impl Sha256 {
    /// Finishes `digest`, which must be a SHA-256 context.
    pub fn of(digest: ring::digest::Context) -> Sha256 {
        Sha256(digest.finish().as_ref().try_into().expect("a SHA-256 has 32 bytes"))
    }
}

impl fmt::Display for Sha256 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut digits = [0; 64];
        hex::encode_to_slice(self.0, &mut digits).expect("each byte has two digits");
        f.write_str(str::from_utf8(&digits).expect("hex digits are ASCII"))
    }
}

impl fmt::Debug for Sha256 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Sha256({self})")
    }
}

/// A string is not a valid SHA-256.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a SHA-256 is written as 64 hexadecimal digits")]
pub struct BadHash;

impl FromStr for Sha256 {
    type Err = BadHash;
    fn from_str(text: &str) -> Result<Sha256, BadHash> {
        let mut hash = [0; 32];
        hex::decode_to_slice(text, &mut hash).map_err(|_| BadHash)?;
        Ok(Sha256(hash))
    }
}

/// A reference to a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BlobRef {
    /// Its name.
    pub hash: Sha256,
    /// Its size.
    pub size_bytes: u64,
}

impl BlobRef {
    /// The stored form.
    pub fn to_stored(&self) -> stored::BlobRef {
        stored::BlobRef { sha256: Bytes::copy_from_slice(&self.hash.0), size_bytes: self.size_bytes }
    }

    /// Decodes the stored form.
    pub fn from_stored(blob: stored::BlobRef) -> Result<BlobRef, String> {
        let hash =
            blob.sha256[..].try_into().map_err(|_| format!("a hash has {} bytes instead of 32", blob.sha256.len()))?;
        Ok(BlobRef { hash: Sha256(hash), size_bytes: blob.size_bytes })
    }
}
