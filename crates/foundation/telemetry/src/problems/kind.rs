//! The table of all kinds of problems.

/// How urgent a kind of problem is. The most urgent comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Tenants are affected, or one more failure would affect them.
    Critical,
    /// It needs a repair, but not at once.
    Warning,
    /// An operator has chosen this state, or it does no harm. `mainstay status --check` ignores it.
    Notice,
}

impl Severity {
    /// Its name in JSON and in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Severity::Critical => "critical",
            Severity::Warning => "warning",
            Severity::Notice => "notice",
        }
    }
}

macro_rules! kinds {
    ($($kind:ident $name:literal $severity:ident $summary:literal)*) => {
        /// A kind of problem.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ProblemKind {
            $(#[doc = $summary] $kind,)*
        }

        impl ProblemKind {
            /// All kinds.
            pub const ALL: &[ProblemKind] = &[$(ProblemKind::$kind),*];

            /// Its stable name.
            pub const fn name(self) -> &'static str {
                match self {
                    $(ProblemKind::$kind => $name,)*
                }
            }

            /// Its severity.
            pub const fn severity(self) -> Severity {
                match self {
                    $(ProblemKind::$kind => Severity::$severity,)*
                }
            }

            /// Its description, in one sentence.
            pub const fn summary(self) -> &'static str {
                match self {
                    $(ProblemKind::$kind => $summary,)*
                }
            }
        }
    };
}

kinds! {
    ServerLost "server-lost" Critical "A server's guest or root disk is missing on its host."
    ServerDown "server-down" Critical "A server is off, paused or on an unreachable host, without its tenant's request."
    ServerCrashLoop "server-crash-loop" Critical "A server's process keeps crashing."
    VolumeDown "volume-down" Critical "The host or the pool of a volume does not serve it."
    RouterDown "router-down" Critical "A router has no working gateway node."
    BalancerDown "balancer-down" Critical "A load balancer does not serve, because of its node."
    PortDown "port-down" Critical "A port is on a node that lacks the physical network of its provider network."
    GuestPanicked "guest-panicked" Notice "The kernel of a guest has panicked."
    AutoRestartOff "auto-restart-off" Notice "Servers stay off after a failure."
    BinFull "bin-full" Notice "The recycle bin is at a limit, so some deletions cannot be undone."
    BinPinned "bin-pinned" Notice "Disks in the recycle bin await an undo or a purge, and do not expire."
    FencingSuspended "fencing-suspended" Critical "So many nodes are unreachable that none is fenced automatically."
    FenceWithheld "fence-withheld" Warning "An unreachable node is not fenced, because it may be healthy."
    SettingInvalid "setting-invalid" Warning "A setting or a network names a pool or a physical network that no node has."
    PropertyRefused "property-refused" Warning "A public image or a flavor has a property with which no server can start."
    IdentityProviderFailing "identity-provider-failing" Warning "An identity provider is unreachable, or refuses the client."
    SecretsUnlisted "secrets-unlisted" Notice "The built-in key manager has secrets, but the catalog names another one."
    TakeoverUnfinished "takeover-unfinished" Notice "A phase of a takeover from OpenStack is running."
    TakeoverInterrupted "takeover-interrupted" Warning "A phase of a takeover from OpenStack has failed or stopped."
    WebhookFailing "webhook-failing" Warning "Problems cannot be delivered to the webhook."
    VirtualIpDown "virtual-ip-down" Critical "No responding control host holds the API's virtual IP."
    VirtualIpDuplicated "virtual-ip-duplicated" Critical "Several control hosts hold the API's virtual IP."
    VirtualIpUnusable "virtual-ip-unusable" Warning "A control host cannot hold the API's virtual IP."
    StoreUnavailable "store-unavailable" Critical "The store does not answer, so nothing can be changed."
    StoreFull "store-full" Critical "The store is full, so creates are refused."
    StoreNearlyFull "store-nearly-full" Warning "The store is near its size limit."
    EtcdMemberDown "etcd-member-down" Critical "A member of etcd is dead, hangs, or serves no reads."
    EtcdLinkDown "etcd-link-down" Critical "Two members of etcd cannot connect, so the loss of another stops the cell."
    EtcdTwoVoters "etcd-two-voters" Warning "etcd has exactly two voters, so the loss of either stops the cell."
    EtcdAlarm "etcd-alarm" Critical "etcd has raised an alarm, and refuses writes."
    EtcdSpaceLow "etcd-space-low" Warning "etcd's database is near its quota, so large writes are refused."
    ControlProcessDown "control-process-down" Critical "A control process of the cell is not running, or does not answer."
    NodeDown "node-down" Critical "The agent of a node is not running, or does not answer."
    NodeInMaintenance "node-in-maintenance" Notice "A disabled node without servers or volumes is down."
    NodeRefused "node-refused" Warning "The cell has refused the connection of a node."
    NodeCannotStartGuests "node-cannot-start-guests" Critical "A node fails its self-check, and is excluded from scheduling."
    NodeBuildsFailing "node-builds-failing" Warning "Builds keep failing on a node that passes its self-check."
    NodeCapabilityLost "node-capability-lost" Warning "A node has lost a capability that its servers rely on."
    NodeDiskNearlyFull "node-disk-nearly-full" Warning "The disk of a node has little free space."
    NodeSlowIo "node-slow-io" Notice "A node lacks a fast I/O path, so its guests use a slower one."
    SpareCapacityLow "spare-capacity-low" Warning "The spare nodes no longer cover the failure of one host."
    CpuModelLowered "cpu-model-lowered" Notice "A node lowers the CPU model of new servers."
    ServersStalled "servers-stalled" Critical "Servers are paused, or wait for their storage."
    UnknownGuest "unknown-guest" Warning "A node has a guest that the cell does not know."
    OperationsFailing "operations-failing" Warning "Operations fail and are retried."
    NetworkEncryptionOff "network-encryption-off" Notice "Traffic between hosts is not encrypted."
    TunnelMissing "tunnel-missing" Critical "A node has no encrypted tunnel to other hosts."
    NetworkPathBroken "network-path-broken" Critical "Packets between two nodes are lost."
    NetworkSetupFailing "network-setup-failing" Critical "A node cannot set up or repair the devices of a network."
    DeletedProjectResources "deleted-project-resources" Notice "A deleted project still has resources."
    PhysicalNetworkMissing "physical-network-missing" Warning "A node lacks the bridge of a physical network."
    BalancerFailed "balancer-failed" Warning "A load balancer is in ERROR, has no node, or does not run on its node."
    BalancerCertificateExpired "balancer-certificate-expired" Notice "A certificate or revocation list of a load balancer has expired."
    CertificateExpiring "certificate-expiring" Warning "A certificate expires soon."
    CertificateExpired "certificate-expired" Critical "A certificate has expired."
    NodeAwaitsApproval "node-awaits-approval" Critical "A node needs an approval to return after a long absence."
    ApiCertificateInvalid "api-certificate-invalid" Warning "The files of the API's certificate are refused or incomplete."
    ClockSkew "clock-skew" Warning "The clock of a host differs from that of the control hosts."
    ClockJump "clock-jump" Warning "The clock of a control host has jumped."
    ClockUnconfirmed "clock-unconfirmed" Notice "Expiry waits after a shutdown or a small jump of a clock."
    ReplicasMissing "replicas-missing" Warning "An image or a volume backup has too few replicas."
    DataMissing "data-missing" Critical "The data of an image, a volume backup or a volume cannot be read."
    VolumeExportFailing "volume-export-failing" Critical "A volume does not reach its server on another node."
    PoolFull "pool-full" Critical "A volume pool is full, so new volumes are refused."
    PoolNearlyFull "pool-nearly-full" Warning "A volume pool has little free space."
    PoolUnreachable "pool-unreachable" Critical "A node cannot use a volume pool that is configured for it."
    StorageUnavailable "storage-unavailable" Critical "The managed Ceph cluster does not serve some data, so guests wait."
    StorageDegraded "storage-degraded" Critical "Some data in the managed Ceph cluster has fewer than three replicas."
    StorageMonitorDown "storage-monitor-down" Critical "A monitor of the managed Ceph cluster is down."
    StorageDiskDown "storage-disk-down" Warning "A disk of the managed Ceph cluster is down."
    StorageRecoveryUnfit "storage-recovery-unfit" Warning "The managed Ceph cluster lacks the space to recover from a failure."
    LeaseExpired "lease-expired" Critical "A node has no lease, so its servers in Ceph are cut off from their networks."
    UnreadableRecords "unreadable-records" Critical "A process cannot decode records of the store."
    SignatureRefused "signature-refused" Critical "An operation or a command had an invalid signature."
    SecretsKeysOutdated "secrets-keys-outdated" Warning "A control host cannot update its keys for secrets."
    AuditLogDegraded "audit-log-degraded" Warning "The audit log cannot be stored, replicated, exported or verified."
    PolicyProgramFailing "policy-program-failing" Warning "The scheduler's policy program fails."
    BucketFailing "bucket-failing" Warning "A control host cannot use the bucket of images and backups."
    KeyManagerFailing "key-manager-failing" Warning "A control host cannot use the external key manager."
    CollectorFailing "collector-failing" Warning "A process cannot export its traces."
    NatsUnreachable "nats-unreachable" Warning "A NATS server accepts no connection."
    DirectoryFailing "directory-failing" Warning "An LDAP directory is not synchronized, or only in part."
    RestoreUnconfirmed "restore-unconfirmed" Warning "The cell is a restored copy, so it takes no backups and fences no node."
    BackupOverdue "backup-overdue" Warning "The cell has no recent backup."
    BackupFailed "backup-failed" Warning "The last backup of the cell has failed."
    ScheduledBackupFailed "scheduled-backup-failed" Warning "The scheduled backup of a server or a volume has failed, or was missed."
    OffsiteCopyLate "offsite-copy-late" Warning "A server, a volume or the records have no recent copy outside the site."
    NoBackups "no-backups" Notice "Servers have no automatic backups."
    ScrubOverdue "scrub-overdue" Warning "Stored data of images or backups has not been verified in time."
    KnownBadVersion "known-bad-version" Warning "A running QEMU, etcd or Ceph has a known bug that can damage data."
    VersionWorkaround "version-workaround" Notice "Migrations are slower, to avoid a known bug of QEMU."
    GuestQemuOutdated "guest-qemu-outdated" Notice "Guests still run a QEMU that has been replaced on their node."
    GuestCannotMigrate "guest-cannot-migrate" Warning "A guest needs a hard reboot before it can migrate live again."
    FenceFileInvalid "fence-file-invalid" Warning "The file of a node's fence devices is invalid."
    OffersFileInvalid "offers-file-invalid" Warning "A node's offers file was refused, or has a doubtful entry."
    DeviceNotOffered "device-not-offered" Warning "A node cannot offer a PCI device that its offers file names."
    BootstrapFileInvalid "bootstrap-file-invalid" Warning "The bootstrap file of a process is invalid."
    Unclassified "unclassified" Warning "A process of another release reports a problem."
}

impl ProblemKind {
    /// The kind with this name, if this release knows it.
    pub fn named(name: &str) -> Option<ProblemKind> {
        ProblemKind::ALL.iter().copied().find(|kind| kind.name() == name)
    }

    /// The anchor of its section in `docs/operator/troubleshooting.md`.
    pub const fn anchor(self) -> &'static str {
        self.name()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_has_its_own_name_and_section() {
        let page =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/operator/troubleshooting.md"));
        let page = page.unwrap();
        for kind in ProblemKind::ALL {
            assert_eq!(ProblemKind::named(kind.name()), Some(*kind));
            assert!(kind.name().bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-'), "{kind:?}");
            let start = format!("\n### {}\n\n", kind.anchor());
            let (_, section) = page.split_once(&start).unwrap_or_else(|| panic!("{kind:?} has no section"));
            let severity = format!("*{}.*", kind.severity().name());
            assert!(section.to_lowercase().starts_with(&severity), "the section of {kind:?} states another severity");
        }
    }
}
