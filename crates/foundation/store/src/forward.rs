//! Transactions that one process commits for another, so that the two do not race for the same counters.
//!
//! The process that commits them is the *writer*. Its choice is only a hint: preconditions decide, as for any commit.

use async_trait::async_trait;
use world::Mono;

use crate::port::{CommitError, Revision, Txn};

/// The state of the sender's own key in the engine. The writer compares it, so the sender can cancel a batch by changing it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SenderFence {
    /// The name of the key.
    pub name: String,
    /// Its value.
    pub number: u64,
}

/// Independent transactions of one sender.
#[derive(Clone, Debug)]
pub struct ForwardedBatch {
    /// The condition for all of them.
    pub fence: SenderFence,
    /// The transactions.
    pub txns: Vec<Txn>,
}

/// The result of each transaction of a batch. [`CommitError::NotNow`] leaves a transaction to its sender.
pub type BatchResults = Vec<Result<Revision, CommitError>>;

/// Carries batches to other processes.
#[async_trait]
pub trait Forwarder: Send + Sync {
    /// Sends `batch` to the process named `writer`. An error holds for all its transactions.
    async fn forward(&self, writer: &str, batch: ForwardedBatch, deadline: Mono) -> Result<BatchResults, CommitError>;
}

/// An engine that commits the batches of other processes.
#[async_trait]
pub trait BatchWriter: Send + Sync {
    /// Commits each transaction of `batch`, or refuses it.
    async fn commit_batch(&self, batch: ForwardedBatch) -> BatchResults;
}
