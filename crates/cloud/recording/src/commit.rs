//! Commits, through the current tape.

use std::future::Future;

use proto::recording::v1::change::Operation;
use proto::recording::v1::event::Kind;
use proto::recording::v1::precondition::Condition;
use proto::recording::v1::{self as wire, CommitOutcome};
use store::{CommitError, Key, Op, Precondition, Revision, Txn};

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
    let slot = tape.as_ref().map_or(0, |tape| tape.push(Kind::Commit(txn.map(to_wire).unwrap_or_default())));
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
        tape.update(slot, detail.len(), |event| {
            if let Kind::Commit(commit) = event {
                commit.set_outcome(outcome);
                commit.detail.clone_from(&detail);
            }
        });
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

fn to_wire(txn: &Txn) -> wire::Commit {
    let preconditions = txn.preconditions.iter().map(|precondition| {
        let condition = match precondition {
            Precondition::Absent(_) => Condition::Exists(false),
            Precondition::Exists(_) => Condition::Exists(true),
            Precondition::RevisionIs(_, revision) => Condition::Revision(revision.as_u64()),
            Precondition::CounterIs(_, number) => Condition::Counter(*number),
        };
        wire::Precondition { key: precondition.key().to_bytes(), condition: Some(condition) }
    });
    let changes = txn.ops.iter().map(|op| {
        let (operation, limit) = match op {
            Op::Put(_, value) => (Some(Operation::Put(value.clone())), None),
            Op::Delete(_) => (None, None),
            Op::Add { delta, limit, .. } => (Some(Operation::Add(*delta)), *limit),
        };
        wire::Change { key: op.key().to_bytes(), operation, limit }
    });
    wire::Commit { preconditions: preconditions.collect(), changes: changes.collect(), ..<_>::default() }
}
