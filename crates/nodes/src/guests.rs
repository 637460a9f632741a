//! What nodes tell of their guests, for the crate that keeps records of them.
//!
//! A node knows guests; the cell knows servers. The service takes what nodes send and hands it on through [`Guests`], so
//! nothing here depends on what a server is.

use async_trait::async_trait;
use node_spec::GuestId;
use proto::agent::v1::GuestReport;

/// Keeps what nodes tell of their guests. Everything may be told again.
#[async_trait]
pub trait Guests: Send + Sync {
    /// Records the states of guests on `node`. Returns those that the cell does not know. `Err`: some may be recorded; try
    /// again.
    async fn report(&self, node: &str, reports: &[GuestReport]) -> Result<Vec<UnknownGuest>, String>;

    /// Those of these guests of `node` whose servers have started elsewhere, or are about to.
    async fn elsewhere(&self, node: &str, reports: &[GuestReport]) -> Result<Vec<GuestId>, String>;

    /// Keeps the encrypted password that a guest on `node` has posted. `Err`: it may be kept or not; try again.
    async fn keep_password(&self, node: &str, guest: GuestId, password: &str) -> Result<PasswordOutcome, String>;
}

/// A guest that a node has and the cell does not know: kept and shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownGuest {
    /// Its id.
    pub guest: String,
    /// Its state, for people.
    pub state: String,
    /// Its name, if the node knows it.
    pub name: String,
}

/// What became of a password that a guest has posted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PasswordOutcome {
    /// It is kept, now or since an earlier try.
    Kept,
    /// Another one is there.
    Taken,
    /// The node that brings it has no such server, or it is none.
    Refused,
}
