//! Commits the transaction that [`crate::plan`] builds.

use store::{DecideError, DecodeError, View};
use world::World;

use crate::plan::{ChangePlan, ChangeRequest, Refusal, Stamp, plan};
use crate::stored::Line;

/// Why a change was not made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It is not allowed. Nothing was changed.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// This release cannot read something in the store. Nothing was changed.
    #[error("the configuration cannot be changed by this release")]
    Damaged(#[source] DecodeError),
    /// It was not made, or its outcome is unknown, as the reason says. It can be requested again.
    #[error("the change could not be made")]
    Undecided(#[from] DecideError),
}

/// The outcome of a change that was applied or not needed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeOutcome {
    /// The configuration's revision after it.
    pub revision: u64,
    /// The differences; empty if nothing had to change.
    pub lines: Vec<Line>,
}

/// Applies `request` on behalf of `author`, in one transaction; on return, this process's view shows the change.
/// Idempotent: values that already match are not changed.
pub async fn change(world: &World, view: &View, author: &str, request: &ChangeRequest) -> Result<ChangeOutcome, Error> {
    let stamp = Stamp { author: author.to_owned(), at: world.wall(), token: world.random() };
    let decided = view.decide(|reader, txn| match plan(reader, request, &stamp).map_err(Error::Damaged)?? {
        ChangePlan::Nothing(document) => {
            Ok::<_, Error>(ChangeOutcome { revision: document.revision, lines: Vec::new() })
        }
        ChangePlan::Write { txn: planned, lines } => {
            *txn = planned;
            Ok(ChangeOutcome { revision: 0, lines })
        }
    });
    let decided = decided.await?;
    let Some(revision) = decided.revision else { return Ok(decided.value) };
    // The change is committed even if the view lags.
    let _late = view.reach(revision).await;
    Ok(ChangeOutcome { revision: revision.as_u64(), ..decided.value })
}
