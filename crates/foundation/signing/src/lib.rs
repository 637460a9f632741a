//! Signatures that outlast a connection: on operations, node commands and audit segments.
//!
//! Each process signs with an Ed25519 key that exists only in its memory, and certifies that key with the key of its TLS
//! certificate. A [`Signature`] contains both, so a [`Verifier`] needs only the cell's CA certificates. Verification
//! reads no clock: the caller decides whether the signer was entitled at the time, from the [`SignerInfo`].
//!
//! - [`operation`] and [`command`]: the signed statements, and the roles that may make them.
//! - [`command::sign_batched`]: one signature for the commands that are sent at the same time.
//! - [`Refusals`]: the log line, the metric and the status problem for each refusal.
//! - [`simulated`]: the same interface without public-key operations, for tests.
//!
//! Out of scope: replay detection and key revocation, which need the state of the store (`coordinator`) or of a node
//! (`agent`).

mod batch;
pub mod command;
mod ed25519;
pub mod operation;
mod recent;
mod refusal;
mod scheme;
mod signer;
pub mod simulated;
#[cfg(test)]
mod tests;
mod verifier;

use std::sync::Arc;

pub use proto::signing::v1::Signature;
pub use refusal::{Refusal, Refusals};
pub use scheme::{Domain, SignError, SignerInfo, VerifyError, sha256};
pub use signer::Signer;
pub use verifier::Verifier;

/// The signer, the verifier and the refusals of a control process.
#[derive(Clone)]
pub struct Signatures {
    /// Signs as this process.
    pub signer: Arc<Signer>,
    /// Verifies the signatures of any process.
    pub verifier: Arc<Verifier>,
    /// Reports refusals.
    pub refusals: Arc<Refusals>,
}
