//! The interface between an agent and the driver that runs guests on its node.
//!
//! An agent derives the desired state from its write-ahead log; a driver applies it. Every action is an idempotent
//! `ensure`: it may be rerun at any moment, after any crash, and applies only the missing changes. A driver trusts no
//! record of its own more than the actual processes, disks and devices.
//!
//! Guests and networks are described in [`node_spec`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::mpsc;

pub use node_spec::{
    CEPH, CONTENTS_MAX, Direction, DiskChange, Documents, ENCRYPTION, EXPORT_BYTES_MAX, Encryption, Exporter,
    FloatingAddress, FoundGuest, Gateway, GroupId, GroupState, GuestId, GuestSpec, Hardware, ImageFormat, ImageRef,
    IncomingMigration, Inventory, MigrationControl, MigrationPorts, MigrationState, MigrationStep, NetworkId,
    NetworkSpec, NetworkState, Nic, ObservedState, OutgoingMigration, PortId, PortLocation, PortState, Power, Progress,
    Protocol, Reconfigure, Remote, RemoteRouter, RemoteState, RouterState, Rule, Run, Subnet, Underlay, Versioned,
    Volume, VolumeExport, VolumeId, VolumeLocation, content_path, hardware, network, port, router, underlay,
};

/// Why a run ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopCause {
    /// The guest OS powered itself off.
    PoweredOff,
    /// Its process ended in another way; the text says how.
    Died(String),
}

/// Why a driver call failed. The text names the cause for the tenant's fault message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DriverError {
    /// It cannot succeed on this node or in this form (bad image, no space, unsupported feature); no partial state is
    /// left behind.
    #[error("{0}")]
    Refused(String),
    /// A transient failure; the same `ensure` may be retried. Partial state may exist.
    #[error("{0}")]
    Failed(String),
}

/// Fetches an image into the node's cache. The agent implements it over its own authenticated connection.
#[async_trait]
pub trait ImageSource: Send + Sync {
    /// Writes the whole image with this hash to `into`, replacing any existing file. The caller verifies the hash.
    async fn fetch(&self, image: &ImageRef, into: &std::path::Path) -> Result<(), DriverError>;
}

/// The outcome of storing data that a guest has posted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PostOutcome {
    /// It is stored durably, by this or an earlier attempt.
    Stored,
    /// A different value is already stored, and is retained.
    Conflict,
    /// It cannot be stored.
    Refused,
    /// The outcome is unknown: the guest must retry.
    Retry,
}

/// The pending response to a guest's post.
pub type PostFuture = std::pin::Pin<Box<dyn Future<Output = PostOutcome> + Send>>;

/// Receives unsolicited events about guests.
pub trait Watcher: Send + Sync {
    /// The run `run` of `guest` has ended by itself (power-off from inside, crash, kill).
    fn ended(&self, guest: GuestId, run: Run, cause: StopCause);
    /// A guest has stalled without a command, for this reason; `None`: it has resumed.
    fn stalled(&self, guest: GuestId, run: Run, why: Option<String>);
    /// The result of [`Driver::capacity`] has changed.
    fn changed(&self);
    /// `guest` has posted its administrator password. The response is sent once that is stored durably.
    fn posted(&self, _guest: GuestId, _password: String) -> PostFuture {
        Box::pin(std::future::ready(PostOutcome::Retry))
    }
}

/// The type of an interactive console.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsoleType {
    /// Screen, keyboard and mouse, over RFB (VNC).
    Screen,
    /// The serial port.
    Serial,
}

/// An interactive console session. It ends when either side is dropped.
pub struct ConsoleSession {
    /// To the guest.
    pub input: mpsc::Sender<Bytes>,
    /// From the guest.
    pub output: mpsc::Receiver<Bytes>,
}

/// A node's capacity, which placement turns into inventories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// vCPUs available to guests.
    pub vcpus: u32,
    /// Memory for guests, in MiB.
    pub memory_mib: u64,
    /// Disk for guests, in GiB.
    pub disk_gib: u64,
    /// How guests are run: `QEMU` or `fake`, as Nova's hypervisor type.
    pub hypervisor: String,
    /// Version of the hypervisor as Nova encodes it (major × 1,000,000 + minor × 1,000 + micro).
    pub hypervisor_version: u64,
    /// Informational facts: acceleration, CPU model, and `booted`, the host's boot time in seconds since 1970.
    pub facts: BTreeMap<String, String>,
    /// The features available to guests, as os-traits.
    pub traits: BTreeSet<String>,
    /// The node's child resource providers.
    pub parts: Vec<Part>,
}

/// A part of a node that is a resource provider of its own: a NUMA cell, a PCI device.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Part {
    /// Its name, unique on the node.
    pub name: String,
    /// Its resources, by resource class.
    pub resources: BTreeMap<String, u64>,
    /// Its traits.
    pub traits: BTreeSet<String>,
}

/// Runs guests. All methods are idempotent and may be called again with the same arguments at any time. Calls for one
/// guest never overlap; calls for different guests do.
#[async_trait]
pub trait Driver: Send + Sync {
    /// This node's capacity.
    fn capacity(&self) -> Capacity;

    /// All guests of this driver on the node: running ones, and the remains of others.
    async fn find(&self) -> Result<Vec<FoundGuest>, DriverError>;

    /// All resources in use on the node, read from the actual state and not from records. For audits.
    async fn inventory(&self) -> Result<Inventory, DriverError>;

    /// The volumes whose data is in a pool. For audits.
    async fn volumes_in(&self, pool: &str) -> Result<Vec<VolumeId>, DriverError>;

    /// Registers `watcher` for guests that end by themselves, including those found running.
    fn watch(&self, watcher: Arc<dyn Watcher>);

    /// Applies `network` on this node, removing anything that is no longer in the description.
    async fn ensure_network(&self, network: &NetworkState) -> Result<(), DriverError>;

    /// Removes a network's devices, services and rules from this node. No guest uses it any more.
    async fn ensure_no_network(&self, network: NetworkId) -> Result<(), DriverError>;

    /// Creates a guest's disk, config drive and ports, without starting it. Its networks have been ensured.
    async fn ensure_prepared(&self, guest: &GuestSpec, images: &dyn ImageSource) -> Result<(), DriverError>;

    /// Ensures that the guest runs with run number `run`; if it already does, nothing changes. A suspended guest
    /// resumes. An incoming guest stays paused, and waits for its disks and memory.
    async fn ensure_running(&self, guest: &GuestSpec, run: Run) -> Result<(), DriverError>;

    /// Ensures that the guest does not run. `graceful`: first request a shutdown from the guest OS and wait this long.
    /// The saved memory of a suspended guest is discarded.
    async fn ensure_stopped(&self, guest: GuestId, graceful: Option<std::time::Duration>) -> Result<(), DriverError>;

    /// Pauses or resumes the vCPUs of a running guest.
    async fn ensure_paused(&self, guest: GuestId, paused: bool) -> Result<(), DriverError>;

    /// Removes all resources of the stopped guest from this node.
    async fn ensure_absent(&self, guest: GuestId) -> Result<(), DriverError>;

    /// Saves a running guest's memory to disk, and stops it. On failure the guest keeps running.
    async fn ensure_suspended(&self, guest: GuestId) -> Result<(), DriverError>;

    /// Changes the disk of a stopped guest for its new specification. The next start creates any missing parts.
    async fn ensure_reconfigured(
        &self,
        guest: &GuestSpec,
        disk: &DiskChange,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError>;

    /// Deletes a guest's retained pre-resize disk.
    async fn ensure_confirmed(&self, guest: GuestId) -> Result<(), DriverError>;

    /// The description of a guest's hardware that another node's driver needs to receive it.
    async fn hardware(&self, guest: GuestId) -> Result<String, DriverError>;

    /// The ports at which an incoming guest is received.
    async fn migration_ports(&self, guest: GuestId) -> Result<MigrationPorts, DriverError>;

    /// Sends a guest's disks, and its memory if it runs. On success the destination has all the data, and the guest is
    /// paused here.
    async fn ensure_sent(&self, guest: &GuestSpec, outgoing: &OutgoingMigration) -> Result<(), DriverError>;

    /// Returns the progress of the migration with this `placement_epoch`. May be called concurrently with
    /// [`Driver::ensure_sent`], which acts on `control`.
    fn control_migration(&self, guest: GuestId, placement_epoch: u64, control: MigrationControl) -> Progress;

    /// Cancels any outgoing migration, and puts the guest into this power state if it still exists.
    async fn ensure_rolled_back(&self, guest: GuestId, power: Power) -> Result<(), DriverError>;

    /// Puts a received guest into this power state if it still exists, and stops receiving for it.
    async fn ensure_activated(&self, guest: &GuestSpec, power: Power) -> Result<(), DriverError>;

    /// Sets a user's password through the guest agent of a running guest.
    async fn set_password(&self, guest: GuestId, user: &str, password: &str) -> Result<(), DriverError>;

    /// Sets the key of an encrypted volume on this node. It is never written to disk, so it is sent again with each
    /// command.
    fn set_volume_key(&self, volume: VolumeId, key: &str) -> Result<(), DriverError>;

    /// Attaches a volume that is already in the specification of `guest`: creates its data if it is fresh, and
    /// hot-plugs it if the guest runs. A volume with missing data is refused, never recreated. For a volume in a pool,
    /// the previous writer is fenced, on any node.
    async fn ensure_attached(
        &self,
        guest: &GuestSpec,
        volume: &Volume,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError>;

    /// Detaches a volume from a guest, keeping its data. `grace`: how long to wait for the guest OS to release it
    /// before refusing; `None`: force detach, which leaves the guest a failing disk. On success the guest cannot write
    /// to it any more.
    async fn ensure_detached(
        &self,
        guest: GuestId,
        volume: VolumeId,
        grace: Option<std::time::Duration>,
    ) -> Result<(), DriverError>;

    /// Extends a volume to this size; never shrinks it. A running guest that has it attached sees the new size.
    async fn ensure_size(&self, guest: Option<GuestId>, volume: &VolumeLocation, gib: u64) -> Result<(), DriverError>;

    /// Creates the data of `to` as a point-in-time copy of the volume `from`, which is attached to `guest`. `to` may be
    /// larger. It may be in another location, and may then be the same, unattached volume. If `to` is not fresh, it
    /// keeps its old data until the copy is complete.
    async fn ensure_copied(
        &self,
        guest: Option<GuestId>,
        from: &VolumeLocation,
        to: &Volume,
    ) -> Result<(), DriverError>;

    /// Writes a point-in-time copy of a volume attached to `guest` to `into`, as one file of this format.
    async fn export_volume(
        &self,
        guest: Option<GuestId>,
        volume: &VolumeLocation,
        format: ImageFormat,
        into: &std::path::Path,
    ) -> Result<(), DriverError>;

    /// The same for a volume without data, using its source. The volume itself is not created.
    async fn export_unallocated(
        &self,
        volume: &Volume,
        images: &dyn ImageSource,
        format: ImageFormat,
        into: &std::path::Path,
    ) -> Result<(), DriverError>;

    /// Starts or ends the NBD export of a local volume to a guest on another node. On success the clients of all
    /// earlier exports are fenced, as is the current one if the export has ended.
    async fn ensure_exported(&self, volume: VolumeId, export: &VolumeExport) -> Result<(), DriverError>;

    /// The NBD port of an exported volume.
    async fn export_port(&self, volume: VolumeId) -> Result<u16, DriverError>;

    /// Deletes an unattached volume with its data.
    async fn ensure_no_volume(&self, volume: &VolumeLocation) -> Result<(), DriverError>;

    /// Attaches a NIC that is already in the specification of `guest`, and hot-plugs it if the guest runs. Its network
    /// has been ensured with the port.
    async fn ensure_nic(&self, guest: &GuestSpec, nic: &Nic) -> Result<(), DriverError>;

    /// Detaches a NIC from a guest, and removes its port's resources from this node. `grace`: how long to wait for the
    /// guest OS to release it before refusing; `None`: force detach, which stops all traffic on the NIC.
    async fn ensure_no_nic(
        &self,
        guest: GuestId,
        nic: &Nic,
        grace: Option<std::time::Duration>,
    ) -> Result<(), DriverError>;

    /// The last `bytes` of the guest's console, as text.
    async fn console(&self, guest: GuestId, bytes: usize) -> Result<String, DriverError>;

    /// Opens an interactive console on a running guest.
    async fn open_console(&self, guest: GuestId, console_type: ConsoleType) -> Result<ConsoleSession, DriverError>;

    /// Writes a point-in-time copy of the guest's disk to `into`, as one qcow2 file without a backing file.
    async fn export_disk(&self, guest: GuestId, into: &std::path::Path) -> Result<(), DriverError>;
}
