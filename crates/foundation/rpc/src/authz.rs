//! Which roles may call which methods: one table for all services. A method that is not in it cannot be called.
//!
//! The table also classifies the methods for the [gateway](crate::gateway). A method without a class is local: it needs a
//! certificate. So must be every method that handles keys, or yields a key, a join token, a certificate or the store.

use std::collections::HashMap;
use std::sync::LazyLock;

use pki::Role;
use world::origin::OperatorAccess;

/// A method and the roles that may call it. [`Role::Control`] includes every control role and need not be named.
pub struct Rule {
    /// `/package.Service/Method`.
    pub method: &'static str,
    /// The roles that may call it.
    pub callers: &'static [Role],
    /// Whether the response streams until one of the processes exits. A graceful shutdown does not wait for it.
    pub endless: bool,
    /// Whether unauthenticated peers may call it, on their separate port.
    pub unauthenticated: bool,
    /// The operator role with which a user may call it through the gateway; `None`: it is local.
    pub remote: Option<OperatorAccess>,
}

const fn rule(method: &'static str, callers: &'static [Role]) -> Rule {
    Rule { method, callers, endless: false, unauthenticated: false, remote: None }
}

const fn endless(method: &'static str, callers: &'static [Role]) -> Rule {
    Rule { method, callers, endless: true, unauthenticated: false, remote: None }
}

/// A method only for peers without a valid certificate.
const fn for_unauthenticated(method: &'static str) -> Rule {
    Rule { method, callers: &[], endless: false, unauthenticated: true, remote: None }
}

/// Every process that has a session: all roles except human ones.
const ALL_PROCESSES: &[Role] =
    &[Role::Store, Role::Api, Role::Coordinator, Role::Scheduler, Role::Liveness, Role::Names, Role::Agent];

/// Operators call it directly, or through the console, which API processes serve.
const OPERATOR_OR_CONSOLE: &[Role] = &[Role::Operator, Role::Api];

/// The authorization table, grouped by service. A test compares it with the descriptors of all services.
pub const TABLE: &[Rule] = &[
    rule("/mainstay.agent.v1.AgentService/Perform", &[Role::Coordinator]),
    rule("/mainstay.agent.v1.AgentService/ApplyNetworks", &[Role::Coordinator]),
    rule("/mainstay.agent.v1.AgentService/ReadConsole", &[Role::Coordinator]),
    endless("/mainstay.agent.v1.AgentService/Converse", &[Role::Coordinator]), // compatibility
    rule("/mainstay.agent.v1.AgentService/ListGuests", &[Role::Coordinator, Role::Operator]),
    rule("/mainstay.agent.v1.AgentService/TakeStock", &[Role::Coordinator]),
    rule("/mainstay.agent.v1.AgentService/FindPort", &[Role::Coordinator]),
    rule("/mainstay.agent.v1.AgentService/DescribeGuest", &[Role::Coordinator]),
    rule("/mainstay.agent.v1.AgentService/SteerMove", &[Role::Coordinator]),
    rule("/mainstay.agent.v1.AgentService/SetPassword", &[Role::Coordinator]),
    rule("/mainstay.agent.v1.AgentService/Quiesce", &[Role::Coordinator]),
    rule("/mainstay.agent.v1.AgentService/Unquiesce", &[Role::Coordinator]),
    rule("/mainstay.agent.v1.AgentService/GetBalancerStats", &[Role::Coordinator]),
    rule("/mainstay.agent.v1.AgentService/RevokeLease", &[Role::Coordinator]),
    rule("/mainstay.agent.v1.StatsService/GetStats", &[Role::Coordinator]),
    rule("/mainstay.agent.v1.StatsService/GetLoad", &[Role::Coordinator]),
    // Calls between nodes. They require the key that a coordinator sent to both nodes.
    rule("/mainstay.agent.v1.AgentService/TakeGuest", &[Role::Agent]),
    rule("/mainstay.agent.v1.AgentService/TakeConnections", &[Role::Agent]),
    rule("/mainstay.coordinator.v1.ServersService/SetPassword", &[Role::Api]),
    endless("/mainstay.coordinator.v1.NodesService/Attend", &[Role::Agent]), // compatibility
    rule("/mainstay.coordinator.v1.NodesService/Offer", &[Role::Agent]),
    rule("/mainstay.coordinator.v1.NodesService/Report", &[Role::Agent]),
    rule("/mainstay.coordinator.v1.NodesService/KeepPassword", &[Role::Agent]),
    rule("/mainstay.coordinator.v1.BalancerReportService/ReportBalancers", &[Role::Agent]),
    rule("/mainstay.coordinator.v1.FirmwareStateService/GetFirmwareState", &[Role::Agent]),
    rule("/mainstay.coordinator.v1.FirmwareStateService/PutFirmwareState", &[Role::Agent]),
    rule("/mainstay.coordinator.v1.ServersService/ReadConsole", &[Role::Api]),
    rule("/mainstay.coordinator.v1.ServersService/GetDiagnostics", &[Role::Api, Role::Operator]),
    rule("/mainstay.coordinator.v1.LoadService/GetServerLoad", &[Role::Api]),
    rule("/mainstay.coordinator.v1.LoadService/GetNodeLoad", &[Role::Api]),
    rule("/mainstay.coordinator.v1.LoadService/ListNodeLoads", &[Role::Api]),
    rule("/mainstay.coordinator.v1.BalancerStatsService/ReadBalancerStats", &[Role::Api]),
    endless("/mainstay.coordinator.v1.ServersService/Converse", &[Role::Api]), // compatibility
    rule("/mainstay.coordinator.v1.ServersService/ListAttendance", &[Role::Api, Role::Operator]), // compatibility
    endless("/mainstay.coordinator.v1.NetworkStatusService/WatchConfirmations", &[Role::Api]),
    rule("/mainstay.audit.v1.LogService/Query", &[Role::Operator]).remote_read(),
    rule("/mainstay.audit.v1.LogService/ListEntries", &[Role::Api]),
    rule("/mainstay.audit.v1.LogService/Verify", &[Role::Operator]).remote_read(),
    rule("/mainstay.audit.v1.LogService/VerifyReplica", &[Role::Coordinator]),
    rule("/mainstay.audit.v1.LogService/Replicate", &[Role::Coordinator]),
    rule("/mainstay.audit.v1.LogService/Fetch", &[Role::Coordinator, Role::Operator]),
    rule("/mainstay.operator.v1.ProtectionService/GetProtection", &[Role::Operator]),
    rule("/mainstay.operator.v1.ProtectionService/SetProtection", &[Role::Operator]),
    rule("/mainstay.operator.v1.ProtectionService/ReportOffsiteCopy", &[Role::Operator]),
    rule("/mainstay.operator.v1.ProtectionService/RecoverServer", &[Role::Operator]),
    rule("/mainstay.operator.v1.ShutdownService/StopServers", &[Role::Operator]),
    rule("/mainstay.operator.v1.ShutdownService/ReleaseServers", &[Role::Operator]),
    rule("/mainstay.operator.v1.HostPowerService/PowerOff", &[Role::Operator]),
    rule("/mainstay.operator.v1.HostPowerService/RebootHost", &[Role::Operator]),
    rule("/mainstay.operator.v1.HostTaskService/PlanHostTask", &[Role::Operator]),
    rule("/mainstay.operator.v1.HostTaskService/StartHostTask", &[Role::Operator]),
    rule("/mainstay.operator.v1.HostTaskService/GetHostTask", &[Role::Operator]),
    rule("/mainstay.operator.v1.CephService/InspectCeph", &[Role::Operator]),
    rule("/mainstay.operator.v1.CephService/ConfigureCeph", &[Role::Operator]),
    rule("/mainstay.operator.v1.CephService/CreateOsd", &[Role::Operator]),
    rule("/mainstay.operator.v1.CephService/StopOsd", &[Role::Operator]),
    // A node that joins fetches its own key.
    rule("/mainstay.operator.v1.CephService/GetCephAccess", &[Role::Operator, Role::Agent]),
    rule("/mainstay.operator.v1.LanService/InspectLan", &[Role::Operator]),
    rule("/mainstay.operator.v1.LanService/ConnectLan", &[Role::Operator]),
    rule("/mainstay.operator.v1.LanService/ConfirmLan", &[Role::Operator]),
    rule("/mainstay.maintenance.v1.MaintenanceService/Plan", OPERATOR_OR_CONSOLE).remote_read(),
    rule("/mainstay.maintenance.v1.MaintenanceService/Drain", OPERATOR_OR_CONSOLE).remote_write(),
    rule("/mainstay.maintenance.v1.MaintenanceService/Undrain", OPERATOR_OR_CONSOLE).remote_write(),
    rule("/mainstay.maintenance.v1.MaintenanceService/Fence", OPERATOR_OR_CONSOLE).remote_write(),
    rule("/mainstay.maintenance.v1.MaintenanceService/SetSpare", &[Role::Operator]).remote_write(),
    rule("/mainstay.maintenance.v1.MaintenanceService/Rebalance", &[Role::Operator]).remote_write(),
    rule("/mainstay.maintenance.v1.MaintenanceService/GetRebalance", &[Role::Operator]).remote_read(),
    rule("/mainstay.maintenance.v1.MaintenanceService/MoveDisks", &[Role::Operator]).remote_write(),
    rule("/mainstay.operator.v1.ForecastService/ListForecasts", OPERATOR_OR_CONSOLE).remote_read(),
    rule("/mainstay.operator.v1.ForecastService/ForecastLoss", OPERATOR_OR_CONSOLE).remote_read(),
    rule("/mainstay.upgrade.v1.UpgradeService/GetStatus", OPERATOR_OR_CONSOLE).remote_read(),
    rule("/mainstay.upgrade.v1.UpgradeService/Finish", &[Role::Operator]),
    rule("/mainstay.usage.v1.UsageService/ReportUsage", OPERATOR_OR_CONSOLE).remote_read(),
    rule("/mainstay.keys.v1.KeysService/ListKeys", &[Role::Operator]),
    rule("/mainstay.keys.v1.KeysService/ActivateSecretsKey", &[Role::Operator]),
    rule("/mainstay.keys.v1.KeysService/ReencryptSecrets", &[Role::Operator]),
    rule("/mainstay.keys.v1.KeysService/DropSecretsKeys", &[Role::Operator]),
    rule("/mainstay.keys.v1.KeysService/RotateWireguardKey", &[Role::Operator]),
    rule("/mainstay.keys.v1.KeysService/RecordUnlockRotation", &[Role::Operator]),
    rule("/mainstay.keys.v1.ProcessKeysService/AddSecretsKey", &[Role::Operator]),
    rule("/mainstay.keys.v1.ProcessKeysService/FetchSecretsKeys", &[Role::Operator]),
    rule("/mainstay.keys.v1.ProcessKeysService/SyncSecretsKeys", &[Role::Operator]),
    rule("/mainstay.keys.v1.ProcessKeysService/AddUnlockKey", &[Role::Operator]),
    rule("/mainstay.keys.v1.KeysService/RotateSigningKeys", &[Role::Operator]),
    rule("/mainstay.keys.v1.NodeKeysService/ReplaceTunnelKey", &[Role::Coordinator]),
    rule("/mainstay.reservation.v1.ReservationsService/Create", &[Role::Operator]).remote_write(),
    rule("/mainstay.reservation.v1.ReservationsService/List", &[Role::Operator]).remote_read(),
    rule("/mainstay.reservation.v1.ReservationsService/Extend", &[Role::Operator]).remote_write(),
    rule("/mainstay.reservation.v1.ReservationsService/Release", &[Role::Operator]).remote_write(),
    rule("/mainstay.scheduler.v1.SchedulerService/Select", &[Role::Coordinator, Role::Api]),
    rule("/mainstay.scheduler.v1.ReasonsService/Judge", &[Role::Coordinator]),
    rule("/mainstay.scheduler.v1.ReasonsService/Simulate", &[Role::Coordinator]),
    rule("/mainstay.scheduler.v1.ReasonsService/ListDecisions", &[Role::Coordinator]),
    rule("/mainstay.scheduler.v1.ReasonsService/GetPolicy", &[Role::Coordinator]),
    // Served by programs outside the cell, so it cannot be called here.
    rule("/mainstay.scheduler.policy.v1.PolicyService/Choose", &[]),
    rule("/mainstay.image.v1.BlobsService/Fetch", &[Role::Agent]),
    rule("/mainstay.image.v1.BlobsService/ListBaseChunks", &[Role::Agent]),
    rule("/mainstay.image.v1.BlobsService/Upload", &[Role::Agent]),
    rule("/mainstay.image.v1.PacksService/PutPack", &[Role::Agent]),
    rule("/mainstay.image.v1.PacksService/ListPacks", &[Role::Agent]),
    rule("/mainstay.image.v1.PacksService/ReadPack", &[Role::Agent]),
    rule("/mainstay.image.v1.PacksService/CompleteBackup", &[Role::Agent]),
    rule("/mainstay.image.v1.CopiesService/Hold", &[Role::Api]),
    rule("/mainstay.image.v1.CopiesService/Read", &[Role::Api, Role::Operator]),
    rule("/mainstay.image.v1.VerifyService/VerifyBlob", &[Role::Coordinator]),
    rule("/mainstay.image.v1.VerifyService/VerifyReplica", &[Role::Api]),
    rule("/mainstay.image.v1.VerifyService/CheckFiles", &[Role::Coordinator]),
    rule("/mainstay.store.v1.ViewService/CompareView", &[Role::Coordinator]),
    rule("/mainstay.store.v1.ForwardService/CommitBatch", &[Role::Control]),
    rule("/mainstay.store.v1.StoreService/Get", &[Role::Api, Role::Coordinator, Role::Scheduler]),
    rule("/mainstay.store.v1.StoreService/Range", &[Role::Api, Role::Coordinator, Role::Scheduler]),
    endless("/mainstay.store.v1.StoreService/Watch", &[Role::Api, Role::Coordinator, Role::Scheduler]),
    rule("/mainstay.store.v1.StoreService/Snapshot", &[Role::Api, Role::Coordinator, Role::Scheduler]),
    rule("/mainstay.store.v1.StoreService/GetDiskSpace", &[Role::Api, Role::Coordinator, Role::Scheduler]),
    rule("/mainstay.store.v1.StoreService/Commit", &[Role::Api, Role::Coordinator]),
    endless("/mainstay.liveness.v1.LivenessService/Attend", ALL_PROCESSES), // compatibility
    rule("/mainstay.liveness.v1.LivenessService/Tell", ALL_PROCESSES),
    rule("/mainstay.liveness.v1.LivenessService/Leave", ALL_PROCESSES),
    endless(
        "/mainstay.liveness.v1.LivenessService/Watch",
        &[Role::Operator, Role::Names, Role::Api, Role::Coordinator],
    )
    .remote_read(),
    endless("/mainstay.liveness.v1.LivenessService/Exchange", &[Role::Liveness]),
    rule("/mainstay.liveness.v1.LivenessService/Reach", &[Role::Liveness, Role::Coordinator]),
    rule("/mainstay.liveness.v1.LivenessService/Publish", &[Role::Store, Role::Coordinator]),
    for_unauthenticated("/mainstay.join.v1.JoinService/Join"),
    for_unauthenticated("/mainstay.join.v1.JoinService/CheckHost"),
    // Served only at the rejoin endpoint, where the caller proves the key of a certificate that may be out of date.
    for_unauthenticated("/mainstay.join.v1.RejoinService/CompareClocks"),
    for_unauthenticated("/mainstay.join.v1.RejoinService/Rejoin"),
    rule("/mainstay.join.v1.MembersService/ApproveMembers", &[Role::Operator]),
    rule("/mainstay.join.v1.MembersService/Renew", ALL_PROCESSES),
    rule("/mainstay.join.v1.MembersService/FetchKeys", &[Role::Control]),
    rule("/mainstay.join.v1.MembersService/CreateToken", &[Role::Operator]),
    rule("/mainstay.join.v1.MembersService/ListTokens", &[Role::Operator]).remote_read(),
    rule("/mainstay.join.v1.MembersService/RevokeToken", &[Role::Operator]).remote_write(),
    rule("/mainstay.join.v1.MembersService/ListMembers", &[Role::Operator]).remote_read(),
    rule("/mainstay.join.v1.MembersService/RemoveMember", &[Role::Operator]).remote_write(),
    rule("/mainstay.join.v1.MembersService/GetRotation", &[Role::Operator]),
    rule("/mainstay.join.v1.MembersService/AdvanceRotation", &[Role::Operator]),
    rule("/mainstay.join.v1.HostService/ListHosts", &[Role::Operator]).remote_read(),
    rule("/mainstay.join.v1.HostService/GetHost", &[Role::Operator, Role::Agent]),
    rule("/mainstay.join.v1.HostService/PutHost", &[Role::Operator]),
    rule("/mainstay.join.v1.HostService/ReportHost", &[Role::Operator, Role::Agent]),
    rule("/mainstay.join.v1.HostService/DeleteHost", &[Role::Operator]),
    rule("/mainstay.join.v1.TrustService/ApplyRotation", &[Role::Operator]),
    rule("/mainstay.identity.v1.TokenKeysService/Rotate", &[Role::Coordinator]),
    rule("/mainstay.identity.v1.TokenKeysService/RemoveOwner", &[Role::Coordinator]),
    rule("/mainstay.health.v1.HealthService/Check", &[Role::Operator, Role::Coordinator, Role::Api]).remote_read(),
    rule("/mainstay.telemetry.v1.TelemetryService/FindSpans", &[Role::Operator, Role::Coordinator]),
    rule("/mainstay.diagnostics.v1.DiagnosticsService/FindSubjects", OPERATOR_OR_CONSOLE).remote_read(),
    rule("/mainstay.diagnostics.v1.DiagnosticsService/Collect", OPERATOR_OR_CONSOLE).remote_read(),
    rule("/mainstay.operator.v1.ConsoleService/CreateLogin", &[Role::Operator]),
    rule("/mainstay.operator.v1.RoleService/ListOperators", OPERATOR_OR_CONSOLE).remote_read(),
    rule("/mainstay.operator.v1.RoleService/AddOperator", OPERATOR_OR_CONSOLE).remote_write(),
    rule("/mainstay.operator.v1.RoleService/RemoveOperator", OPERATOR_OR_CONSOLE).remote_write(),
    rule("/mainstay.operator.v1.InventoryService/ShowNode", &[Role::Api]),
    rule("/mainstay.operator.v1.InventoryService/ListPools", &[Role::Api]),
    rule("/mainstay.operator.v1.InventoryService/ListStoredVolumes", &[Role::Api]),
    rule("/mainstay.operator.v1.OperatorService/GetStatus", OPERATOR_OR_CONSOLE).remote_read(),
    rule("/mainstay.operator.v1.OperatorService/ListWork", &[Role::Operator, Role::Api, Role::Coordinator])
        .remote_read(),
    rule("/mainstay.operator.v1.OperatorService/ShowWork", OPERATOR_OR_CONSOLE).remote_read(),
    rule("/mainstay.operator.v1.OperatorService/RetryWork", &[Role::Operator, Role::Api, Role::Coordinator])
        .remote_write(),
    rule("/mainstay.operator.v1.OperatorService/RotateTokenKeys", &[Role::Operator]),
    rule("/mainstay.operator.v1.OperatorService/ListNodes", OPERATOR_OR_CONSOLE).remote_read(),
    rule("/mainstay.operator.v1.OperatorService/GetTrace", OPERATOR_OR_CONSOLE).remote_read(),
    rule("/mainstay.operator.v1.OperatorService/Audit", OPERATOR_OR_CONSOLE).remote_read(),
    rule("/mainstay.operator.v1.OperatorService/VerifyData", &[Role::Operator]).remote_write(),
    rule("/mainstay.operator.v1.OperatorService/GetConfig", &[Role::Operator]).remote_read(),
    rule("/mainstay.operator.v1.OperatorService/SetConfig", &[Role::Operator]).remote_write(),
    rule("/mainstay.operator.v1.OperatorService/UnsetConfig", &[Role::Operator]).remote_write(),
    rule("/mainstay.operator.v1.OperatorService/ConfigHistory", &[Role::Operator]).remote_read(),
    rule("/mainstay.operator.v1.OperatorService/RollbackConfig", &[Role::Operator]).remote_write(),
    rule("/mainstay.operator.v1.OperatorService/ExplainConfig", &[Role::Operator]).remote_read(),
    rule("/mainstay.operator.v1.OperatorService/WatchEvents", &[Role::Operator]).remote_read(),
    rule("/mainstay.operator.v1.OperatorService/Backup", &[Role::Operator]),
    rule("/mainstay.operator.v1.PlacementsService/ExplainPlacement", OPERATOR_OR_CONSOLE).remote_read(),
    rule("/mainstay.operator.v1.PlacementsService/ExplainVolume", &[Role::Operator]).remote_read(),
    rule("/mainstay.operator.v1.PlacementsService/ExplainBalancer", &[Role::Operator]).remote_read(),
    rule("/mainstay.operator.v1.PlacementsService/JudgePlacement", OPERATOR_OR_CONSOLE).remote_read(),
    rule("/mainstay.operator.v1.PlacementsService/SimulatePlacement", OPERATOR_OR_CONSOLE).remote_read(),
    rule("/mainstay.operator.v1.PlacementsService/ListPolicies", &[Role::Operator]).remote_read(),
    endless("/mainstay.operator.v1.PlacementsService/WatchPlacements", &[Role::Operator]).remote_read(),
    rule("/mainstay.operator.v1.ReachService/ExplainReach", OPERATOR_OR_CONSOLE).remote_read(),
    rule("/mainstay.operator.v1.NeighbourService/PutNeighbour", &[Role::Operator]).remote_write(),
    rule("/mainstay.operator.v1.NeighbourService/ListNeighbours", &[Role::Operator]).remote_read(),
    rule("/mainstay.operator.v1.NeighbourService/RemoveNeighbour", &[Role::Operator]).remote_write(),
    rule("/mainstay.takeover.v1.TakeoverService/ListJournals", &[Role::Operator]),
    rule("/mainstay.takeover.v1.TakeoverService/BeginRun", &[Role::Operator]),
    rule("/mainstay.takeover.v1.TakeoverService/RecordProgress", &[Role::Operator]),
    rule("/mainstay.takeover.v1.TakeoverService/ConfirmRun", &[Role::Operator]),
    rule("/mainstay.takeover.v1.TakeoverService/CloseJournal", &[Role::Operator]),
    rule("/mainstay.takeover.v1.TakeoverService/PutChunk", &[Role::Operator]),
    rule("/mainstay.takeover.v1.TakeoverService/FinishSet", &[Role::Operator]),
    rule("/mainstay.takeover.v1.TakeoverService/GetChunk", &[Role::Operator]),
    rule("/mainstay.takeover.v1.TakeoverService/CheckItems", &[Role::Operator]),
    rule("/mainstay.takeover.v1.TakeoverService/ApplyItems", &[Role::Operator]),
    rule("/mainstay.takeover.v1.TakeoverService/ListOwned", &[Role::Operator]),
    rule("/mainstay.takeover.v1.TakeoverService/GetCapacity", &[Role::Operator]),
    rule("/mainstay.takeover.v1.TakeoverService/UploadImage", &[Role::Operator]),
    rule("/mainstay.operator.v1.SsoService/PutProvider", &[Role::Operator]).remote_write(),
    rule("/mainstay.operator.v1.SsoService/ListProviders", &[Role::Operator]).remote_read(),
    rule("/mainstay.operator.v1.SsoService/RemoveProvider", &[Role::Operator]).remote_write(),
    rule("/mainstay.operator.v1.SsoService/TestProvider", &[Role::Operator]).remote_read(),
    rule("/mainstay.operator.v1.LdapService/PutDirectory", &[Role::Operator]).remote_write(),
    rule("/mainstay.operator.v1.LdapService/ListDirectories", &[Role::Operator]).remote_read(),
    rule("/mainstay.operator.v1.LdapService/RemoveDirectory", &[Role::Operator]).remote_write(),
    // It can try passwords, without the cell's lockout.
    rule("/mainstay.operator.v1.LdapService/TestDirectory", &[Role::Operator]).remote_write(),
    rule("/mainstay.operator.v1.LdapService/SyncDirectory", &[Role::Operator]).remote_write(),
    rule("/mainstay.undo.v1.UndoService/ListEntries", &[Role::Operator]).remote_read(),
    rule("/mainstay.undo.v1.UndoService/PlanUndo", &[Role::Operator]).remote_read(),
    rule("/mainstay.undo.v1.UndoService/BeginUndo", &[Role::Operator]).remote_write(),
    rule("/mainstay.undo.v1.UndoService/ShowProject", &[Role::Operator]).remote_read(),
    rule("/mainstay.undo.v1.UndoService/PurgeProject", &[Role::Operator]).remote_write(),
    rule("/mainstay.undo.v1.UndoService/GetUndo", &[Role::Operator]).remote_read(),
    rule("/mainstay.undo.v1.BinService/Purge", &[Role::Operator]).remote_write(),
    rule("/mainstay.undo.v1.BinService/SetRetention", &[Role::Operator]).remote_write(),
    rule("/mainstay.undo.v1.BinService/ListRetentions", &[Role::Operator]).remote_read(),
    rule("/mainstay.operator.v1.TopService/GetTop", &[Role::Operator]).remote_read(),
];

/// The rule for `method`, if it is in the table.
pub(crate) fn rule_of(method: &str) -> Option<&'static Rule> {
    static RULES: LazyLock<HashMap<&'static str, &'static Rule>> =
        LazyLock::new(|| TABLE.iter().map(|rule| (rule.method, rule)).collect());
    RULES.get(method).copied()
}

impl Rule {
    /// Opens it to all operators. It must change nothing, and return no secret.
    const fn remote_read(self) -> Rule {
        Rule { remote: Some(OperatorAccess::ReadOnly), ..self }
    }

    /// Opens it to full operators. It must have a single response, because the gateway never interrupts a change.
    const fn remote_write(self) -> Rule {
        Rule { remote: Some(OperatorAccess::Full), ..self }
    }

    /// Whether `role` may call its method.
    pub(crate) fn allows(&self, role: Role) -> bool {
        self.callers.contains(&role)
            || (role == Role::Control && self.callers.iter().any(|caller| !matches!(caller, Role::Agent)))
    }
}

/// Whether `role` may call `method`.
pub fn may(role: Role, method: &str) -> bool {
    rule_of(method).is_some_and(|rule| rule.allows(role))
}

/// Whether callers without a certificate may call `method`.
pub(crate) fn allows_unauthenticated(method: &str) -> bool {
    rule_of(method).is_some_and(|rule| rule.unauthenticated)
}

/// Whether the response to `method` streams until one of the processes exits.
pub(crate) fn is_endless(method: &str) -> bool {
    rule_of(method).is_some_and(|rule| rule.endless)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlisted_calls_and_commands_from_nodes_are_denied() {
        assert!(may(Role::Coordinator, "/mainstay.agent.v1.AgentService/Perform"));
        assert!(may(Role::Control, "/mainstay.agent.v1.AgentService/Perform"));
        assert!(!may(Role::Agent, "/mainstay.agent.v1.AgentService/Perform"));
        assert!(!may(Role::Api, "/mainstay.agent.v1.AgentService/Perform"));
        assert!(!may(Role::Control, "/mainstay.coordinator.v1.NodesService/Attend"));
        assert!(!may(Role::Control, "/mainstay.agent.v1.AgentService/Shell"));
    }

    #[test]
    fn console_cannot_change_configuration_keys_or_format() {
        assert!(may(Role::Api, "/mainstay.maintenance.v1.MaintenanceService/Fence"));
        for method in [
            "/mainstay.operator.v1.OperatorService/SetConfig",
            "/mainstay.operator.v1.OperatorService/Backup",
            "/mainstay.upgrade.v1.UpgradeService/Finish",
            "/mainstay.join.v1.MembersService/RemoveMember",
            "/mainstay.keys.v1.KeysService/RotateSigningKeys",
        ] {
            assert!(may(Role::Operator, method) && !may(Role::Api, method), "{method}");
        }
    }

    #[test]
    fn only_config_writers_may_publish() {
        let publish = "/mainstay.liveness.v1.LivenessService/Publish";
        let may_publish: Vec<_> = Role::ALL.into_iter().filter(|role| may(*role, publish)).collect();
        assert_eq!(may_publish, [Role::Control, Role::Store, Role::Coordinator]);
    }

    #[test]
    fn unauthenticated_peers_may_only_join() {
        let open: Vec<_> = TABLE.iter().filter(|rule| rule.unauthenticated).map(|rule| rule.method).collect();
        let expected =
            ["JoinService/Join", "JoinService/CheckHost", "RejoinService/CompareClocks", "RejoinService/Rejoin"];
        assert_eq!(open, expected.map(|method| format!("/mainstay.join.v1.{method}")));
        assert!(allows_unauthenticated(open[0]) && !allows_unauthenticated("/mainstay.join.v1.MembersService/Renew"));
        assert!(Role::ALL.iter().all(|role| !may(*role, open[0])));
        // Only control hosts receive the CA key.
        let keys = "/mainstay.join.v1.MembersService/FetchKeys";
        assert!(Role::ALL.iter().all(|role| may(*role, keys) == (*role == Role::Control)));
    }

    #[test]
    fn keys_certificates_and_the_store_stay_local() {
        let local = ["Key", "Rotat", "CreateToken", "Approve", "Backup", "CreateLogin", "GetHost", "StoreService"];
        for rule in TABLE.iter().filter(|rule| rule.remote.is_some()) {
            assert!(rule.allows(Role::Operator), "{}", rule.method);
            assert!(!local.iter().any(|part| rule.method.contains(part)), "{}", rule.method);
        }
        assert_eq!(rule_of("/mainstay.agent.v1.AgentService/Shell").and_then(|rule| rule.remote), None);
    }
}
