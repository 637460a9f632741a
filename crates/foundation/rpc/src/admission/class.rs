//! The priority of each method, and whether its concurrency is adaptive.

use pki::Role;

/// The importance of a call, highest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Priority {
    /// Health checks and liveness. A refusal could make a busy process appear dead.
    Critical,
    /// Calls of operators, and the calls that serve them.
    Operator,
    /// Reads, and calls that finish accepted operations.
    Accepted,
    /// Calls that add work.
    New,
}

/// Short calls that wait for the same resource, and so share an adaptive concurrency limit. A call in a pool must not
/// make another call in the same pool of the same process: the two could wait for each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pool {
    StoreReads,
    StoreCommits,
    NodeReports,
    Scheduling,
}

/// The number of variants of [`Pool`].
pub(super) const POOLS: usize = 4;

const CRITICAL: [&str; 2] = ["/mainstay.liveness.", "/mainstay.health."];
const OPERATOR: [&str; 7] = [
    "/mainstay.operator.",
    "/mainstay.telemetry.",
    "/mainstay.join.",
    "/mainstay.keys.",
    "/mainstay.upgrade.",
    "/mainstay.maintenance.",
    "/mainstay.diagnostics.",
];

const COMMIT: &str = "/mainstay.store.v1.StoreService/Commit";

/// The latency of all other methods depends on a node, a transfer or a stream, and says nothing about load.
const POOLED: [(&str, Pool); 9] = [
    ("/mainstay.store.v1.StoreService/Get", Pool::StoreReads),
    ("/mainstay.store.v1.StoreService/Range", Pool::StoreReads),
    (COMMIT, Pool::StoreCommits),
    ("/mainstay.coordinator.v1.NodesService/Offer", Pool::NodeReports),
    ("/mainstay.coordinator.v1.NodesService/Report", Pool::NodeReports),
    ("/mainstay.coordinator.v1.NodesService/KeepPassword", Pool::NodeReports),
    ("/mainstay.coordinator.v1.FirmwareStateService/GetFirmwareState", Pool::NodeReports),
    ("/mainstay.coordinator.v1.FirmwareStateService/PutFirmwareState", Pool::NodeReports),
    ("/mainstay.scheduler.v1.SchedulerService/Select", Pool::Scheduling),
];

/// Whether `method` has [`Priority::Critical`] for every caller.
pub(crate) fn is_critical(method: &str) -> bool {
    CRITICAL.iter().any(|package| method.starts_with(package))
}

/// The priority of a call to `method` by a peer with `role`. Unauthenticated peers have a server of their own, so nothing
/// is reserved against them.
pub(super) fn priority(role: Option<Role>, method: &str) -> Priority {
    if role.is_none() || is_critical(method) {
        Priority::Critical
    } else if role == Some(Role::Operator) || OPERATOR.iter().any(|package| method.starts_with(package)) {
        Priority::Operator
    } else if role == Some(Role::Api) && method == COMMIT {
        Priority::New
    } else {
        Priority::Accepted
    }
}

/// The pool of `method`, if it is a short call.
pub(super) fn pool(method: &str) -> Option<Pool> {
    POOLED.iter().find(|(pooled, _)| *pooled == method).map(|(_, pool)| *pool)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authz::TABLE;

    #[test]
    fn classified_methods_exist_and_streams_have_no_pool() {
        for package in CRITICAL.iter().chain(&OPERATOR) {
            assert!(TABLE.iter().any(|rule| rule.method.starts_with(package)), "{package}");
        }
        for (method, _) in POOLED {
            assert!(TABLE.iter().any(|rule| rule.method == method && !rule.endless), "{method}");
        }
    }

    #[test]
    fn coordinator_commits_rank_above_api_commits() {
        assert_eq!(priority(Some(Role::Coordinator), COMMIT), Priority::Accepted);
        assert_eq!(priority(Some(Role::Api), COMMIT), Priority::New);
        assert_eq!(priority(Some(Role::Agent), "/mainstay.liveness.v1.LivenessService/Tell"), Priority::Critical);
    }
}
