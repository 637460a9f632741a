//! The shell around the decisions, and what a tenant is told when one is not carried out.

use std::sync::Arc;

use store::{CommitError, ReadError, Reader, Rider, Rides, Txn, TxnError, Undecided, View, Writer};
use world::Mono;

use crate::allocate::Own;
use crate::refusal::Refusal;

/// What clients of the placement API read and change. Cloning is cheap.
#[derive(Clone)]
pub struct Placement {
    view: Writer,
    own: Own<'static>,
}

impl Placement {
    /// Over this view, which has the indexes of [`crate::indexes`]. `own`: tables of the consumers that the cell itself sees
    /// to.
    pub fn new(view: &Arc<View>, own: Own<'static>) -> Placement {
        Placement { view: Writer::new(view), own }
    }

    /// The view that is read.
    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// Tables of the consumers that the cell itself sees to.
    pub fn own(&self) -> Own<'static> {
        self.own
    }

    /// Lets `plan` decide on the newest state, and commits its plan; until `deadline` it finds out what became of that. `plan` may
    /// run several times; only its last transaction is committed. Killed before the commit nothing has happened, killed after it
    /// all has.
    ///
    /// # Errors
    /// What `plan` says, if nothing has happened.
    pub async fn decide<T>(
        &self,
        deadline: Mono,
        plan: impl Fn(&Reader<'_>, &mut Txn) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        Ok(self.view.decide_until(deadline, plan).await?.value)
    }
}

impl Rides for Placement {
    fn riding(&self, rider: Option<&Arc<dyn Rider>>) -> Placement {
        Placement { view: self.view.riding(rider), ..self.clone() }
    }
}

impl From<Undecided> for Refusal {
    fn from(undecided: Undecided) -> Refusal {
        match undecided {
            Undecided::Unreadable(error) => error.into(),
            Undecided::Refused(CommitError::Invalid(error)) => too_much(&error),
            // A limit that was there a moment ago.
            Undecided::Contended(_) | Undecided::Refused(CommitError::OverLimit { .. }) => {
                Refusal::Busy(store::CONTENDED.into())
            }
            Undecided::Refused(error) => {
                tracing::warn!(%error, "a change could not be committed");
                Refusal::Busy(store::UNWRITABLE.into())
            }
            Undecided::Unknown(reason) => {
                tracing::warn!(reason, "a change could not be decided");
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

/// Why no store takes a transaction, for who has asked for too much at once.
fn too_much(error: &TxnError) -> Refusal {
    let text = match error {
        TxnError::TooManyOperations { count } => format!(
            "All of this would be one commit, with {count} records and counters; at most {} are possible. Nothing was done: \
             ask for fewer consumers, providers or classes at a time.",
            store::port::LIMITS.operations
        ),
        TxnError::TooLarge { .. } | TxnError::ValueTooLarge { .. } | TxnError::BadKey { .. } => format!(
            "This is more than the store takes at once ({error}). Nothing was done: ask for less, or use shorter names."
        ),
        TxnError::NeedsFormat { .. } => error.refusal(),
        TxnError::KeyTwice { .. } | TxnError::WrongKind { .. } | TxnError::Repeatable => {
            tracing::error!(%error, "a change was planned wrongly");
            format!("This cannot be done ({error}).")
        }
    };
    Refusal::TooMuch(text)
}
