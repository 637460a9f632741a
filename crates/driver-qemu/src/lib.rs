//! Real VMs: QEMU processes that the agent starts and finds again, but that do not depend on it.
//!
//! A guest is a directory, a confined process and its ports. The process has its own session, user and control groups, and
//! holds everything it needs as open descriptors, so agents can stop and start beside it. The actual state counts more than any
//! record: a guest runs if a process carries its marker and its lock is held. Every action checks the state first, and does
//! what is missing.
//!
//! - all guests: `guests`
//! - the process: `argv` (pure), `hardware` (what a guest keeps), `launch`, `start`, `process`, `cgroup`, `accel` (KVM only
//!   when proven), `probe`
//! - people before it: `seats`
//! - its output: `qmp` (pure) and `monitor`, `console`, `tail` (bounded logs), `running` (a guest that this agent manages),
//!   `care` (tasks while it runs)
//! - its disks: `prepare`, `images` and `evict`, `convert`, `disk`, `iso` (config drive), `layout`
//! - disks that outlive it: `volumes`, `volume_data`, `volume_copies`, `drive` (pure), `plug`; `pools`, `ceph` and `full_pools` where other nodes
//!   reach them too; `lend` and `tls` for guests of other nodes; `elsewhere`; `sealing` (encrypted ones)
//! - what changes it: `remake`, `sleep`, `inside` (its own agent); what moves it: `send`, `arrive`, `migration`
//! - its network: `net`
//! - features of guests, for placement: `features`
//! - this agent's part of a machine that several agents share: `share`
//!
//! Absent: any decision about which guests should run, and where.

mod accel;
mod argv;
mod arrive;
mod cards;
mod care;
mod ceph;
mod ceph_clients;
mod cgroup;
mod console;
mod convert;
mod cpu;
mod disk;
mod drive;
mod elsewhere;
mod evict;
mod features;
mod full_pools;
mod guests;
mod hardware;
mod host;
mod images;
mod inside;
mod iso;
mod keepalive;
mod launch;
mod layout;
mod lend;
mod migration;
mod monitor;
mod net;
mod plug;
mod pools;
mod prepare;
mod probe;
mod process;
mod qmp;
mod remake;
mod running;
mod sealing;
mod seats;
mod send;
mod share;
mod sleep;
mod smbios;
mod space;
mod start;
mod tail;
#[cfg(test)]
mod tests_support;
mod tls;
mod volume_copies;
mod volume_data;
mod volume_migration;
mod volumes;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use driver::{
    Capacity, Conversation, Data, Departure, DiskChange, Driver, DriverError, Found, GuestId, GuestSpec, ImageFormat,
    ImageSource, Loan, NetworkId, NetworkState, Nic, Power, Progress, Reception, Run, Seat, Stock, Volume, VolumeId,
    Watcher, Wish,
};
use world::World;

pub use accel::Acceleration;
use ceph::Ceph;
pub use disk::Tools;
use guests::Guests;
use layout::failed;
pub use share::Share;

/// How guests reach anything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Networking {
    /// Through QEMU's user-mode network: needs no root, and nothing reaches the guests.
    User,
    /// Through the node's own networks.
    Node(node_net::Config),
}

/// The configuration of a driver.
#[derive(Clone, Debug)]
pub struct Config {
    /// Everything of it lies below this directory, which is its own.
    pub state_dir: PathBuf,
    /// Identifies this boot of the machine.
    pub boot_id: String,
    /// The programs that it starts.
    pub tools: Tools,
    /// How guests reach anything.
    pub networking: Networking,
    /// This driver's part of the machine.
    pub share: Share,
    /// The operator's setting for KVM.
    pub acceleration: Acceleration,
    /// The processor of new guests, as QEMU names it, or `host`: the node's own. `None`: one that every node can be.
    pub processor: Option<String>,
}

/// The driver for real guests. Dropping it leaves every guest as it is.
pub struct QemuDriver {
    guests: Arc<Guests>,
}

impl QemuDriver {
    /// Opens the driver on its directory. Running guests are taken hold of by [`Driver::find`].
    ///
    /// # Errors
    /// If QEMU is missing or the directory cannot be used; the text says which.
    pub async fn open(world: World, mut config: Config) -> Result<QemuDriver, DriverError> {
        config.tools = config.tools.found();
        let version = config.tools.version().await?;
        let net = net::open(&world, &config.networking)?;
        let mut guests = Guests::open(world, config, net, version)
            .map_err(|error| failed("cannot open the state directory", &error))?;
        guests.ceph = Ceph::find(&guests.tools).await;
        guests.kvm.check()?;
        guests.remove_old_probes().await?;
        guests.learn_kvm().await;
        if let Err(error) = guests.learn_features().await {
            tracing::warn!(%error, "the node offers no features of processors and disks");
        }
        Ok(QemuDriver { guests: Arc::new(guests) })
    }

    /// Removes the control groups of a guest that does not run; its next run makes them again. For taking a cell down:
    /// otherwise they are kept for as long as the guest is, and removed with it.
    pub async fn remove_groups(&self, guest: GuestId) -> Result<(), DriverError> {
        self.guests.remove_groups(guest).await
    }

    /// Ends the processes that serve volumes to other nodes. The next agent starts them again.
    pub async fn stop_lending(&self) -> Result<(), DriverError> {
        self.guests.stop_lending().await
    }
}

#[async_trait]
impl Driver for QemuDriver {
    fn capacity(&self) -> Capacity {
        let mut facts = BTreeMap::new();
        host::cpu_facts(&mut facts);
        facts.extend(host::booted().map(|booted| ("booted".to_owned(), booted.to_string())));
        self.guests.facts(&mut facts);
        let (major, minor, micro) = self.guests.version;
        Capacity {
            vcpus: self.guests.share.vcpus(),
            memory_mib: self.guests.share.memory_mib(),
            disk_gib: self.guests.disk_gib(),
            hypervisor: "QEMU".into(),
            hypervisor_version: major * 1_000_000 + minor * 1_000 + micro,
            facts,
            traits: self.guests.features(),
            parts: features::cells(),
        }
    }

    async fn find(&self) -> Result<Vec<Found>, DriverError> {
        self.guests.find().await
    }

    async fn take_stock(&self) -> Result<Stock, DriverError> {
        self.guests.take_stock().await
    }

    async fn volumes_in(&self, pool: &str) -> Result<Vec<VolumeId>, DriverError> {
        self.guests.ceph()?.volumes(pool).await
    }

    fn watch(&self, watcher: Arc<dyn Watcher>) {
        self.guests.watch(watcher);
        self.guests.lend_again();
    }

    async fn ensure_network(&self, network: &NetworkState) -> Result<(), DriverError> {
        self.guests.net().ensure(network).await
    }

    async fn ensure_no_network(&self, network: NetworkId) -> Result<(), DriverError> {
        self.guests.net().remove(network).await
    }

    async fn ensure_prepared(&self, guest: &GuestSpec, images: &dyn ImageSource) -> Result<(), DriverError> {
        self.guests.prepare(guest, images).await
    }

    async fn ensure_running(&self, guest: &GuestSpec, run: Run) -> Result<(), DriverError> {
        self.guests.run(guest, run).await
    }

    async fn ensure_stopped(&self, guest: GuestId, graceful: Option<Duration>) -> Result<(), DriverError> {
        self.guests.stop(guest, graceful).await
    }

    async fn ensure_paused(&self, guest: GuestId, paused: bool) -> Result<(), DriverError> {
        self.guests.pause(guest, paused).await
    }

    async fn ensure_suspended(&self, guest: GuestId) -> Result<(), DriverError> {
        self.guests.suspend(guest).await
    }

    async fn ensure_remade(
        &self,
        guest: &GuestSpec,
        disk: &DiskChange,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError> {
        self.guests.remake(guest, disk, images).await
    }

    async fn ensure_confirmed(&self, guest: GuestId) -> Result<(), DriverError> {
        layout::forget(&self.guests.layout.guest(guest).earlier_disk())
    }

    async fn hardware(&self, guest: GuestId) -> Result<String, DriverError> {
        self.guests.hardware(guest).await
    }

    async fn reception(&self, guest: GuestId) -> Result<Reception, DriverError> {
        self.guests.reception(guest)
    }

    async fn ensure_sent(&self, guest: &GuestSpec, departure: &Departure) -> Result<(), DriverError> {
        self.guests.send(guest, departure).await
    }

    fn steer(&self, guest: GuestId, seat: u64, wish: Wish) -> Progress {
        self.guests.sending.steer(guest, seat, wish)
    }

    async fn ensure_staying(&self, guest: GuestId, power: Power) -> Result<(), DriverError> {
        self.guests.stay(guest, power).await
    }

    async fn ensure_taken(&self, guest: &GuestSpec, power: Power) -> Result<(), DriverError> {
        self.guests.take_guest(guest, power).await
    }

    async fn set_password(&self, guest: GuestId, user: &str, password: &str) -> Result<(), DriverError> {
        self.guests.set_password(guest, user, password).await
    }

    async fn ensure_absent(&self, guest: GuestId) -> Result<(), DriverError> {
        self.guests.remove(guest).await
    }

    async fn ensure_attached(
        &self,
        guest: &GuestSpec,
        volume: &Volume,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError> {
        self.guests.attach(guest, volume, images).await
    }

    async fn ensure_detached(
        &self,
        guest: GuestId,
        volume: VolumeId,
        grace: Option<Duration>,
    ) -> Result<(), DriverError> {
        self.guests.detach(guest, volume, grace).await
    }

    async fn ensure_size(&self, guest: Option<GuestId>, volume: &Data, gib: u64) -> Result<(), DriverError> {
        self.guests.grow(guest, volume, gib).await
    }

    async fn ensure_copied(&self, guest: Option<GuestId>, from: &Data, to: &Volume) -> Result<(), DriverError> {
        self.guests.copy_volume(guest, from, to).await
    }

    async fn export_volume(
        &self,
        guest: Option<GuestId>,
        volume: &Data,
        format: ImageFormat,
        into: &Path,
    ) -> Result<(), DriverError> {
        self.guests.export_volume(guest, volume, format, into).await
    }

    async fn export_unmade(
        &self,
        volume: &Volume,
        images: &dyn ImageSource,
        format: ImageFormat,
        into: &Path,
    ) -> Result<(), DriverError> {
        self.guests.export_unmade(volume, images, format, into).await
    }

    fn learn_key(&self, volume: VolumeId, key: &str) -> Result<(), DriverError> {
        self.guests.keys.learn(volume, key)
    }

    async fn ensure_lent(&self, volume: VolumeId, loan: &Loan) -> Result<(), DriverError> {
        self.guests.lend(volume, loan).await
    }

    async fn lent_at(&self, volume: VolumeId) -> Result<u16, DriverError> {
        self.guests.lent_at(volume)
    }

    async fn ensure_no_volume(&self, volume: &Data) -> Result<(), DriverError> {
        self.guests.remove_data(volume).await
    }

    async fn ensure_card(&self, guest: &GuestSpec, nic: &Nic) -> Result<(), DriverError> {
        self.guests.plug_card(guest, nic).await
    }

    async fn ensure_no_card(&self, guest: GuestId, nic: &Nic, grace: Option<Duration>) -> Result<(), DriverError> {
        self.guests.unplug_card(guest, nic, grace).await
    }

    async fn console(&self, guest: GuestId, bytes: usize) -> Result<String, DriverError> {
        self.guests.console(guest, bytes).await
    }

    async fn converse(&self, guest: GuestId, seat: Seat) -> Result<Conversation, DriverError> {
        self.guests.converse(guest, seat).await
    }

    async fn export_disk(&self, guest: GuestId, into: &Path) -> Result<(), DriverError> {
        self.guests.export(guest, into).await
    }
}
