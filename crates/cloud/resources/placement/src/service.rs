//! Commits planned changes, and maps store failures to client errors.

use std::sync::Arc;

use store::{CommitError, CommitHook, DecideError, Hookable, ReadError, Reader, Txn, TxnError, View, Writer};
use world::Mono;

use crate::allocate::ManagedTables;
use crate::refusal::Refusal;

/// The entry point for placement API reads and writes. Cloning is cheap.
#[derive(Clone)]
pub struct Placement {
    view: Writer,
    managed: ManagedTables<'static>,
}

impl Placement {
    /// `view` must have the indexes of [`crate::indexes`]. `managed`: the tables of the consumers that the cell
    /// manages.
    pub fn new(view: &Arc<View>, managed: ManagedTables<'static>) -> Placement {
        Placement { view: Writer::new(view), managed }
    }

    /// The view that is read.
    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// The tables of the consumers that the cell manages.
    pub fn managed(&self) -> ManagedTables<'static> {
        self.managed
    }

    /// Runs `plan` on the latest state and commits its transaction, resolving an unknown outcome until `deadline`.
    /// `plan` may run several times; only its last transaction is committed. The change is atomic across a crash.
    ///
    /// # Errors
    /// The error of `plan`, if nothing was committed.
    pub async fn decide<T>(
        &self,
        deadline: Mono,
        plan: impl Fn(&Reader<'_>, &mut Txn) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        Ok(self.view.decide_until(deadline, plan).await?.value)
    }
}

impl Hookable for Placement {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> Placement {
        Placement { view: self.view.with_commit_hook(commit_hook), ..self.clone() }
    }
}

impl From<DecideError> for Refusal {
    fn from(undecided: DecideError) -> Refusal {
        match undecided {
            DecideError::Unreadable(error) => error.into(),
            DecideError::Refused(CommitError::Invalid(error)) => too_large(&error),
            // A limit that still held when the plan ran.
            DecideError::Contended(_) | DecideError::Refused(CommitError::OverLimit { .. }) => {
                Refusal::Busy(store::CONTENDED.into())
            }
            DecideError::Refused(error) => {
                tracing::warn!(%error, "a change could not be committed");
                Refusal::Busy(store::UNWRITABLE.into())
            }
            DecideError::RecordLimit(text) => Refusal::Busy(text),
            DecideError::Unknown(reason) => {
                tracing::warn!(reason, "the outcome of a commit is unknown");
                Refusal::Busy(store::UNDECIDED.into())
            }
        }
    }
}

impl From<ReadError> for Refusal {
    fn from(error: ReadError) -> Refusal {
        tracing::warn!(%error, "a change could not read the store");
        Refusal::Busy(error.for_tenants().into())
    }
}

/// Explains an invalid transaction to a client that has requested too much at once.
fn too_large(error: &TxnError) -> Refusal {
    let text = match error {
        TxnError::TooManyOperations { count } => format!(
            "All of this would be one commit, with {count} records and counters; at most {} are possible. Nothing was done: \
             ask for fewer consumers, providers or classes at a time.",
            store::port::LIMITS.operations
        ),
        TxnError::TooLarge { .. } | TxnError::ValueTooLarge { .. } | TxnError::BadKey { .. } => format!(
            "This is more than the store accepts in one commit ({error}). Nothing was done: ask for less, or \
             use shorter names."
        ),
        TxnError::NeedsFormat { .. } => error.refusal(),
        TxnError::KeyTwice { .. } | TxnError::WrongKind { .. } | TxnError::Repeatable => {
            tracing::error!(%error, "a change produced an invalid transaction");
            format!("This cannot be done ({error}).")
        }
    };
    Refusal::TooLarge(text)
}
