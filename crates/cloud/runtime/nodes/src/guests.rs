//! Guest reports from nodes, for the crate that stores server records.
//!
//! A node knows guests; the cell knows servers. The service passes node reports on through [`Guests`], so this crate
//! does not depend on servers.

use async_trait::async_trait;
use node_spec::GuestId;
use proto::agent::v1::GuestReport;

/// Stores the guest reports of nodes. All calls are idempotent.
#[async_trait]
pub trait Guests: Send + Sync {
    /// Records the states of guests on `node`. Returns those that the cell does not know. `Err`: some may be recorded; try
    /// again.
    async fn report(&self, node: &str, reports: &[GuestReport]) -> Result<Vec<UnknownGuest>, String>;

    /// Those of these guests of `node` whose servers have started on another node, or are about to.
    async fn running_elsewhere(&self, node: &str, reports: &[GuestReport]) -> Result<Vec<GuestId>, String>;

    /// Stores the encrypted password that a guest on `node` has posted. `Err`: the outcome is unknown; try again.
    async fn store_password(&self, node: &str, guest: GuestId, password: &str) -> Result<PasswordOutcome, String>;
}

/// A guest that a node has but the cell does not know. It is left in place and shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownGuest {
    /// Its id.
    pub guest: String,
    /// Its state, for display.
    pub state: String,
    /// Its name, if the node knows it.
    pub name: String,
}

/// The outcome of a guest's password post.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PasswordOutcome {
    /// It is stored, by this or an earlier attempt.
    Stored,
    /// A different password is already stored.
    Taken,
    /// The reporting node has no such server, or the password is invalid.
    Refused,
}
