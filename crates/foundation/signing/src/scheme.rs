//! The interface of a signature scheme, and the types that signers and verifiers share.

use pki::{Identity, KeyHash};
use proto::signing::v1::CertifiedKey;
use ring::digest::{Context, SHA256};
use world::Wall;

/// The purpose of a signature. A signature for one purpose is invalid for all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Domain {
    /// An accepted operation.
    Operation,
    /// A command to a node.
    Command,
    /// A block of the audit log.
    AuditSegment,
}

impl Domain {
    /// The bytes that a key signs for the message with this SHA-256.
    pub(crate) fn payload(self, digest: &[u8; 32]) -> Vec<u8> {
        let label: &[u8] = match self {
            Domain::Operation => b"mainstay operation v1\0",
            Domain::Command => b"mainstay command v1\0",
            Domain::AuditSegment => b"mainstay audit segment v1\0",
        };
        [label, digest].concat()
    }
}

/// The SHA-256 of `bytes`.
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    sha256_of(&[bytes])
}

/// The SHA-256 of the concatenation of `parts`.
pub(crate) fn sha256_of(parts: &[&[u8]]) -> [u8; 32] {
    let mut context = Context::new(&SHA256);
    parts.iter().for_each(|part| context.update(part));
    let mut hash = [0; 32];
    hash.copy_from_slice(context.finish().as_ref());
    hash
}

/// The process behind a valid signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignerInfo {
    /// The identity in its certificate.
    pub identity: Identity,
    /// The key of that certificate.
    pub certificate_key: KeyHash,
    /// The SHA-256 of the issuing CA's certificate.
    pub authority: [u8; 32],
    /// The end of the certificate's validity.
    pub expires: Wall,
    /// The signing period for which the signing key was generated.
    pub period: u64,
    /// The public signing key.
    pub public_key: [u8; 32],
}

/// A signing key cannot be generated or certified.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot certify a signing key with the certificate of this process: {0}")]
pub struct SignError(pub(crate) String);

/// Why a signature is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    /// A part of it cannot be decoded.
    #[error("the signature is malformed: {0}")]
    Malformed(&'static str),
    /// No known CA issued the certificate.
    #[error("the signer's certificate was not issued by a CA of this cell")]
    UnknownAuthority,
    /// The certificate's key did not certify the signing key.
    #[error("the signing key was not certified by the signer's certificate")]
    UncertifiedKey,
    /// The content or the signature was changed.
    #[error("the signature does not match the content")]
    Mismatch,
}

/// Signs a payload with one private key.
pub(crate) type PrivateKey = Box<dyn Fn(&[u8]) -> Vec<u8> + Send + Sync>;

/// The signing half of a scheme.
pub(crate) trait KeySource: Send + Sync {
    /// Derives a key from `seed`, and certifies it for `period`.
    fn generate(&self, seed: [u8; 32], period: u64) -> Result<(CertifiedKey, PrivateKey), SignError>;
    /// Whether `certificate` is still the certificate of this process.
    fn is_current(&self, certificate: &[u8]) -> bool;
}

/// The verifying half of a scheme.
pub(crate) trait KeyCheck: Send + Sync {
    /// The owner of `key`, if its certification is valid. `earlier` is the owner of another key with the same certificate.
    fn owner(&self, key: &CertifiedKey, earlier: Option<&SignerInfo>) -> Result<SignerInfo, VerifyError>;
    /// Whether `value` is the signature of `payload` under `public_key`.
    fn matches(&self, public_key: &[u8; 32], payload: &[u8], value: &[u8]) -> bool;
}

/// The public key in `key`.
pub(crate) fn public_key(key: &CertifiedKey) -> Result<[u8; 32], VerifyError> {
    key.public_key[..].try_into().map_err(|_| VerifyError::Malformed("the public key does not have 32 bytes"))
}
