//! The QMP commands in use, each with the type of its reply.
//!
//! A reply type lists only the members that are read, and a member is optional only if QEMU's schema says so. The
//! option dictionaries of block nodes, objects and devices stay JSON values, because the command line shares them.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A QMP command; it serializes to its arguments.
pub trait Command: Serialize {
    /// Its name on the wire.
    const NAME: &'static str;
    /// The value that QEMU returns.
    type Reply: DeserializeOwned;
}

/// Declares a struct whose members have QEMU's names. `()`: a command without arguments.
macro_rules! record {
    ($(#[$meta:meta])* $name:ident ()) => { $(#[$meta])* pub struct $name; };
    ($(#[$meta:meta])* $name:ident ($inner:ty)) => { $(#[$meta])* pub struct $name(pub $inner); };
    ($(#[$meta:meta])* $name:ident $(<$life:lifetime>)? { $($(#[$option:meta])* $field:ident: $type:ty),* }) => {
        $(#[$meta])*
        #[serde(rename_all = "kebab-case")]
        pub struct $name $(<$life>)? { $(#[doc = stringify!($field)] $(#[$option])* pub $field: $type),* }
    };
}

macro_rules! commands {
    ($($wire:literal $name:ident $(<$life:lifetime>)? { $($arguments:tt)* } -> $reply:ty;)*) => {$(
        record!(#[doc = $wire] #[derive(Serialize)] $name $(<$life>)? { $($arguments)* });
        impl $(<$life>)? Command for $name $(<$life>)? { const NAME: &'static str = $wire; type Reply = $reply; }
    )*};
    ($($wire:literal $name:ident ($($inner:ty)?) -> $reply:ty;)*) => {$(
        record!(#[doc = $wire] #[derive(Serialize)] $name ($($inner)?));
        impl Command for $name { const NAME: &'static str = $wire; type Reply = $reply; }
    )*};
}

macro_rules! replies {
    ($($name:ident $members:tt)*) => {$(
        record!(#[doc = concat!("QEMU's `", stringify!($name), "`.")] #[derive(Deserialize)] $name $members);
    )*};
}

commands! {
    "qmp_capabilities" QmpCapabilities() -> Empty;
    "quit" Quit() -> Empty;
    "stop" Stop() -> Empty;
    "cont" Cont() -> Empty;
    "guest-ping" GuestPing() -> Empty;
    "guest-fsfreeze-freeze" GuestFsfreezeFreeze() -> u64;
    "guest-fsfreeze-thaw" GuestFsfreezeThaw() -> u64;
    "system_powerdown" SystemPowerdown() -> Empty;
    "migrate_cancel" MigrateCancel() -> Empty;
    "nbd-server-stop" NbdServerStop() -> Empty;
    "query-status" QueryStatus() -> StatusInfo;
    "query-version" QueryVersion() -> VersionInfo;
    "query-chardev" QueryChardev() -> Vec<ChardevInfo>;
    "query-cpu-definitions" QueryCpuDefinitions() -> Vec<Value>;
    "query-cpus-fast" QueryCpusFast() -> Vec<CpuInfoFast>;
    "query-memory-size-summary" QueryMemorySizeSummary() -> MemoryInfo;
    "query-pci" QueryPci() -> Vec<PciInfo>;
    "query-fdsets" QueryFdsets() -> Vec<FdsetInfo>;
    "query-block" QueryBlock() -> Vec<BlockInfo>;
    "query-blockstats" QueryBlockstats() -> Vec<BlockStats>;
    "query-block-jobs" QueryBlockJobs() -> Vec<BlockJobInfo>;
    "query-jobs" QueryJobs() -> Vec<JobInfo>;
    "query-migrate" QueryMigrate() -> MigrationInfo;
    "blockdev-add" BlockdevAdd(Value) -> Empty;
    "object-add" ObjectAdd(Value) -> Empty;
    "device_add" DeviceAdd(Value) -> Empty;
    "netdev_add" NetdevAdd(Value) -> Empty;
}

commands! {
    "getfd" Getfd<'a> { fdname: &'a str } -> Empty;
    "closefd" Closefd<'a> { fdname: &'a str } -> Empty;
    "add-fd" AddFd<'a> { opaque: &'a str } -> AddfdInfo;
    "add-fd" AddFdToSet { fdset_id: u64 } -> AddfdInfo;
    "remove-fd" RemoveFd { fdset_id: u64 } -> Empty;
    "object-del" ObjectDel<'a> { id: &'a str } -> Empty;
    "device_del" DeviceDel<'a> { id: &'a str } -> Empty;
    "netdev_del" NetdevDel<'a> { id: &'a str } -> Empty;
    "eject" Eject<'a> { id: &'a str, force: bool } -> Empty;
    "blockdev-insert-medium" BlockdevInsertMedium<'a> { id: &'a str, node_name: &'a str } -> Empty;
    "blockdev-close-tray" BlockdevCloseTray<'a> { id: &'a str } -> Empty;
    "qom-set" QomSet<'a> { path: &'a str, property: &'a str, value: Value } -> Empty;
    "qom-list" QomList<'a> { path: &'a str } -> Vec<ObjectPropertyInfo>;
    "qom-get" QomGetString<'a> { path: &'a str, property: &'a str } -> String;
    "qom-set" QomSetString<'a> { path: &'a str, property: &'a str, value: &'a str } -> Empty;
    "qom-get" QomGetStrings<'a> { path: &'a str, property: &'a str } -> Vec<String>;
    "qom-get" QomGetFeatureWords<'a> { path: &'a str, property: &'a str } -> Vec<FeatureWord>;
    "query-cpu-model-expansion" QueryCpuModelExpansion<'a> { r#type: &'a str, model: CpuModel<'a> } -> CpuExpansion;
    "human-monitor-command" HumanMonitorCommand { command_line: String } -> String;
    "add_client" AddClient<'a> { protocol: &'a str, fdname: &'a str, skipauth: bool } -> Empty;
    "chardev-add" ChardevAdd<'a> { id: &'a str, backend: ChardevBackend<'a> } -> Empty;
    "chardev-change" ChardevChange<'a> { id: &'a str, backend: ChardevBackend<'a> } -> Empty;
    "chardev-remove" ChardevRemove<'a> { id: &'a str } -> Empty;
    "ringbuf-read" RingbufRead<'a> { device: &'a str, size: usize, format: &'a str } -> String;
    "query-named-block-nodes" QueryNamedBlockNodes { flat: bool } -> Vec<BlockDeviceInfo>;
    "blockdev-del" BlockdevDel<'a> { node_name: &'a str } -> Empty;
    "blockdev-reopen" BlockdevReopen { options: [Value; 1] } -> Empty;
    "blockdev-snapshot" BlockdevSnapshot<'a> { node: &'a str, overlay: &'a str } -> Empty;
    "block_resize" BlockResize<'a> { node_name: &'a str, size: u64 } -> Empty;
    "block_set_io_throttle" BlockSetIoThrottle<'a> { id: &'a str, #[serde(flatten)] limits: IoThrottle } -> Empty;
    "yank" Yank<'a> { instances: [YankInstance<'a>; 1] } -> Empty;
    "blockdev-backup" BlockdevBackup<'a> {
        job_id: &'a str, device: &'a str, target: &'a str, sync: &'a str, x_perf: BackupPerf
    } -> Empty;
    "blockdev-mirror" BlockdevMirror<'a> {
        job_id: &'a str, device: &'a str, target: &'a str, sync: &'a str, copy_mode: &'a str, auto_dismiss: bool,
        on_source_error: &'a str, on_target_error: &'a str, speed: u64, buf_size: u64,
        #[serde(skip_serializing_if = "Option::is_none")] filter_node_name: Option<&'a str>
    } -> Empty;
    "block-job-cancel" BlockJobCancel<'a> {
        device: &'a str, #[serde(skip_serializing_if = "std::ops::Not::not")] force: bool
    } -> Empty;
    "job-cancel" JobCancel<'a> { id: &'a str } -> Empty;
    "job-dismiss" JobDismiss<'a> { id: &'a str } -> Empty;
    "nbd-server-start" NbdServerStart<'a> { addr: SocketAddress<'a>, tls_creds: &'a str, max_connections: u32 } -> Empty;
    "block-export-add" BlockExportAdd<'a> {
        r#type: &'a str, id: &'a str, node_name: &'a str, name: &'a str, writable: bool, writethrough: bool
    } -> Empty;
    "block-export-del" BlockExportDel<'a> { id: &'a str, mode: &'a str } -> Empty;
    "query-block-exports" QueryBlockExports {} -> Vec<Empty>;
    "migrate-set-capabilities" MigrateSetCapabilities<'a> { capabilities: &'a [Capability<'a>] } -> Empty;
    "migrate-set-parameters" MigrateSetParameters<'a> {
        tls_creds: &'a str, max_bandwidth: u64,
        #[serde(skip_serializing_if = "Option::is_none")] multifd_channels: Option<u16>
    } -> Empty;
    "migrate-set-parameters" MigrateSetLimits { max_bandwidth: u64, downtime_limit: u64 } -> Empty;
    "yank" YankMigration<'a> { instances: [YankType<'a>; 1] } -> Empty;
    "query-blockstats" QueryNodeStats { query_nodes: bool } -> Vec<NodeStats>;
    "migrate" Migrate { uri: String } -> Empty;
    "migrate-incoming" MigrateIncoming { uri: String } -> Empty;
    "migrate-continue" MigrateContinue<'a> { state: &'a str } -> Empty;
    "guest-set-user-password" GuestSetUserPassword<'a> { username: &'a str, password: &'a str, crypted: bool } -> Empty;
}

record! { #[doc = "A CPU model."] #[derive(Serialize)] CpuModel<'a> { name: &'a str } }
record! { #[doc = "A migration capability."] #[derive(Serialize)] Capability<'a> { capability: &'a str, state: bool } }
record! { #[doc = "The tuning of a backup job."] #[derive(Serialize)] BackupPerf { max_workers: u32, max_chunk: u64 } }
record! { #[doc = "All connections of a kind."] #[derive(Serialize)] YankType<'a> { r#type: &'a str } }
record! { #[doc = "A connection."] #[derive(Serialize)] YankInstance<'a> { r#type: &'a str, node_name: &'a str } }

replies! {
    Empty {}
    StatusInfo { running: bool, status: RunState }
    VersionInfo { qemu: VersionTriple }
    VersionTriple { major: u64, minor: u64, micro: u64 }
    ChardevInfo { label: String }
    CpuInfoFast { cpu_index: u32, qom_path: String, thread_id: u32 }
    CpuExpansion { model: CpuModelInfo }
    CpuModelInfo { #[serde(default)] props: Value }
    MemoryInfo { base_memory: u64 }
    ObjectPropertyInfo { name: String }
    PciInfo { devices: Vec<PciDeviceInfo> }
    PciDeviceInfo { slot: u8, #[serde(rename = "pci_bridge")] bridge: Option<PciBridgeInfo> }
    PciBridgeInfo { devices: Option<Vec<PciDeviceInfo>> }
    AddfdInfo { fdset_id: u64, fd: i64 }
    FdsetInfo { fdset_id: u64, fds: Vec<FdsetFdInfo> }
    FdsetFdInfo { opaque: Option<String> }
    BlockInfo { qdev: Option<String>, io_status: Option<String>, inserted: Option<BlockDeviceInfo> }
    BlockDeviceInfo { #[serde(default)] node_name: String, #[serde(rename = "backing_file")] backing_file: Option<String>, image: ImageInfo }
    ImageInfo { virtual_size: u64, format_specific: Option<ImageInfoSpecific> }
    ImageInfoSpecific { data: ImageInfoSpecificData }
    ImageInfoSpecificData { payload_offset: Option<u64> }
    BlockStats { qdev: Option<String>, node_name: Option<String>, stats: BlockDeviceStats }
    NodeStats { #[serde(default)] node_name: String, stats: NodeWrites }
    NodeWrites { #[serde(rename = "wr_highest_offset")] highest_offset: u64 }
    BlockJobInfo { device: String, io_status: String, status: String, paused: bool }
    JobInfo {
        id: String, status: String, error: Option<String>,
        #[serde(deserialize_with = "counter")] current_progress: u64,
        #[serde(deserialize_with = "counter")] total_progress: u64
    }
    MigrationInfo {
        status: Option<String>, ram: Option<MigrationStats>, expected_downtime: Option<i64>, error_desc: Option<String>
    }
    MigrationStats {
        total: u64, dirty_sync_count: u64,
        #[serde(deserialize_with = "counter")] transferred: u64,
        #[serde(deserialize_with = "counter")] remaining: u64
    }
}

/// QEMU's `BlockDeviceStats`, whose members have underscores.
#[derive(Deserialize)]
pub struct BlockDeviceStats {
    pub(crate) rd_bytes: u64,
    pub(crate) wr_bytes: u64,
    pub(crate) rd_operations: u64,
    pub(crate) wr_operations: u64,
    pub(crate) failed_rd_operations: u64,
    pub(crate) failed_wr_operations: u64,
}

/// QEMU's progress counters are signed. One that has underflowed reads as zero, and does not fail the migration.
fn counter<'de, D: serde::Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    Ok(u64::try_from(i64::deserialize(from)?).unwrap_or(0))
}

/// The limits of a disk, per second; 0: none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IoThrottle {
    /// Bytes in both directions.
    pub bps: u64,
    /// Bytes of reads.
    pub bps_rd: u64,
    /// Bytes of writes.
    pub bps_wr: u64,
    /// Requests in both directions.
    pub iops: u64,
    /// Requests of reads.
    pub iops_rd: u64,
    /// Requests of writes.
    pub iops_wr: u64,
}

/// The state of a guest's vCPUs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RunState {
    /// Started paused.
    Prelaunch,
    /// Paused by command.
    Paused,
    /// Paused after a failed write.
    IoError,
    /// Paused by its watchdog.
    Watchdog,
    /// Its memory has not fully arrived.
    Inmigrate,
    /// Its memory was sent.
    Postmigrate,
    /// Powered off by the guest OS.
    Shutdown,
    /// KVM has failed, and its vCPUs stay stopped.
    InternalError,
    /// Running, or a state that needs no reaction.
    #[serde(other)]
    Other,
}

impl RunState {
    /// Whether QEMU has paused the guest by itself. `stop` does not change such a state.
    pub(crate) fn is_stalled(self) -> bool {
        matches!(self, RunState::IoError | RunState::Watchdog)
    }
}

/// The host side of a character device.
#[derive(Serialize)]
#[serde(tag = "type", content = "data", rename_all = "lowercase")]
pub enum ChardevBackend<'a> {
    /// Discards all output.
    Null {},
    /// Retains the newest output.
    Ringbuf {
        /// In bytes.
        size: u32,
    },
    /// A stream socket.
    Socket {
        /// Its address.
        addr: SocketAddress<'a>,
        /// Whether QEMU listens on it.
        server: bool,
    },
}

/// The address of a socket.
#[derive(Serialize)]
#[serde(tag = "type", content = "data", rename_all = "lowercase")]
pub enum SocketAddress<'a> {
    /// A descriptor that was passed with [`Getfd`].
    Fd {
        /// Its name.
        str: &'a str,
    },
}

/// One CPUID register, as in QEMU's `feature-words` property.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureWord {
    #[serde(rename = "cpuid-input-eax")]
    pub(crate) leaf: u64,
    #[serde(rename = "cpuid-input-ecx", default)]
    pub(crate) subleaf: u64,
    #[serde(rename = "cpuid-register")]
    pub(crate) register: String,
    pub(crate) features: u64,
}

impl<'a> ChardevChange<'a> {
    /// Connects a character device to the socket that was passed as `fdname`.
    pub fn to_socket(id: &'a str, fdname: &'a str) -> Self {
        ChardevChange { id, backend: ChardevBackend::Socket { addr: SocketAddress::Fd { str: fdname }, server: false } }
    }
}

impl<'a> Yank<'a> {
    /// Drops the network connection of a block node.
    pub fn block_node(node_name: &'a str) -> Self {
        Yank { instances: [YankInstance { r#type: "block-node", node_name }] }
    }
}

impl MigrationInfo {
    /// Whether the migration has started and not ended.
    pub fn is_in_progress(&self) -> bool {
        !matches!(self.status.as_deref(), None | Some("none" | "completed" | "failed" | "cancelled"))
    }

    /// Whether the migration was cancelled, and has not ended.
    pub fn is_cancelling(&self) -> bool {
        self.status.as_deref() == Some("cancelling")
    }

    /// Whether the migration has succeeded.
    pub fn is_completed(&self) -> bool {
        self.status.as_deref() == Some("completed")
    }
}
