//! The certificate of the public API: the one that is served now, and the operator's files that may supply it.
//!
//! [`encoding`] reads the files in the forms that tools write. `chain` decides whether clients can accept their content.
//! [`Reloader`] follows the files, and keeps the previous certificate if new content is refused. [`ServedCertificate`] is the
//! current choice, which each handshake reads, so a change never affects an open connection.
//!
//! [`bundle`] reads tenants' certificates for load balancers, also from archives and with passphrases.
//!
//! Out of scope: issuing certificates, ACME, OCSP stapling, and several certificates of the API by server name.

pub mod bundle;
mod chain;
mod ec_key;
pub mod encoding;
mod files;
mod reload;
mod served;
#[cfg(test)]
mod tests;

pub use files::{CertificateError, CertificateFiles, OperatorCertificate};
pub use reload::{CHECK_INTERVAL, Reloader};
pub use served::ServedCertificate;
