//! Commits, through the current tape.

use std::future::Future;

use proto::recording::v1::CommitOutcome;
use proto::recording::v1::event::Kind;
use store::{CommitError, Key, Revision, Txn};

use crate::tape::Tape;

/// The part of a [`CommitError`] on which a coordinator decides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommitFailure {
    /// A precondition on this key does not hold.
    Conflict(Key),
    /// This counter would pass its limit.
    OverLimit(Key),
    /// The store cannot accept it now.
    NotNow(String),
    /// It may have been applied.
    Unknown(String),
    /// No store accepts it. The reason is for tenants.
    Invalid(String),
}

/// The result of `live`, which commits `txn`, or the recorded one. `txn` is `None` for a transaction that is resent.
///
/// In a replay, a commit that the recording lacks succeeds.
pub async fn commit(
    txn: Option<&Txn>,
    live: impl Future<Output = Result<Revision, CommitError>>,
) -> Result<(), CommitFailure> {
    let tape = Tape::current();
    let slot = tape.as_ref().map_or(0, |tape| tape.log().push_commit(txn));
    let recorded = tape.as_ref().and_then(|tape| tape.script()).map(|script| {
        let result = |kind: &Kind| {
            let Kind::Commit(commit) = kind else { return None };
            Some((commit.outcome(), commit.detail.clone()))
        };
        script.lock().next("commit", result).unwrap_or((CommitOutcome::Committed, String::new()))
    });
    let (outcome, detail) = match recorded {
        Some(recorded) => recorded,
        None => describe(live.await),
    };
    if let Some(tape) = tape {
        tape.log().complete_commit(slot, outcome, &detail);
    }
    match outcome {
        CommitOutcome::Unspecified => std::future::pending().await,
        CommitOutcome::Committed => Ok(()),
        CommitOutcome::Conflict => Err(CommitFailure::Conflict(Key::from(detail))),
        CommitOutcome::OverLimit => Err(CommitFailure::OverLimit(Key::from(detail))),
        CommitOutcome::NotNow => Err(CommitFailure::NotNow(detail)),
        CommitOutcome::Unknown => Err(CommitFailure::Unknown(detail)),
        CommitOutcome::Invalid => Err(CommitFailure::Invalid(detail)),
    }
}

fn describe(result: Result<Revision, CommitError>) -> (CommitOutcome, String) {
    match result {
        Ok(_) => (CommitOutcome::Committed, String::new()),
        Err(CommitError::Conflict { key, .. }) => (CommitOutcome::Conflict, key.to_string()),
        Err(CommitError::OverLimit { key, .. }) => (CommitOutcome::OverLimit, key.to_string()),
        Err(CommitError::NotNow { reason }) => (CommitOutcome::NotNow, reason),
        Err(CommitError::Unknown { reason }) => (CommitOutcome::Unknown, reason),
        Err(CommitError::Invalid(error)) => (CommitOutcome::Invalid, error.tenant_reason()),
    }
}
