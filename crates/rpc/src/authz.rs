//! Which roles may call which methods: one table for all services. A method that is not in it cannot be called.

use pki::Role;

/// A method and the roles that may call it. [`Role::Control`] includes every control role and need not be named.
pub struct Rule {
    /// `/package.Service/Method`.
    pub method: &'static str,
    /// The roles that may call it.
    pub callers: &'static [Role],
    /// Whether its answer ends only when one of the processes ends: a process that leaves does not wait for it.
    pub endless: bool,
    /// Whether callers without a certificate may call it, on their separate port.
    pub strangers: bool,
}

const fn rule(method: &'static str, callers: &'static [Role]) -> Rule {
    Rule { method, callers, endless: false, strangers: false }
}

const fn endless(method: &'static str, callers: &'static [Role]) -> Rule {
    Rule { method, callers, endless: true, strangers: false }
}

/// Only for callers without a certificate.
const fn for_strangers(method: &'static str) -> Rule {
    Rule { method, callers: &[], endless: false, strangers: true }
}

/// Every process that has a session: all roles except those of people.
const EVERYBODY: &[Role] =
    &[Role::Store, Role::Api, Role::Coordinator, Role::Scheduler, Role::Liveness, Role::Names, Role::Agent];

/// Operators ask it themselves, or in the console, which API processes serve.
const SHOWN: &[Role] = &[Role::Operator, Role::Api];

/// The table. In the order of services; a test compares it with the descriptors of all services.
pub const TABLE: &[Rule] = &[
    rule("/mainstay.agent.v1.AgentService/Perform", &[Role::Coordinator]),
    rule("/mainstay.agent.v1.AgentService/ApplyNetworks", &[Role::Coordinator]),
    rule("/mainstay.agent.v1.AgentService/ReadConsole", &[Role::Coordinator]),
    endless("/mainstay.agent.v1.AgentService/Converse", &[Role::Coordinator]),
    rule("/mainstay.agent.v1.AgentService/ListGuests", &[Role::Coordinator, Role::Operator]),
    rule("/mainstay.agent.v1.AgentService/TakeStock", &[Role::Coordinator]),
    rule("/mainstay.agent.v1.AgentService/FindPort", &[Role::Coordinator]),
    rule("/mainstay.agent.v1.AgentService/DescribeGuest", &[Role::Coordinator]),
    rule("/mainstay.agent.v1.AgentService/SteerMove", &[Role::Coordinator]),
    rule("/mainstay.agent.v1.AgentService/SetPassword", &[Role::Coordinator]),
    // The one thing that nodes say to each other. It counts only with the key that a coordinator gave to both.
    rule("/mainstay.agent.v1.AgentService/TakeGuest", &[Role::Agent]),
    rule("/mainstay.coordinator.v1.ServersService/SetPassword", &[Role::Api]),
    endless("/mainstay.coordinator.v1.NodesService/Attend", &[Role::Agent]),
    rule("/mainstay.coordinator.v1.NodesService/Offer", &[Role::Agent]),
    rule("/mainstay.coordinator.v1.NodesService/Report", &[Role::Agent]),
    rule("/mainstay.coordinator.v1.NodesService/KeepPassword", &[Role::Agent]),
    rule("/mainstay.coordinator.v1.ServersService/ReadConsole", &[Role::Api]),
    endless("/mainstay.coordinator.v1.ServersService/Converse", &[Role::Api]),
    rule("/mainstay.coordinator.v1.ServersService/ListAttendance", &[Role::Api, Role::Operator]),
    rule("/mainstay.maintenance.v1.MaintenanceService/Plan", &[Role::Operator]),
    rule("/mainstay.maintenance.v1.MaintenanceService/Drain", &[Role::Operator]),
    rule("/mainstay.maintenance.v1.MaintenanceService/Undrain", &[Role::Operator]),
    rule("/mainstay.maintenance.v1.MaintenanceService/Fence", &[Role::Operator]),
    rule("/mainstay.upgrade.v1.UpgradeService/GetStatus", SHOWN),
    rule("/mainstay.upgrade.v1.UpgradeService/Finish", &[Role::Operator]),
    rule("/mainstay.reservation.v1.ReservationsService/Create", &[Role::Operator]),
    rule("/mainstay.reservation.v1.ReservationsService/List", &[Role::Operator]),
    rule("/mainstay.reservation.v1.ReservationsService/Extend", &[Role::Operator]),
    rule("/mainstay.reservation.v1.ReservationsService/Release", &[Role::Operator]),
    rule("/mainstay.scheduler.v1.SchedulerService/Select", &[Role::Coordinator, Role::Api]),
    rule("/mainstay.scheduler.v1.ReasonsService/Judge", &[Role::Coordinator]),
    rule("/mainstay.scheduler.v1.ReasonsService/Simulate", &[Role::Coordinator]),
    rule("/mainstay.scheduler.v1.ReasonsService/ListDecisions", &[Role::Coordinator]),
    rule("/mainstay.scheduler.v1.ReasonsService/GetPolicy", &[Role::Coordinator]),
    // Programs outside of the cell answer it: it cannot be called here.
    rule("/mainstay.scheduler.policy.v1.PolicyService/Choose", &[]),
    rule("/mainstay.image.v1.BlobsService/Fetch", &[Role::Agent]),
    rule("/mainstay.image.v1.BlobsService/Upload", &[Role::Agent]),
    rule("/mainstay.image.v1.CopiesService/Hold", &[Role::Api]),
    rule("/mainstay.image.v1.CopiesService/Read", &[Role::Api]),
    rule("/mainstay.image.v1.VerifyService/VerifyBlob", &[Role::Coordinator]),
    rule("/mainstay.image.v1.VerifyService/VerifyReplica", &[Role::Api]),
    rule("/mainstay.image.v1.VerifyService/CheckFiles", &[Role::Coordinator]),
    rule("/mainstay.store.v1.StoreService/Get", &[Role::Api, Role::Coordinator, Role::Scheduler]),
    rule("/mainstay.store.v1.StoreService/Range", &[Role::Api, Role::Coordinator, Role::Scheduler]),
    endless("/mainstay.store.v1.StoreService/Watch", &[Role::Api, Role::Coordinator, Role::Scheduler]),
    rule("/mainstay.store.v1.StoreService/Snapshot", &[Role::Api, Role::Coordinator, Role::Scheduler]),
    rule("/mainstay.store.v1.StoreService/Commit", &[Role::Api, Role::Coordinator]),
    endless("/mainstay.liveness.v1.LivenessService/Attend", EVERYBODY),
    rule("/mainstay.liveness.v1.LivenessService/Tell", EVERYBODY),
    rule("/mainstay.liveness.v1.LivenessService/Leave", EVERYBODY),
    endless(
        "/mainstay.liveness.v1.LivenessService/Watch",
        &[Role::Operator, Role::Names, Role::Api, Role::Coordinator],
    ),
    endless("/mainstay.liveness.v1.LivenessService/Exchange", &[Role::Liveness]),
    rule("/mainstay.liveness.v1.LivenessService/Reach", &[Role::Liveness]),
    rule("/mainstay.liveness.v1.LivenessService/Publish", &[Role::Store, Role::Coordinator]),
    for_strangers("/mainstay.join.v1.JoinService/Join"),
    rule("/mainstay.join.v1.MembersService/Renew", EVERYBODY),
    rule("/mainstay.join.v1.MembersService/FetchKeys", &[Role::Control]),
    rule("/mainstay.join.v1.MembersService/CreateToken", &[Role::Operator]),
    rule("/mainstay.join.v1.MembersService/ListTokens", &[Role::Operator]),
    rule("/mainstay.join.v1.MembersService/RevokeToken", &[Role::Operator]),
    rule("/mainstay.join.v1.MembersService/ListMembers", &[Role::Operator]),
    rule("/mainstay.join.v1.MembersService/RemoveMember", &[Role::Operator]),
    rule("/mainstay.health.v1.HealthService/Check", &[Role::Operator, Role::Coordinator]),
    rule("/mainstay.telemetry.v1.TelemetryService/FindSpans", &[Role::Operator, Role::Coordinator]),
    rule("/mainstay.operator.v1.ConsoleService/CreateLogin", &[Role::Operator]),
    rule("/mainstay.operator.v1.OperatorService/GetStatus", SHOWN),
    rule("/mainstay.operator.v1.OperatorService/ListWork", &[Role::Operator, Role::Api, Role::Coordinator]),
    rule("/mainstay.operator.v1.OperatorService/ShowWork", SHOWN),
    rule("/mainstay.operator.v1.OperatorService/RetryWork", &[Role::Operator, Role::Api, Role::Coordinator]),
    rule("/mainstay.operator.v1.OperatorService/RotateTokenKeys", &[Role::Operator]),
    rule("/mainstay.operator.v1.OperatorService/ListNodes", SHOWN),
    rule("/mainstay.operator.v1.OperatorService/GetTrace", SHOWN),
    rule("/mainstay.operator.v1.OperatorService/Audit", SHOWN),
    rule("/mainstay.operator.v1.OperatorService/VerifyData", &[Role::Operator]),
    rule("/mainstay.operator.v1.OperatorService/GetConfig", &[Role::Operator]),
    rule("/mainstay.operator.v1.OperatorService/SetConfig", &[Role::Operator]),
    rule("/mainstay.operator.v1.OperatorService/UnsetConfig", &[Role::Operator]),
    rule("/mainstay.operator.v1.OperatorService/ConfigHistory", &[Role::Operator]),
    rule("/mainstay.operator.v1.OperatorService/RollbackConfig", &[Role::Operator]),
    rule("/mainstay.operator.v1.OperatorService/ExplainConfig", &[Role::Operator]),
    rule("/mainstay.operator.v1.OperatorService/WatchEvents", &[Role::Operator]),
    rule("/mainstay.operator.v1.OperatorService/Backup", &[Role::Operator]),
    rule("/mainstay.operator.v1.PlacementsService/ExplainPlacement", SHOWN),
    rule("/mainstay.operator.v1.PlacementsService/ExplainVolume", &[Role::Operator]),
    rule("/mainstay.operator.v1.PlacementsService/JudgePlacement", SHOWN),
    rule("/mainstay.operator.v1.PlacementsService/SimulatePlacement", SHOWN),
    rule("/mainstay.operator.v1.PlacementsService/ListPolicies", &[Role::Operator]),
    endless("/mainstay.operator.v1.PlacementsService/WatchPlacements", &[Role::Operator]),
    rule("/mainstay.operator.v1.ReachService/ExplainReach", SHOWN),
];

/// Whether `role` may call `method`.
pub fn may(role: Role, method: &str) -> bool {
    TABLE.iter().find(|rule| rule.method == method).is_some_and(|rule| {
        rule.callers.contains(&role)
            || (role == Role::Control && rule.callers.iter().any(|caller| !matches!(caller, Role::Agent)))
    })
}

/// Whether callers without a certificate may call `method`.
pub(crate) fn strangers_may(method: &str) -> bool {
    TABLE.iter().any(|rule| rule.method == method && rule.strangers)
}

/// Whether the answer to `method` ends only when one of the processes ends.
pub(crate) fn is_endless(method: &str) -> bool {
    TABLE.iter().any(|rule| rule.method == method && rule.endless)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlisted_calls_and_orders_from_nodes_are_refused() {
        assert!(may(Role::Coordinator, "/mainstay.agent.v1.AgentService/Perform"));
        assert!(may(Role::Control, "/mainstay.agent.v1.AgentService/Perform"));
        assert!(!may(Role::Agent, "/mainstay.agent.v1.AgentService/Perform"));
        assert!(!may(Role::Api, "/mainstay.agent.v1.AgentService/Perform"));
        assert!(!may(Role::Control, "/mainstay.coordinator.v1.NodesService/Attend"));
        assert!(!may(Role::Control, "/mainstay.agent.v1.AgentService/Shell"));
    }

    #[test]
    fn who_changes_the_configuration_may_hand_it_out() {
        let publish = "/mainstay.liveness.v1.LivenessService/Publish";
        let may_publish: Vec<_> = Role::ALL.into_iter().filter(|role| may(*role, publish)).collect();
        assert_eq!(may_publish, [Role::Control, Role::Store, Role::Coordinator]);
    }

    #[test]
    fn strangers_may_ask_to_join_and_nothing_else() {
        let open: Vec<_> = TABLE.iter().filter(|rule| rule.strangers).map(|rule| rule.method).collect();
        assert_eq!(open, ["/mainstay.join.v1.JoinService/Join"]);
        assert!(strangers_may(open[0]) && !strangers_may("/mainstay.join.v1.MembersService/Renew"));
        assert!(Role::ALL.iter().all(|role| !may(*role, open[0])));
        // The authority's key goes to control hosts only.
        let keys = "/mainstay.join.v1.MembersService/FetchKeys";
        assert!(Role::ALL.iter().all(|role| may(*role, keys) == (*role == Role::Control)));
    }
}
