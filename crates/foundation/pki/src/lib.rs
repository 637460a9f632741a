//! The cell's own certificate authority and the identities that it certifies.
//!
//! An identity is a SPIFFE id, `spiffe://CELL/ROLE/NAME`, in a certificate's URI SAN. A DNS SAN `NAME.ROLE.CELL` lets
//! ordinary TLS check a server's name, and `ROLE.CELL` that it is any process of that role. Roles decide which calls a
//! peer may make; names distinguish peers of one role.
//!
//! Deliberately absent: sockets and files. Keys and certificates are PEM texts; the binary stores them.

mod authority;
mod encryption;
mod fingerprint;
mod identity;
mod request;
mod trust;
mod validity;

pub use authority::{Authority, IssuedCertificate, PkiError, end_of, generate_key};
pub use encryption::{DecryptError, UNLOCK_BYTES, UnlockKey};
pub use fingerprint::{KeyHash, fingerprint};
pub use identity::{Identity, Role};
pub use request::CertificateRequest;
pub use trust::{RetiredAuthority, TrustBundle, certificates, contains, names_issuer, subject_of};
pub use validity::{CLOCK_SKEW_MAX, LEAF_VALID, Validity};
