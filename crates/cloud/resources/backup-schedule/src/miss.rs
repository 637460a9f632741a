//! Why a due backup was not started. The crate `user-error` has a rule for each of these texts.

use servers::AcceptError;

pub(crate) const LATE: &str = "scheduled backups were missed, because the cloud could not start them in time";
pub(crate) const OVERLAP: &str = "the scheduled backup was skipped, because the previous one was still running";
pub(crate) const INVALID_POLICY: &str = "the backup policy is invalid, so no backups are taken";
const QUOTA: &str = "the scheduled backup was skipped, because it would exceed the project's quota";
const BUSY: &str = "the scheduled backup was skipped, because the server or volume was not ready for it";
const REFUSED: &str = "the scheduled backup was refused";

/// A backup that was not started.
#[derive(Clone, Debug)]
pub(crate) struct Miss {
    pub(crate) cause: &'static str,
    /// Further sentences that a tenant may read; empty if there are none.
    pub(crate) detail: String,
}

impl Miss {
    pub(crate) fn new(cause: &'static str) -> Miss {
        Miss { cause, detail: String::new() }
    }

    /// The miss that a refused request amounts to.
    pub(crate) fn of(error: &AcceptError) -> Miss {
        let cause = match error {
            AcceptError::OverQuota { .. } | AcceptError::RecordLimit(_) => QUOTA,
            AcceptError::WrongState { .. } | AcceptError::Conflict(_) | AcceptError::Locked(_) => BUSY,
            AcceptError::Busy(_) | AcceptError::Backlog(_) | AcceptError::Damaged(_) => LATE,
            AcceptError::NotFound { .. }
            | AcceptError::Invalid(_)
            | AcceptError::Forbidden(_)
            | AcceptError::Network(_) => REFUSED,
        };
        Miss { cause, detail: if cause == LATE { String::new() } else { error.to_string() } }
    }

    /// Whether another attempt may succeed without a request by the owner.
    pub(crate) fn is_transient(&self) -> bool {
        [BUSY, LATE].contains(&self.cause)
    }

    /// The reason to store.
    pub(crate) fn reason(&self) -> String {
        if self.detail.is_empty() { self.cause.to_owned() } else { format!("{}: {}", self.cause, self.detail) }
    }
}
