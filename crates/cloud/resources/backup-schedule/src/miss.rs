//! Why a due backup was not started.

use node_spec::{Failure, FailureCode};
use servers::AcceptError;

pub(crate) const LATE: MissCause = MissCause {
    code: FailureCode::ScheduledBackupLate,
    text: "scheduled backups were missed, because the cloud could not start them in time",
};
pub(crate) const OVERLAP: MissCause = MissCause {
    code: FailureCode::ScheduledBackupOverlap,
    text: "the scheduled backup was skipped, because the previous one was still running",
};
pub(crate) const INVALID_POLICY: MissCause =
    MissCause { code: FailureCode::BackupPolicyInvalid, text: "the backup policy is invalid, so no backups are taken" };
const QUOTA: MissCause = MissCause {
    code: FailureCode::ScheduledBackupOverQuota,
    text: "the scheduled backup was skipped, because it would exceed the project's quota",
};
const BUSY: MissCause = MissCause {
    code: FailureCode::ScheduledBackupNotReady,
    text: "the scheduled backup was skipped, because the server or volume was not ready for it",
};
const REFUSED: MissCause =
    MissCause { code: FailureCode::ScheduledBackupRefused, text: "the scheduled backup was refused" };

/// The code and the text of a miss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MissCause {
    code: FailureCode,
    text: &'static str,
}

/// A backup that was not started.
#[derive(Clone, Debug)]
pub(crate) struct Miss {
    pub(crate) cause: MissCause,
    /// Further sentences that a tenant may read; empty if there are none.
    pub(crate) detail: String,
}

impl Miss {
    pub(crate) fn new(cause: MissCause) -> Miss {
        Miss { cause, detail: String::new() }
    }

    /// The miss that a refused request amounts to.
    pub(crate) fn of(error: &AcceptError) -> Miss {
        let cause = match error {
            AcceptError::OverQuota { .. } | AcceptError::RecordLimit(_) => QUOTA,
            AcceptError::WrongState { .. }
            | AcceptError::Unplaced { .. }
            | AcceptError::Conflict(_)
            | AcceptError::Locked(_) => BUSY,
            AcceptError::Busy(_) | AcceptError::Backlog(_) | AcceptError::Damaged(_) => LATE,
            AcceptError::NotFound { .. }
            | AcceptError::NotAttached { .. }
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
    pub(crate) fn reason(&self) -> Failure {
        let MissCause { code, text } = self.cause;
        Failure::new(code, if self.detail.is_empty() { text.to_owned() } else { format!("{text}: {}", self.detail) })
    }
}
