//! A migration's outcome, and its form in the stored state of the operation.

use node_spec::Failure;
use proto::compute::state::v1::MigrateOperationState;

/// Where a server ends up, as far as the steps have decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum MigrationOutcome {
    /// On the destination, with its new flavor.
    Migrated,
    /// On the source, for this reason.
    Aborted(Failure),
}

/// The only access to the stored failure fields, in which an empty string means success.
pub(super) trait StoredOutcome {
    fn outcome(&self) -> MigrationOutcome;
    fn set_outcome(&mut self, outcome: MigrationOutcome);

    /// Why the guest does not start after the migration or its rollback.
    fn start_failure(&self) -> Option<&str>;
    /// Stores only the text: all such failures share one code.
    fn set_start_failure(&mut self, reason: Failure);

    fn is_aborted(&self) -> bool {
        self.outcome() != MigrationOutcome::Migrated
    }
}

impl StoredOutcome for MigrateOperationState {
    fn outcome(&self) -> MigrationOutcome {
        match self.abort_reason.as_str() {
            "" => MigrationOutcome::Migrated,
            reason => MigrationOutcome::Aborted(Failure::from_fields(reason.to_owned(), self.abort_cause.clone())),
        }
    }

    fn set_outcome(&mut self, outcome: MigrationOutcome) {
        (self.abort_reason, self.abort_cause) = match outcome {
            MigrationOutcome::Migrated => (String::new(), None),
            MigrationOutcome::Aborted(reason) => never_empty(reason).into_fields(),
        };
    }

    fn start_failure(&self) -> Option<&str> {
        Some(self.start_error.as_str()).filter(|reason| !reason.is_empty())
    }

    fn set_start_failure(&mut self, reason: Failure) {
        self.start_error = never_empty(reason).to_string();
    }
}

fn never_empty(reason: Failure) -> Failure {
    if reason.is_empty() { "the node gave no reason".into() } else { reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_without_a_reason_is_not_success() {
        let mut state = MigrateOperationState::default();
        assert!(!state.is_aborted() && state.start_failure().is_none());
        state.set_outcome(MigrationOutcome::Aborted(Failure::default()));
        state.set_start_failure(Failure::default());
        assert!(state.is_aborted() && state.start_failure().is_some());
    }
}
