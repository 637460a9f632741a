//! The reasons why a tenant's secret is unusable.

use crate::encoding::EncodingError;

/// The cause and the fix, worded to follow the name of the secret. It never quotes a key or a passphrase.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BundleError {
    /// A damaged block, or one of the wrong kind.
    #[error(transparent)]
    Encoding(#[from] EncodingError),
    /// No certificate.
    #[error("has no certificate. Store the content of a PEM, DER or PKCS#12 file")]
    NoCertificate,
    /// No key.
    #[error("has no private key. Store the certificate and its key in one secret, or name a container with both")]
    NoKey,
    /// No revocation list.
    #[error("has no revocation list. Store a PEM file with BEGIN X509 CRL, or a DER file")]
    NoRevocationList,
    /// Too many items of one kind.
    #[error("has more than {limit} {noun}. Remove those that are not needed")]
    TooMany {
        /// The kind.
        noun: &'static str,
        /// Its limit.
        limit: usize,
    },
    /// Encrypted content without a passphrase.
    #[error(
        "needs a passphrase. Export it without one, or name a container that has the passphrase as private_key_passphrase"
    )]
    NeedsPassphrase,
    /// Encrypted content with another passphrase.
    #[error("cannot be decrypted with its private_key_passphrase. Correct the passphrase")]
    WrongPassphrase,
    /// Encryption that is unknown, or too expensive.
    #[error(
        "is encrypted with an unsupported algorithm, or with too many iterations. Decrypt it first, with `openssl pkey` or \
         `openssl pkcs12 -noenc`"
    )]
    UnsupportedEncryption,
    /// An archive that cannot be decoded.
    #[error(
        "is a PKCS#12 archive that is damaged, or has a wrong passphrase. Upload it in base64, or store the output of \
         `openssl pkcs12 -in FILE -noenc`"
    )]
    DamagedArchive,
    /// A key that cannot be used.
    #[error(
        "has a private key that is damaged or of an unsupported type. Use RSA with 2048 to 8192 bits, ECDSA on the named \
         curve P-256, P-384 or P-521, or Ed25519"
    )]
    UnsupportedKey,
    /// The key of another certificate.
    #[error("has a private key that does not match its certificate. Use the key from which the request was made")]
    KeyMismatch,
    /// A certificate with a short key.
    #[error(
        "has a certificate with a key of only {bits} bits: {subject:.255}. Use RSA with at least 2048 bits, or P-256"
    )]
    WeakKey {
        /// Its subject.
        subject: String,
        /// The size of its key.
        bits: usize,
    },
    /// A certificate, by its subject, that is signed with a broken hash.
    #[error(
        "has a certificate with a weak signature, such as MD5 or SHA-1: {0:.255}. Replace it, or remove it from the chain"
    )]
    WeakSignature(String),
    /// A revocation list, by its issuer, that none of the CAs has signed.
    #[error("has a revocation list that none of the CAs has signed. Add its issuer, {0}, or replace the list")]
    ForeignRevocationList(String),
}
