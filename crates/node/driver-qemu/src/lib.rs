//! Real VMs: QEMU processes that the agent starts and finds again, but that do not depend on it.
//!
//! A guest is a directory, a confined process and its ports. The process has its own session, user and cgroups, and
//! holds everything it needs as open descriptors, so agents can stop and start independently of it. The actual state
//! takes precedence over any record: a guest runs if a process carries its marker and its lock is held. Every action
//! checks the state first, and applies only the missing changes.
//!
//! - `guest`: records, command line, start, supervision, self-check, resource use; `layout` lists the files
//! - `hotplug`: volumes and NICs
//! - `migration`: the source and the destination
//! - `console`: the serial log, interactive consoles, passwords; `agent_channel`: the guest agent
//! - `quiesce`: freezing and pausing a guest while its disks are copied
//! - `net`: the node's networks, or user-mode networking
//! - `dedicated`: dedicated CPUs, huge pages and NUMA nodes
//! - features of guests, for placement: `features`
//! - this agent's share of a host with several agents: `share`
//!
//! Out of scope: the process and QMP ([`qemu`]), volume data ([`node_storage`]), and deciding which guests run where.

mod agent_channel;
mod console;
mod dedicated;
mod features;
mod guest;
mod hotplug;
mod layout;
mod lease;
mod migration;
mod net;
mod quiesce;
mod share;
#[cfg(test)]
mod tests_support;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use driver::pool::PoolKind;
use driver::stats::{GuestStats, NodeStats};
use driver::{BackupJob, CaptureId, FirmwareState, PackStore, Quiesce, QuiesceId};
use driver::{
    Capacity, ConsoleSession, ConsoleType, Diagnostics, DiskChange, Driver, FoundGuest, GuestId, GuestSpec, GuestStart,
    Hypervisor, ImageFormat, ImageSource, Inventory, MigrationControl, MigrationPorts, Nic, OutgoingMigration, Power,
    Progress, Run, Storage, Volume, VolumeExport, VolumeId, VolumeLocation, Watcher,
};
use node_storage::{Ceph, PoolWrite};
use qemu::accel::Acceleration;
use qemu::files::remove_synced;
use qemu::tools::Tools;
use qemu::{Context, Result, host};
use world::World;

use crate::guest::guests::Guests;
use crate::hotplug::adoption::Adoption;
use crate::hotplug::relocation::AttachedVolume;

pub use guest::cpu_flags::MITIGATION_FLAGS;
pub use guest::diagnostics::stored_starts;
pub use guest::io::support::IoSupport;
pub use guest::versions::QemuProblem;
pub use lease::renew_forever;
pub use migration::policy::{MigrationNetwork, MigrationSettings};
pub use quiesce::watchdog::{WatchdogCommand, run_quiesce_watchdog};
pub use share::Share;

/// The networking mode of guests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Networking {
    /// QEMU's user-mode network: needs no root, and guests are unreachable from outside.
    User,
    /// The node's own networks.
    Node(node_net::Config),
}

/// The configuration of a driver.
#[derive(Clone, Debug)]
pub struct Config {
    /// The directory for all its state, used by no other driver.
    pub state_dir: PathBuf,
    /// Identifies this boot of the host.
    pub boot_id: String,
    /// The programs that it starts.
    pub tools: Tools,
    /// The networking mode of guests.
    pub networking: Networking,
    /// This driver's share of the host.
    pub share: Share,
    /// The operator's setting for KVM.
    pub acceleration: Acceleration,
    /// The CPU model of new guests, as QEMU names it, or `host` for the node's CPU. `None`: the best model that the
    /// cell's nodes share.
    pub processor: Option<String>,
    /// Those of [`MITIGATION_FLAGS`] that guests do not get when they boot here.
    pub withheld_cpu_flags: Vec<String>,
}

/// The driver for real guests. Dropping it leaves every guest as it is.
#[derive(Clone)]
pub struct QemuDriver {
    guests: Arc<Guests>,
}

impl QemuDriver {
    /// Opens the driver on its directory. Running guests are adopted by [`Hypervisor::find`].
    ///
    /// # Errors
    /// If QEMU is missing or the directory cannot be used; the message says which.
    pub async fn open(world: World, mut config: Config) -> Result<QemuDriver> {
        config.share.check()?;
        config.tools = config.tools.resolved();
        let reported = world.timeout(features::ANSWER_WAIT_MAX, config.tools.version()).await;
        let version = match reported.unwrap_or_else(|_| Err(qemu::failed!("QEMU does not report its version"))) {
            Ok(version) => Some(version),
            // Running guests still need their agent. The self-check reports the failure.
            Err(error) if config.tools.qemu.is_file() => {
                tracing::warn!(%error, "QEMU is installed, but does not run");
                None
            }
            Err(error) => return Err(error),
        };
        let net = net::open(&world, &config)?;
        let opened = Guests::open(world, config, net, version.unwrap_or_default());
        let mut guests = opened.context("cannot open the state directory")?;
        guests.storage.ceph = Ceph::find(&guests.world, &guests.tools).await;
        guests.kvm.check()?;
        if let Err(error) = guests.remove_old_probes().await {
            tracing::warn!(%error, "the guest of an interrupted self-check is removed by the next one");
        }
        if version.is_some() {
            guests.detect_capabilities().await;
        }
        Ok(QemuDriver { guests: Arc::new(guests) })
    }

    /// Sets the command of the process that releases a quiesced guest if this one dies. Without it, only the next agent does.
    pub fn set_quiesce_watchdog(&self, command: WatchdogCommand) {
        self.guests.quiesces.watchdog.get_or_init(|| command);
    }

    /// Describes one kind of problem of the guests' processes.
    pub fn describe_problems(&self, kind: QemuProblem) -> Vec<String> {
        guest::versions::describe(&self.guests, kind)
    }

    /// Makes migrations call `settings` whenever they need a current value.
    pub fn follow_migration_settings(&self, settings: impl Fn() -> MigrationSettings + Send + Sync + 'static) {
        self.guests.outgoing.follow(settings);
    }

    /// Sets whether the cell is known to own its pools. Otherwise a node that has never used one refuses them all.
    pub fn set_cell_owns_pools(&self, owns_pools: bool) {
        self.guests.storage.pools.set_cell_owns_pools(owns_pools);
    }

    /// Uses these pools from now on, and reports their state in the node's facts.
    pub fn set_pools(&self, config: node_storage::PoolConfig) {
        let (storage, guests) = (&self.guests.storage, Arc::downgrade(&self.guests));
        storage.pools.configure(config, storage.ceph.as_ref(), move || {
            if let Some(watcher) = guests.upgrade().and_then(|guests| guests.reports.lock().watcher.clone()) {
                watcher.changed();
            }
        });
    }

    /// This driver and its networking, as the agent uses them.
    pub fn driver(&self) -> Driver {
        let this = Arc::new(self.clone());
        let lease = self.guests.lease.get().map(|lease| Arc::clone(lease) as _);
        Driver { hypervisor: this.clone(), storage: this, network: self.guests.net.clone(), lease }
    }

    /// Gives the node of this cell a lease, if its host renews one. Call it before [`QemuDriver::driver`].
    pub async fn use_lease(&self, cell: &str) {
        let is_renewed = std::path::Path::new(node_net::lease::DIR).exists();
        let Some(ceph) = self.guests.storage.ceph.clone().filter(|_| is_renewed) else { return };
        let Some(cluster) = ceph.read_configured_fsid().await else {
            return tracing::warn!("this node has no lease, because its ceph.conf has no fsid");
        };
        let world = self.guests.world.clone();
        let net = Arc::downgrade(&self.guests.net);
        let lease = lease::NodeLease { world, net, ceph, cell: cell.to_owned(), cluster, guests: <_>::default() };
        self.guests.lease.get_or_init(|| Arc::new(lease));
    }

    /// Describes the node's lease if it has expired.
    pub fn describe_lease_problems(&self) -> Vec<String> {
        Vec::from_iter(self.guests.lease.get().and_then(|_| lease::describe_expiry()))
    }

    /// Removes the cgroups of a stopped guest; its next run creates them again. For shutting down a cell: otherwise
    /// they exist as long as the guest, and are removed with it.
    pub async fn remove_groups(&self, guest: GuestId) -> Result<()> {
        self.guests.cgroups.remove(&self.guests.world, guest).await
    }

    /// Describes the networks that cannot be set up or repaired.
    pub fn describe_network_problems(&self) -> Vec<String> {
        self.guests.net.describe_problems()
    }

    /// Describes the node's disk if it is nearly full.
    pub fn describe_low_space(&self) -> Vec<String> {
        Vec::from_iter(self.guests.storage.pressure.describe_low_space())
    }

    /// Describes the exported volumes that cannot be served.
    pub fn describe_export_problems(&self) -> Vec<String> {
        let mut problems = self.guests.storage.exports.describe_problems();
        problems.extend(self.guests.unreachable_exports.lock().values().map(ToString::to_string));
        problems
    }

    /// Ends the processes of load balancers, and removes their ports. The next agent starts them again.
    pub async fn stop_balancers(&self) -> Result<()> {
        self.guests.net.stop_balancers().await
    }

    /// Ends the processes that export volumes to other nodes. The next agent starts them again.
    pub async fn stop_exports(&self) -> Result<()> {
        self.guests.storage.exports.stop_exports().await
    }
}

#[async_trait]
impl Hypervisor for QemuDriver {
    fn capacity(&self) -> Capacity {
        let mut facts = BTreeMap::new();
        host::cpu_facts(&mut facts);
        facts.extend(host::booted().map(|booted| ("booted".to_owned(), booted.to_string())));
        self.guests.facts(&mut facts);
        let (major, minor, micro) = *self.guests.version.lock();
        Capacity {
            vcpus: self.guests.share.vcpus(),
            memory_mib: self.guests.share.memory_mib(),
            disk_gib: self.guests.share.disk_gib(&self.guests.layout),
            hypervisor: "QEMU".into(),
            hypervisor_version: major * 1_000_000 + minor * 1_000 + micro,
            facts,
            traits: self.guests.features.lock().clone(),
            parts: [self.guests.share.cells(), self.guests.devices.parts()].concat(),
        }
    }

    fn offer_devices(&self, rules: Vec<driver::pci::DeviceRule>) {
        self.guests.devices.offer(&rules);
    }

    fn device_problems(&self) -> Vec<String> {
        self.guests.devices.problems()
    }

    async fn find(&self) -> Result<Vec<FoundGuest>> {
        self.guests.find().await
    }

    async fn inventory(&self) -> Result<Inventory> {
        self.guests.inventory().await
    }

    async fn check_start(&self) -> Result<()> {
        guest::self_check::run(&self.guests).await?;
        guest::self_check::complete_detection(&self.guests).await;
        self.guests.offer_best_cpu_model();
        Ok(())
    }

    async fn node_stats(&self) -> Result<NodeStats> {
        guest::stats::of_node(&self.guests).await
    }

    async fn guest_stats(&self, guests: &[Arc<GuestSpec>]) -> Result<Vec<GuestStats>> {
        guest::stats::of_guests(&self.guests, guests).await
    }

    async fn diagnostics(&self) -> Diagnostics {
        self.guests.diagnostics().await
    }

    fn failed_start(&self, guest: GuestId) -> Option<GuestStart> {
        guest::diagnostics::failed_start(&self.guests.layout, guest)
    }

    fn watch(&self, watcher: Arc<dyn Watcher>) {
        self.guests.net.watch(&watcher);
        self.guests.reports.lock().watch(watcher);
        self.guests.storage.exports.resume_exports();
        hotplug::holders::start_merges(&self.guests);
        self.guests.world.spawn("disk pressure", guest::disk_pressure::monitor(Arc::downgrade(&self.guests)));
    }

    fn check_disks(&self, guest: &GuestSpec) -> Result<()> {
        self.guests.check_disks(guest)
    }

    async fn ensure_prepared(&self, guest: &GuestSpec, images: &dyn ImageSource) -> Result<()> {
        let writes: Vec<_> = guest.volumes.iter().filter_map(PoolWrite::of).collect();
        self.guests.retry_with_space(&writes, || self.guests.prepare(guest, images)).await
    }

    async fn ensure_running(&self, guest: &GuestSpec, run: Run) -> Result<()> {
        let started = self.guests.run(guest, run).await;
        if let Err(error) = &started {
            self.guests.retain_failed_run(guest.id, run, error).await;
        }
        started
    }

    async fn ensure_stopped(&self, guest: GuestId, graceful: Option<Duration>) -> Result<()> {
        self.guests.stop(guest, graceful).await
    }

    async fn end_shutdown(&self, guest: GuestId) {
        if let Ok(Some(running)) = self.guests.find_running(guest).await {
            running.end_shutdown().await;
        }
    }

    async fn ensure_paused(&self, guest: GuestId, paused: bool) -> Result<()> {
        self.guests.pause(guest, paused).await
    }

    async fn ensure_image_ejected(&self, guest: &GuestSpec) -> Result<()> {
        hotplug::cds::eject_image(&self.guests, guest).await
    }

    async fn ensure_suspended(&self, guest: GuestId) -> Result<()> {
        self.guests.retry_with_space(&[], || self.guests.suspend(guest)).await
    }

    async fn ensure_reconfigured(
        &self,
        guest: &GuestSpec,
        disk: &DiskChange,
        retain_as: Option<GuestId>,
        images: &dyn ImageSource,
    ) -> Result<()> {
        let writes: Vec<_> = guest.volumes.iter().filter_map(PoolWrite::of).collect();
        self.guests.retry_with_space(&writes, || self.guests.reconfigure(guest, disk, retain_as, images)).await
    }

    async fn ensure_firmware_state(&self, guest: &GuestSpec, key: &str, stored: &FirmwareState) -> Result<()> {
        self.guests.firmware.set_key(guest.id, key);
        match self.guests.find_running(guest.id).await? {
            Some(_) => Ok(()),
            None => self.guests.firmware.ensure(guest, stored).await,
        }
    }

    async fn firmware_state(&self, guest: GuestId, key: &str) -> Result<FirmwareState> {
        // Until its activation, an incoming guest's files may be older than the stored copy.
        if self.guests.is_incoming(guest)? {
            return Ok(FirmwareState::default());
        }
        self.guests.firmware.read(guest, key).await
    }

    async fn ensure_confirmed(&self, guest: GuestId) -> Result<()> {
        let dir = self.guests.layout.guest(guest);
        guest::local_disks::LocalDisks { storage: &self.guests.storage, dir: &dir }.confirm()?;
        for volume in guest::hardware::HardwareRecord::volumes_in(&dir)? {
            self.guests.storage.layers.forget_pre_resize(volume)?;
        }
        remove_synced(&dir.pre_resize_disk())
    }

    fn describe_machine(&self, guest: GuestId) -> String {
        guest::hardware::machine::describe(&self.guests.layout.guest(guest))
    }

    async fn hardware(&self, guest: GuestId) -> Result<String> {
        self.guests.hardware(guest).await
    }

    async fn migration_ports(&self, guest: GuestId) -> Result<MigrationPorts> {
        self.guests.migration_ports(guest)
    }

    async fn ensure_sent(&self, guest: &GuestSpec, outgoing: &OutgoingMigration) -> Result<()> {
        self.guests.send(guest, outgoing).await
    }

    fn control_migration(&self, guest: GuestId, placement_epoch: u64, control: MigrationControl) -> Progress {
        self.guests.outgoing.control_migration(guest, placement_epoch, control)
    }

    async fn ensure_rolled_back(&self, guest: GuestId, power: Power) -> Result<()> {
        self.guests.roll_back(guest, power).await
    }

    async fn ensure_activated(&self, guest: &GuestSpec, power: Power) -> Result<()> {
        self.guests.activate(guest, power).await
    }

    async fn set_password(&self, guest: GuestId, user: &str, password: &str) -> Result<()> {
        self.guests.set_password(guest, user, password).await
    }

    async fn quiesce(&self, guest: GuestId, request: Quiesce) -> Result<()> {
        self.guests.quiesces.begin(guest, self.guests.find_running(guest).await?, request).await
    }

    async fn unquiesce(&self, guest: GuestId, id: QuiesceId) -> Result<bool> {
        Ok(self.guests.quiesces.end(guest, self.guests.find_running(guest).await?, id).await)
    }

    async fn ensure_absent(&self, guest: GuestId) -> Result<()> {
        self.guests.remove(guest).await
    }

    async fn ensure_retained(&self, guest: GuestId, owner: GuestId) -> Result<()> {
        guest::retained::retain(&self.guests, guest, owner).await
    }

    async fn ensure_reused(&self, guest: &GuestSpec) -> Result<()> {
        guest::retained::reuse(&self.guests, guest).await
    }

    async fn ensure_no_retained(&self, guest: GuestId) -> Result<()> {
        guest::retained::erase(&self.guests, guest)
    }

    async fn ensure_attached(&self, guest: &GuestSpec, volume: &Volume, images: &dyn ImageSource) -> Result<()> {
        if let Some(disk) = volume.own_disk {
            let adoption = Adoption { guests: &self.guests, spec: guest, volume, disk };
            return self.guests.retry_with_space(&[], || Box::pin(adoption.execute(images))).await;
        }
        let write = PoolWrite::of(volume);
        self.guests.retry_with_space(write.as_slice(), || self.guests.attach(guest, volume, images)).await
    }

    async fn ensure_detached(&self, guest: GuestId, volume: VolumeId, grace: Option<Duration>) -> Result<()> {
        self.guests.detach(guest, volume, grace).await
    }

    async fn ensure_nic(&self, guest: &GuestSpec, nic: &Nic) -> Result<()> {
        self.guests.plug_nic(guest, nic).await
    }

    async fn ensure_no_nic(&self, guest: GuestId, nic: &Nic, grace: Option<Duration>) -> Result<()> {
        self.guests.unplug_nic(guest, nic, grace).await
    }

    async fn console(&self, guest: GuestId, bytes: usize) -> Result<String> {
        self.guests.console(guest, bytes).await
    }

    async fn open_console(&self, guest: GuestId, console_type: ConsoleType) -> Result<ConsoleSession> {
        self.guests.open_console(guest, console_type).await
    }

    async fn export_disk(&self, guest: GuestId, into: &Path) -> Result<()> {
        self.guests.retry_with_space(&[], || self.guests.export(guest, into)).await
    }
}

#[async_trait]
impl Storage for QemuDriver {
    async fn volumes_in(&self, pool: &str) -> Result<Vec<VolumeId>> {
        match PoolKind::of(pool) {
            PoolKind::Ceph => self.guests.storage.ceph()?.volumes(pool).await,
            PoolKind::Nfs => self.guests.storage.pools.nfs_volumes(pool).await,
            PoolKind::Unknown => Err(qemu::refused!("the pool {pool} is of an unknown kind")),
        }
    }

    async fn ensure_size(&self, guest: Option<GuestId>, volume: &VolumeLocation, gib: u64) -> Result<()> {
        let write = volume.pool.as_deref().map(|pool| PoolWrite { pool, gib });
        self.guests.retry_with_space(write.as_slice(), || self.guests.grow(guest, volume, gib)).await
    }

    async fn ensure_copied(&self, guest: Option<GuestId>, from: &VolumeLocation, to: &Volume) -> Result<()> {
        let storage = &self.guests.storage;
        node_storage::remove_outdated_copy(storage, from, to).await?;
        let write = PoolWrite::of(to);
        self.guests.retry_with_space(write.as_slice(), || storage.copy(self.guests.writer(guest), from, to)).await
    }

    async fn export_volume(
        &self,
        guest: Option<GuestId>,
        volume: &VolumeLocation,
        format: ImageFormat,
        into: &Path,
    ) -> Result<()> {
        let backend = self.guests.storage.at(volume);
        let export = || backend.export(self.guests.writer(guest), volume.volume, format, into);
        self.guests.retry_with_space(&[], export).await
    }

    async fn export_unallocated(
        &self,
        volume: &Volume,
        images: &dyn ImageSource,
        format: ImageFormat,
        into: &Path,
    ) -> Result<()> {
        self.guests.storage.export_unallocated(volume, images, format, into).await
    }

    fn set_volume_key(&self, volume: VolumeId, key: &str) -> Result<()> {
        self.guests.storage.keys.insert(volume, key)
    }

    async fn ensure_captured(&self, guest: Option<GuestId>, volume: &VolumeLocation, capture: CaptureId) -> Result<()> {
        self.guests.storage.at(volume).capture(self.guests.writer(guest), volume.volume, capture).await
    }

    async fn ensure_backed_up(&self, job: &BackupJob, store: &dyn PackStore) -> Result<()> {
        self.guests.storage.back_up(job, store).await
    }

    async fn retain_capture(&self, volume: &VolumeLocation, capture: Option<CaptureId>) -> Result<()> {
        self.guests.storage.at(volume).retain_captures(volume.volume, capture.as_slice()).await
    }

    async fn ensure_relocated(
        &self,
        guest: GuestId,
        from: &Volume,
        to: &Volume,
        images: &dyn ImageSource,
    ) -> Result<()> {
        let volume = AttachedVolume::new(&self.guests, guest, from);
        let write = PoolWrite::of(to);
        self.guests.storage.pools.measure_during(write.as_slice(), Box::pin(volume.relocate(to, images))).await
    }

    async fn ensure_no_copy(&self, guest: GuestId, current: &Volume, unused: &VolumeLocation) -> Result<()> {
        AttachedVolume::new(&self.guests, guest, current).remove_copy(unused).await
    }

    async fn ensure_exported(&self, volume: VolumeId, export: &VolumeExport) -> Result<()> {
        self.guests.storage.exports.set_nbd_export(volume, export).await
    }

    async fn export_port(&self, volume: VolumeId) -> Result<u16> {
        self.guests.storage.exports.export_port(volume)
    }

    async fn ensure_adoption_step(&self, adoption: &driver::adoption::Adoption) -> Result<()> {
        node_storage::Adopter::new(self.guests.storage.ceph()?, adoption)?.execute().await
    }

    async fn ensure_no_volume(&self, volume: &VolumeLocation) -> Result<()> {
        self.guests.storage.backups.stop_readers(volume.volume).await;
        self.guests.storage.at(volume).remove(volume.volume).await?;
        match &volume.pool {
            Some(pool) => self.guests.storage.pools.report_erasure(pool).await,
            None => self.guests.storage.pressure.note_erasure(),
        }
        Ok(())
    }
}
