//! The calls that an agent makes to its driver: as the methods of three traits, and as values.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use node_spec::connection::PortConnection;
use node_spec::{
    DiskChange, FoundGuest, GuestId, GuestSpec, ImageFormat, ImageId, Inventory, MigrationControl, MigrationPorts,
    NetworkId, NetworkState, Nic, OutgoingMigration, Power, Progress, Run, Volume, VolumeExport, VolumeId,
    VolumeLocation,
};

use crate::adoption::Adoption;
use crate::balancer::{TlsFile, TlsFileId};
use crate::stats::{GuestStats, NodeStats};
use crate::{BackupJob, CaptureId, FirmwareState, PackStore, Quiesce, QuiesceId};
use crate::{BalancerHealth, BalancerId, BalancerInstance, BalancerStats};
use crate::{Capacity, ConsoleSession, ConsoleType, Diagnostics, DriverError, GuestStart, ImageSource, Watcher};

const NO_BALANCERS: &str = "this node cannot run load balancers: its agent does not run as root";

/// The interfaces of one node. All their methods are idempotent and may be called again with the same arguments at any
/// time. Calls for one guest, volume, network or balancer never overlap; calls for different ones do.
#[derive(Clone)]
pub struct Driver {
    /// Guests.
    pub hypervisor: Arc<dyn Hypervisor>,
    /// Volumes.
    pub storage: Arc<dyn Storage>,
    /// Networks and load balancers.
    pub network: Arc<dyn Network>,
    /// The node's lease, if it has one.
    pub lease: Option<Arc<dyn Lease>>,
}

impl Driver {
    /// A driver whose three interfaces are implemented by one object.
    pub fn new<T: Hypervisor + Storage + Network + 'static>(all: Arc<T>) -> Driver {
        Driver { hypervisor: Arc::<T>::clone(&all), storage: Arc::<T>::clone(&all), network: all, lease: None }
    }

    /// Makes the call `op`. The calls that precede an upload write to the file `into`; the others ignore it.
    pub async fn execute(&self, op: Op, images: &dyn ImageSource, into: &Path) -> Result<(), DriverError> {
        match op {
            Op::Network(network) => self.network.ensure_network(&network).await,
            Op::NoNetwork(network) => self.network.ensure_no_network(network).await,
            Op::Balancer(instance) => self.network.ensure_balancer(&instance).await,
            Op::NoBalancer(balancer) => self.network.ensure_no_balancer(balancer).await,
            Op::Prepare(spec, missing) => {
                if missing == MissingDisks::Refuse {
                    self.hypervisor.check_disks(&spec)?;
                }
                self.hypervisor.ensure_prepared(&spec, images).await
            }
            Op::Run(spec, run) => self.hypervisor.ensure_running(&spec, run).await,
            Op::Stop(guest, grace) => self.hypervisor.ensure_stopped(guest, grace).await,
            Op::Pause(guest, paused) => self.hypervisor.ensure_paused(guest, paused).await,
            Op::Suspend(guest) => self.hypervisor.ensure_suspended(guest).await,
            Op::EjectImage(spec) => self.hypervisor.ensure_image_ejected(&spec).await,
            Op::Reconfigure(spec, disk, retain_as) => {
                self.hypervisor.ensure_reconfigured(&spec, &disk, retain_as, images).await
            }
            Op::Confirm(guest) => self.hypervisor.ensure_confirmed(guest).await,
            Op::Send(spec, outgoing) => self.hypervisor.ensure_sent(&spec, &outgoing).await,
            Op::RollBack(guest, power) => self.hypervisor.ensure_rolled_back(guest, power).await,
            Op::Activate(spec, power) => self.hypervisor.ensure_activated(&spec, power).await,
            Op::Absent(guest) => self.hypervisor.ensure_absent(guest).await,
            Op::Retain(guest, owner) => self.hypervisor.ensure_retained(guest, owner).await,
            Op::Reuse(spec) => self.hypervisor.ensure_reused(&spec).await,
            Op::Purge(guest) => {
                self.hypervisor.ensure_absent(guest).await?;
                self.hypervisor.ensure_no_retained(guest).await
            }
            Op::Snapshot(guest, _) => self.hypervisor.export_disk(guest, into).await,
            Op::Copy(guest, from, to) => self.storage.ensure_copied(guest, &from, &to).await,
            Op::Upload(guest, volume, (_, format)) => self.storage.export_volume(guest, &volume, format, into).await,
            Op::UploadUnallocated(volume, (_, format)) => {
                self.storage.export_unallocated(&volume, images, format, into).await
            }
            Op::Attach(spec, volume) => self.hypervisor.ensure_attached(&spec, &volume, images).await,
            Op::Detach(guest, volume, grace) => self.hypervisor.ensure_detached(guest, volume, grace).await,
            Op::Grow(guest, volume, gib) => self.storage.ensure_size(guest, &volume, gib).await,
            Op::Capture(guest, volume, capture) => self.storage.ensure_captured(guest, &volume, capture).await,
            Op::BackUp(job) => self.storage.ensure_backed_up(&job, images.packs()?).await,
            Op::RetainCapture(volume, capture) => self.storage.retain_capture(&volume, capture).await,
            Op::Relocate(guest, from, to) => self.storage.ensure_relocated(guest, &from, &to, images).await,
            Op::EraseCopy(guest, current, unused) => self.storage.ensure_no_copy(guest, &current, &unused).await,
            Op::Export(volume, export) => self.storage.ensure_exported(volume, &export).await,
            Op::Adopt(adoption) => self.storage.ensure_adoption_step(&adoption).await,
            Op::Erase(volume) => self.storage.ensure_no_volume(&volume).await,
            Op::Plug(spec, nic) => self.hypervisor.ensure_nic(&spec, &nic).await,
            Op::Unplug(guest, nic, grace) => self.hypervisor.ensure_no_nic(guest, &nic, grace).await,
        }
    }
}

/// A node's [lease](crate::lease). It is renewed without the agent.
#[async_trait]
pub trait Lease: Send + Sync {
    /// The id of the Ceph cluster.
    fn cluster(&self) -> String;

    /// Makes the guest's NICs depend on the lease if it needs one, and otherwise not. That also holds after its restarts.
    async fn guard(&self, guest: &GuestSpec) -> Result<(), DriverError>;

    /// Renews the lease of this incarnation from now on.
    fn activate(&self, incarnation: u64) -> Result<(), DriverError>;

    /// Waits until the lease of `incarnation` is known to be revoked, and returns the highest revoked one.
    async fn wait_for_revocation(&self, incarnation: u64) -> u64;

    /// Revokes the leases of another node in the same cluster, up to this incarnation.
    async fn revoke(&self, node: &str, incarnation: u64) -> Result<(), DriverError>;
}

/// Runs guests, and plugs volumes and NICs into them.
#[async_trait]
pub trait Hypervisor: Send + Sync {
    /// This node's capacity.
    fn capacity(&self) -> Capacity;

    /// Offers the PCI devices that `rules` select, as parts in [`Hypervisor::capacity`], including those withdrawn after a
    /// failure. Guests retain their devices.
    fn offer_devices(&self, rules: Vec<crate::pci::DeviceRule>);

    /// Why devices that the rules select are not offered.
    fn device_problems(&self) -> Vec<String>;

    /// All guests of this driver on the node: running ones, and the remains of others.
    async fn find(&self) -> Result<Vec<FoundGuest>, DriverError>;

    /// All resources in use on the node, read from the actual state and not from records. For audits.
    async fn inventory(&self) -> Result<Inventory, DriverError>;

    /// Starts and removes a minimal guest that no tenant has specified, so a failure is the node's. It has a deadline.
    /// Calls never overlap.
    async fn check_start(&self) -> Result<(), DriverError>;

    /// Measures the host. May be called concurrently with any other method.
    async fn node_stats(&self) -> Result<NodeStats, DriverError>;

    /// Measures those of `guests` that have a process. May be called concurrently with any other method.
    async fn guest_stats(&self, guests: &[Arc<GuestSpec>]) -> Result<Vec<GuestStats>, DriverError>;

    /// The evidence for a bundle. It has a deadline, and may be called concurrently with any other method.
    async fn diagnostics(&self) -> Diagnostics {
        Diagnostics::default()
    }

    /// The latest failed start of `guest`, if it is retained. It outlives the guest.
    fn failed_start(&self, _guest: GuestId) -> Option<GuestStart> {
        None
    }

    /// Registers `watcher` for guests that end by themselves, including those found running.
    fn watch(&self, watcher: Arc<dyn Watcher>);

    /// Refuses a guest whose local root disk or ephemeral disk is missing.
    fn check_disks(&self, guest: &GuestSpec) -> Result<(), DriverError>;

    /// Creates a guest's disk, config drive and ports, without starting it. Its networks have been ensured.
    async fn ensure_prepared(&self, guest: &GuestSpec, images: &dyn ImageSource) -> Result<(), DriverError>;

    /// Ensures that the guest runs with run number `run`; if it already does, nothing changes. A suspended guest
    /// resumes. An incoming guest stays paused, and waits for its disks and memory.
    async fn ensure_running(&self, guest: &GuestSpec, run: Run) -> Result<(), DriverError>;

    /// Ensures that the guest does not run. `graceful`: first request a shutdown from the guest OS and wait this long.
    /// The saved memory of a suspended guest is discarded.
    async fn ensure_stopped(&self, guest: GuestId, graceful: Option<Duration>) -> Result<(), DriverError>;

    /// Powers off a guest for whose shutdown [`Hypervisor::ensure_stopped`] waits, and leaves any other alone. Best effort.
    async fn end_shutdown(&self, _guest: GuestId) {}

    /// Pauses or resumes the vCPUs of a running guest.
    async fn ensure_paused(&self, guest: GuestId, paused: bool) -> Result<(), DriverError>;

    /// Stops a guest and removes all its resources from this node, except disks that are already retained.
    async fn ensure_absent(&self, guest: GuestId) -> Result<(), DriverError>;

    /// Removes a guest as [`Self::ensure_absent`] does, but retains its local disks, hardware and firmware state. From
    /// then on only [`Inventory::retained`] lists them, under the id `owner`.
    async fn ensure_retained(&self, guest: GuestId, owner: GuestId) -> Result<(), DriverError>;

    /// Makes the retained disks of a guest, if there are any, those of a stopped guest again.
    async fn ensure_reused(&self, guest: &GuestSpec) -> Result<(), DriverError>;

    /// Erases the retained disks of a guest.
    async fn ensure_no_retained(&self, guest: GuestId) -> Result<(), DriverError>;

    /// Saves a running guest's memory to disk, and stops it. On failure the guest keeps running.
    async fn ensure_suspended(&self, guest: GuestId) -> Result<(), DriverError>;

    /// Ejects the ISO image of a running or stopped guest. It stays ejected until the guest gets a new root disk.
    async fn ensure_image_ejected(&self, guest: &GuestSpec) -> Result<(), DriverError>;

    /// Changes the disk of a stopped guest for its new specification. The next start creates any missing parts.
    /// With `retain_as`, the local disks that it recreates are retained under that id.
    async fn ensure_reconfigured(
        &self,
        guest: &GuestSpec,
        disk: &DiskChange,
        retain_as: Option<GuestId>,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError>;

    /// Sets the key of a guest's TPM state and UEFI variables, which is never written to disk, and creates the parts
    /// that the node lacks from `stored`. Parts that exist are newer, and stay. It precedes [`Self::ensure_prepared`]
    /// and [`Self::ensure_reconfigured`] if the guest [has such state](crate::Security::has_state).
    async fn ensure_firmware_state(
        &self,
        guest: &GuestSpec,
        key: &str,
        stored: &FirmwareState,
    ) -> Result<(), DriverError>;

    /// Reads the parts of that state that the node has. May be called concurrently with any other method.
    async fn firmware_state(&self, guest: GuestId, key: &str) -> Result<FirmwareState, DriverError>;

    /// Deletes a guest's retained pre-resize disk.
    async fn ensure_confirmed(&self, guest: GuestId) -> Result<(), DriverError>;

    /// A guest's machine type, CPU model and device addresses, which the cell stores for its later nodes. Empty: unknown.
    fn describe_machine(&self, guest: GuestId) -> String;

    /// The description of a guest's hardware that another node's driver needs to receive it.
    async fn hardware(&self, guest: GuestId) -> Result<String, DriverError>;

    /// The ports at which an incoming guest is received.
    async fn migration_ports(&self, guest: GuestId) -> Result<MigrationPorts, DriverError>;

    /// Sends a guest's disks, and its memory if it runs. On success the destination has all the data, and the guest is
    /// paused here.
    async fn ensure_sent(&self, guest: &GuestSpec, outgoing: &OutgoingMigration) -> Result<(), DriverError>;

    /// Returns the progress of the migration with this `placement_epoch`. May be called concurrently with
    /// [`Hypervisor::ensure_sent`], which acts on `control`.
    fn control_migration(&self, guest: GuestId, placement_epoch: u64, control: MigrationControl) -> Progress;

    /// Cancels any outgoing migration, and puts the guest into this power state if it still exists.
    async fn ensure_rolled_back(&self, guest: GuestId, power: Power) -> Result<(), DriverError>;

    /// Puts a received guest into this power state if it still exists, and stops receiving for it.
    async fn ensure_activated(&self, guest: &GuestSpec, power: Power) -> Result<(), DriverError>;

    /// Sets a user's password through the guest agent of a running guest.
    async fn set_password(&self, guest: GuestId, user: &str, password: &str) -> Result<(), DriverError>;

    /// Stops a guest's writes until [`Self::unquiesce`], or for [`Quiesce::DURATION_MAX`]. The guest is released even if
    /// the agent dies, and its power state does not show the quiesce. `Failed` means only that the guest is busy. May be
    /// called concurrently with any other method.
    async fn quiesce(&self, guest: GuestId, request: Quiesce) -> Result<(), DriverError>;

    /// Ends a quiesce, and returns whether it is known to have held throughout. May be called concurrently with any other
    /// method.
    async fn unquiesce(&self, guest: GuestId, id: QuiesceId) -> Result<bool, DriverError>;

    /// Attaches a volume that is already in the specification of `guest`: creates its data if it is fresh, and
    /// hot-plugs it if the guest runs. A volume with missing data is refused, never recreated. For a volume in a pool,
    /// the previous writer is fenced, on any node.
    ///
    /// A volume with an [own disk](Volume::own_disk) adopts the file of that disk instead, without a copy or a restart. That is
    /// refused only while the guest still has the file.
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
        grace: Option<Duration>,
    ) -> Result<(), DriverError>;

    /// Attaches a NIC that is already in the specification of `guest`, and hot-plugs it if the guest runs. Its network
    /// has been ensured with the port.
    async fn ensure_nic(&self, guest: &GuestSpec, nic: &Nic) -> Result<(), DriverError>;

    /// Detaches a NIC from a guest, and removes its port's resources from this node. `grace`: how long to wait for the
    /// guest OS to release it before refusing; `None`: force detach, which stops all traffic on the NIC.
    async fn ensure_no_nic(&self, guest: GuestId, nic: &Nic, grace: Option<Duration>) -> Result<(), DriverError>;

    /// The last `bytes` of the guest's console, as text.
    async fn console(&self, guest: GuestId, bytes: usize) -> Result<String, DriverError>;

    /// Opens an interactive console on a running guest.
    async fn open_console(&self, guest: GuestId, console_type: ConsoleType) -> Result<ConsoleSession, DriverError>;

    /// Writes a point-in-time copy of the guest's disk to `into`, as one qcow2 file without a backing file.
    async fn export_disk(&self, guest: GuestId, into: &Path) -> Result<(), DriverError>;
}

/// Stores, copies and exports the data of volumes.
#[async_trait]
pub trait Storage: Send + Sync {
    /// The volumes whose data is in a pool. For audits.
    async fn volumes_in(&self, pool: &str) -> Result<Vec<VolumeId>, DriverError>;

    /// Sets the key of an encrypted volume on this node. It is never written to disk, so it is sent again with each
    /// command.
    fn set_volume_key(&self, volume: VolumeId, key: &str) -> Result<(), DriverError>;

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
        into: &Path,
    ) -> Result<(), DriverError>;

    /// The same for a volume without data, using its source. The volume itself is not created.
    async fn export_unallocated(
        &self,
        volume: &Volume,
        images: &dyn ImageSource,
        format: ImageFormat,
        into: &Path,
    ) -> Result<(), DriverError>;

    /// Takes a durable, immutable, point-in-time capture of a volume that is attached to `guest`, unless it exists.
    async fn ensure_captured(
        &self,
        guest: Option<GuestId>,
        volume: &VolumeLocation,
        capture: CaptureId,
    ) -> Result<(), DriverError>;

    /// Streams a capture to `store`, and completes the backup. It resumes after the packs that are stored. May be called
    /// concurrently with any other method.
    async fn ensure_backed_up(&self, job: &BackupJob, store: &dyn PackStore) -> Result<(), DriverError>;

    /// Deletes the captures of a volume, except `capture`. May be called concurrently with any other method.
    async fn retain_capture(&self, volume: &VolumeLocation, capture: Option<CaptureId>) -> Result<(), DriverError>;

    /// Copies the volume `from` of `guest` to the location of `to`, and switches the guest to it, whether that runs or
    /// not. It is refused only while `from` has every write, and may then leave a copy for [`Self::ensure_no_copy`].
    async fn ensure_relocated(
        &self,
        guest: GuestId,
        from: &Volume,
        to: &Volume,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError>;

    /// Ends an unfinished migration of the volume `current` of `guest`, and deletes its copy in `unused`.
    async fn ensure_no_copy(
        &self,
        guest: GuestId,
        current: &Volume,
        unused: &VolumeLocation,
    ) -> Result<(), DriverError>;

    /// Starts or ends the NBD export of a local volume to a guest on another node. On success the clients of all
    /// earlier exports are fenced, as is the current one if the export has ended.
    async fn ensure_exported(&self, volume: VolumeId, export: &VolumeExport) -> Result<(), DriverError>;

    /// The NBD port of an exported volume.
    async fn export_port(&self, volume: VolumeId) -> Result<u16, DriverError>;

    /// Executes a step of the adoption of an RBD image of OpenStack. The steps of an adoption that has been handed back
    /// have no effect, on any node.
    async fn ensure_adoption_step(&self, adoption: &Adoption) -> Result<(), DriverError>;

    /// Deletes an unattached volume with its data.
    async fn ensure_no_volume(&self, volume: &VolumeLocation) -> Result<(), DriverError>;
}

/// Applies networks: their devices, services, rules and load balancers.
#[async_trait]
pub trait Network: Send + Sync {
    /// Applies `network` on this node, removing anything that is no longer in the description. A driver may apply
    /// only the differences from the last description, unless that call failed.
    async fn ensure_network(&self, network: &NetworkState) -> Result<(), DriverError>;

    /// Removes a network's devices, services and rules from this node. No guest or balancer uses it any more.
    async fn ensure_no_network(&self, network: NetworkId) -> Result<(), DriverError>;

    /// Makes a load balancer serve `instance` on exactly its ports, whose networks have been ensured with them. A
    /// balancer that already does so is adopted without losing a connection.
    async fn ensure_balancer(&self, _instance: &BalancerInstance) -> Result<(), DriverError> {
        Err(DriverError::Refused(NO_BALANCERS.into()))
    }

    /// Removes a load balancer's processes and devices.
    async fn ensure_no_balancer(&self, _balancer: BalancerId) -> Result<(), DriverError> {
        Ok(())
    }

    /// Stores a TLS file for a balancer of this node. It outlasts the agent and [`Network::ensure_no_balancer`], but not
    /// a boot: it is in memory, so this does not block.
    fn store_tls_file(&self, _balancer: BalancerId, _file: &TlsFile) -> Result<(), DriverError> {
        Err(DriverError::Refused(NO_BALANCERS.into()))
    }

    /// The stored TLS files, each with its balancer.
    fn list_tls_files(&self) -> Result<BTreeSet<(BalancerId, TlsFileId)>, DriverError> {
        Ok(BTreeSet::new())
    }

    /// Removes a TLS file, if it is stored.
    fn remove_tls_file(&self, _balancer: BalancerId, _file: TlsFileId) -> Result<(), DriverError> {
        Ok(())
    }

    /// The health of a balancer that this process has ensured. It does not block.
    fn balancer_health(&self, _balancer: BalancerId) -> Option<BalancerHealth> {
        None
    }

    /// The counters of a balancer. May be called concurrently with any other method.
    async fn balancer_stats(&self, _balancer: BalancerId) -> Result<BalancerStats, DriverError> {
        Err(DriverError::Refused(NO_BALANCERS.into()))
    }

    /// The tracked connections of the NICs and subports of a guest that is paused for its migration, at most
    /// [`CONNECTIONS_MAX`](node_spec::connection::CONNECTIONS_MAX). Read-only.
    async fn connections(&self, _nics: &[Nic]) -> Result<Vec<PortConnection>, DriverError> {
        Ok(Vec::new())
    }

    /// Holds the connections of an incoming guest in memory, and restores them before its ports pass traffic. They
    /// are from another node: those that do not belong to the ports of `nics` or their subports are ignored.
    fn expect_connections(&self, _nics: &[Nic], _connections: Vec<PortConnection>) {}

    /// Replaces the key that encrypts traffic to other nodes, reports it through the [`Watcher`], and returns the public
    /// key; `None`: the node has no such key. Each call creates a new one.
    async fn replace_tunnel_key(&self) -> Result<Option<String>, DriverError> {
        Ok(None)
    }
}

/// The response to a missing local disk when a guest is prepared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MissingDisks {
    /// Fail. A new disk would look like a successful start, and hide the loss.
    #[default]
    Refuse,
    /// Create it, for a build or a rebuild.
    Create,
}

/// A mutating driver call as a value, for [`Driver::execute`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// [`Network::ensure_network`].
    Network(Arc<NetworkState>),
    /// [`Network::ensure_no_network`].
    NoNetwork(NetworkId),
    /// [`Network::ensure_balancer`].
    Balancer(Arc<BalancerInstance>),
    /// [`Network::ensure_no_balancer`].
    NoBalancer(BalancerId),
    /// [`Hypervisor::ensure_prepared`].
    Prepare(Arc<GuestSpec>, MissingDisks),
    /// [`Hypervisor::ensure_running`].
    Run(Arc<GuestSpec>, Run),
    /// [`Hypervisor::ensure_stopped`].
    Stop(GuestId, Option<Duration>),
    /// [`Hypervisor::ensure_paused`].
    Pause(GuestId, bool),
    /// [`Hypervisor::ensure_suspended`].
    Suspend(GuestId),
    /// [`Hypervisor::ensure_image_ejected`].
    EjectImage(Arc<GuestSpec>),
    /// [`Hypervisor::ensure_reconfigured`].
    Reconfigure(Arc<GuestSpec>, DiskChange, Option<GuestId>),
    /// [`Hypervisor::ensure_confirmed`].
    Confirm(GuestId),
    /// [`Hypervisor::ensure_sent`].
    Send(Arc<GuestSpec>, Box<OutgoingMigration>),
    /// [`Hypervisor::ensure_rolled_back`].
    RollBack(GuestId, Power),
    /// [`Hypervisor::ensure_activated`].
    Activate(Arc<GuestSpec>, Power),
    /// [`Hypervisor::ensure_absent`].
    Absent(GuestId),
    /// [`Hypervisor::ensure_retained`].
    Retain(GuestId, GuestId),
    /// [`Hypervisor::ensure_reused`].
    Reuse(Arc<GuestSpec>),
    /// [`Hypervisor::ensure_absent`], then [`Hypervisor::ensure_no_retained`].
    Purge(GuestId),
    /// [`Hypervisor::export_disk`], then an upload of the file as the image's content.
    Snapshot(GuestId, ImageId),
    /// [`Hypervisor::ensure_attached`].
    Attach(Arc<GuestSpec>, Arc<Volume>),
    /// [`Hypervisor::ensure_detached`].
    Detach(GuestId, VolumeId, Option<Duration>),
    /// [`Storage::ensure_size`], with the guest that the volume is attached to.
    Grow(Option<GuestId>, VolumeLocation, u64),
    /// [`Storage::ensure_copied`], with the guest that the source volume is attached to.
    Copy(Option<GuestId>, VolumeLocation, Arc<Volume>),
    /// [`Storage::export_volume`], with the guest that the volume is attached to, then an upload of the file as the
    /// image's content.
    Upload(Option<GuestId>, VolumeLocation, (ImageId, ImageFormat)),
    /// The same with [`Storage::export_unallocated`].
    UploadUnallocated(Arc<Volume>, (ImageId, ImageFormat)),
    /// [`Storage::ensure_captured`], with the guest that the volume is attached to.
    Capture(Option<GuestId>, VolumeLocation, CaptureId),
    /// [`Storage::ensure_backed_up`].
    BackUp(Arc<BackupJob>),
    /// [`Storage::retain_capture`].
    RetainCapture(VolumeLocation, Option<CaptureId>),
    /// [`Storage::ensure_relocated`].
    Relocate(GuestId, Arc<Volume>, Arc<Volume>),
    /// [`Storage::ensure_no_copy`].
    EraseCopy(GuestId, Arc<Volume>, VolumeLocation),
    /// [`Storage::ensure_exported`].
    Export(VolumeId, VolumeExport),
    /// [`Storage::ensure_adoption_step`].
    Adopt(Arc<Adoption>),
    /// [`Storage::ensure_no_volume`].
    Erase(VolumeLocation),
    /// [`Hypervisor::ensure_nic`].
    Plug(Arc<GuestSpec>, Arc<Nic>),
    /// [`Hypervisor::ensure_no_nic`].
    Unplug(GuestId, Arc<Nic>, Option<Duration>),
}

impl Op {
    /// Its name in spans and logs.
    pub fn name(&self) -> &'static str {
        match self {
            Op::Network(_) => "driver.network",
            Op::NoNetwork(_) => "driver.no_network",
            Op::Balancer(_) => "driver.balancer",
            Op::NoBalancer(_) => "driver.no_balancer",
            Op::Prepare(..) => "driver.prepare",
            Op::Run(..) => "driver.run",
            Op::Stop(..) => "driver.stop",
            Op::Pause(..) => "driver.pause",
            Op::Suspend(_) => "driver.suspend",
            Op::EjectImage(_) => "driver.eject_image",
            Op::Reconfigure(..) => "driver.reconfigure",
            Op::Confirm(_) => "driver.confirm",
            Op::Send(..) => "driver.send",
            Op::RollBack(..) => "driver.roll_back",
            Op::Activate(..) => "driver.activate",
            Op::Absent(_) => "driver.absent",
            Op::Retain(..) => "driver.retain",
            Op::Reuse(_) => "driver.reuse",
            Op::Purge(_) => "driver.purge",
            Op::Snapshot(..) => "driver.snapshot",
            Op::Attach(..) => "driver.attach",
            Op::Detach(..) => "driver.detach",
            Op::Grow(..) => "driver.grow",
            Op::Copy(..) => "driver.copy",
            Op::Upload(..) | Op::UploadUnallocated(..) => "driver.upload",
            Op::Capture(..) => "driver.capture",
            Op::BackUp(_) => "driver.back_up",
            Op::RetainCapture(..) => "driver.retain_capture",
            Op::Relocate(..) => "driver.relocate",
            Op::EraseCopy(..) => "driver.erase_copy",
            Op::Export(..) => "driver.export",
            Op::Adopt(_) => "driver.adopt",
            Op::Erase(..) => "driver.erase",
            Op::Plug(..) => "driver.plug",
            Op::Unplug(..) => "driver.unplug",
        }
    }
}
