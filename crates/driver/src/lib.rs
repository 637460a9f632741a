//! The port between an agent and what really runs guests on its node.
//!
//! An agent decides (from its write-ahead log) what must be so; a driver makes it so. Every act is an `ensure`: it may
//! be run again at any moment, after any crash, and does only what is missing. A driver keeps no record of its own that
//! it trusts more than what it finds: processes, disks, devices.
//!
//! What a guest and a network are is described in [`node_spec`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::mpsc;

pub use node_spec::{
    Arrival, Beyond, CEPH, CONTENTS_MAX, Data, Departure, Direction, DiskChange, Documents, ENCRYPTION,
    EXPORT_BYTES_MAX, Encryption, FloatingAddress, Found, Gateway, GroupId, GroupState, GuestId, GuestSpec, Hardware,
    ImageFormat, ImageRef, Lender, Loan, Move, NetworkId, NetworkSpec, NetworkState, Nic, Observed, Place, PortId,
    PortState, Power, Progress, Protocol, Reception, Refit, Remote, Revised, RouterBeyond, RouterState, Rule, Run,
    Stand, Stock, Subnet, Underlay, Volume, VolumeId, Wish, across, content_path, hardware, network, port, router,
};

/// Why a run ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopCause {
    /// The guest's system powered itself off.
    PoweredOff,
    /// Its process ended in another way; the text says how.
    Died(String),
}

/// Why a driver could not do what was asked. The text names the cause for the tenant's fault message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DriverError {
    /// It cannot work here or in this form (bad image, no space, no such feature); nothing half done is left behind.
    #[error("{0}")]
    Refused(String),
    /// It did not work now; the same `ensure` may be tried again. Parts of it may be there.
    #[error("{0}")]
    Failed(String),
}

/// Fetches an image into the node's cache. The agent implements it over its own authenticated connection.
#[async_trait]
pub trait ImageSource: Send + Sync {
    /// Writes the whole image with this hash to `into`, which is made anew. The receiver verifies the hash.
    async fn fetch(&self, image: &ImageRef, into: &std::path::Path) -> Result<(), DriverError>;
}

/// What became of something that a guest has posted to be kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Posted {
    /// It is kept for good, now or since an earlier try.
    Kept,
    /// Something else is there, and stays.
    Taken,
    /// It cannot be kept.
    Refused,
    /// It may be kept or not: the guest has to try again.
    NotNow,
}

/// The answer to a guest that has posted something.
pub type Posting = std::pin::Pin<Box<dyn Future<Output = Posted> + Send>>;

/// Receives what happens to guests without having been asked for.
pub trait Watcher: Send + Sync {
    /// The run `run` of `guest` has ended by itself (power-off from inside, crash, kill).
    fn ended(&self, guest: GuestId, run: Run, cause: StopCause);
    /// A guest stands still without having been asked to, for this reason; `None`: it goes on.
    fn stalled(&self, guest: GuestId, run: Run, why: Option<String>);
    /// What [`Driver::capacity`] says has changed.
    fn changed(&self);
    /// `guest` has posted the password of its administrator. It is answered when that is kept for good.
    fn posted(&self, _guest: GuestId, _password: String) -> Posting {
        Box::pin(std::future::ready(Posted::NotNow))
    }
}

/// Where a person sits before a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seat {
    /// At its screen, keyboard and mouse, which speak RFB (VNC).
    Screen,
    /// At its serial port.
    Serial,
}

/// What a person and a guest say to each other. It ends when either side is dropped.
pub struct Conversation {
    /// To the guest.
    pub say: mpsc::Sender<Bytes>,
    /// From the guest.
    pub heard: mpsc::Receiver<Bytes>,
}

/// What a node can hold: facts that placement turns into inventories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// Virtual processors that may be given out.
    pub vcpus: u32,
    /// Memory for guests, in MiB.
    pub memory_mib: u64,
    /// Disk for guests, in GiB.
    pub disk_gib: u64,
    /// How guests are run: `QEMU` or `fake`, as Nova's hypervisor type.
    pub hypervisor: String,
    /// Version of the hypervisor as Nova encodes it (major × 1,000,000 + minor × 1,000 + micro).
    pub hypervisor_version: u64,
    /// Further facts for people: acceleration, CPU model; and `booted`, when the host started, in seconds since 1970.
    pub facts: BTreeMap<String, String>,
    /// What guests get here, in the words of os-traits.
    pub traits: BTreeSet<String>,
    /// Parts of the node that stand for themselves.
    pub parts: Vec<Part>,
}

/// A part of a node that stands for itself: a NUMA cell, a card.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Part {
    /// Its name, unique on the node.
    pub name: String,
    /// What it has, by resource class.
    pub resources: BTreeMap<String, u64>,
    /// What it can do.
    pub traits: BTreeSet<String>,
}

/// What runs guests. All methods are `ensure`s and may be called again with the same arguments at any time; calls for
/// one guest do not overlap, calls for different guests do.
#[async_trait]
pub trait Driver: Send + Sync {
    /// What this node can hold.
    fn capacity(&self) -> Capacity;

    /// Everything of this driver that exists on the node: running guests, and what is left of others.
    async fn find(&self) -> Result<Vec<Found>, DriverError>;

    /// Everything on the node that costs something, from what is there and not from any record of it: for audits.
    async fn take_stock(&self) -> Result<Stock, DriverError>;

    /// The volumes whose data is in a pool: for audits.
    async fn volumes_in(&self, pool: &str) -> Result<Vec<VolumeId>, DriverError>;

    /// Tells `watcher` from now on about guests that end by themselves, including those found running.
    fn watch(&self, watcher: Arc<dyn Watcher>);

    /// Makes `network` as described on this node; what the description no longer has is taken away.
    async fn ensure_network(&self, network: &NetworkState) -> Result<(), DriverError>;

    /// Removes a network's devices, services and rules from this node. No guest uses it any more.
    async fn ensure_no_network(&self, network: NetworkId) -> Result<(), DriverError>;

    /// Makes disk, config drive and ports of a guest. Its networks have been ensured. Does not start it.
    async fn ensure_prepared(&self, guest: &GuestSpec, images: &dyn ImageSource) -> Result<(), DriverError>;

    /// Makes sure that the guest runs, as its run number `run`. A guest that runs already under this number is left. One that
    /// was suspended goes on from there. One that is arriving is held, and waits for its disks and its memory.
    async fn ensure_running(&self, guest: &GuestSpec, run: Run) -> Result<(), DriverError>;

    /// Makes sure that the guest does not run. `graceful`: ask its system first and wait as long as given. The memory of one that
    /// was suspended is dropped.
    async fn ensure_stopped(&self, guest: GuestId, graceful: Option<std::time::Duration>) -> Result<(), DriverError>;

    /// Holds or releases the virtual processors of a running guest.
    async fn ensure_paused(&self, guest: GuestId, paused: bool) -> Result<(), DriverError>;

    /// Removes all that exists of the guest on this node; it does not run.
    async fn ensure_absent(&self, guest: GuestId) -> Result<(), DriverError>;

    /// Keeps the memory of a running guest on the disk, and stops it. If that fails, the guest goes on.
    async fn ensure_suspended(&self, guest: GuestId) -> Result<(), DriverError>;

    /// Changes the disk of a guest that does not run, for what the guest is to be. The next start makes what is missing.
    async fn ensure_remade(
        &self,
        guest: &GuestSpec,
        disk: &DiskChange,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError>;

    /// Drops what was kept of a guest's disk before that grew.
    async fn ensure_confirmed(&self, guest: GuestId) -> Result<(), DriverError>;

    /// What the driver of another node must know of a guest's hardware to receive it.
    async fn hardware(&self, guest: GuestId) -> Result<String, DriverError>;

    /// Where a guest that is arriving is received.
    async fn reception(&self, guest: GuestId) -> Result<Reception, DriverError>;

    /// Sends a guest's disks, and its memory if it runs. When this has returned without an error, the destination has all of it, and the
    /// guest is held here.
    async fn ensure_sent(&self, guest: &GuestSpec, departure: &Departure) -> Result<(), DriverError>;

    /// How far the guest is sent that is to have `seat`. May be called beside [`Driver::ensure_sent`], which sees to the wish.
    fn steer(&self, guest: GuestId, seat: u64, wish: Wish) -> Progress;

    /// Ends whatever was begun to send a guest, and lets it stand as told if it is still there.
    async fn ensure_staying(&self, guest: GuestId, power: Power) -> Result<(), DriverError>;

    /// Lets a guest that has arrived stand as told if it is still there. Nothing is received for it any more.
    async fn ensure_taken(&self, guest: &GuestSpec, power: Power) -> Result<(), DriverError>;

    /// Has the agent inside a running guest set the password of a user.
    async fn set_password(&self, guest: GuestId, user: &str, password: &str) -> Result<(), DriverError>;

    /// From now on this key opens an encrypted volume here. It is never written to a disk, so it is told anew with each order.
    fn learn_key(&self, volume: VolumeId, key: &str) -> Result<(), DriverError>;

    /// Gives `guest`, whose description has it already, this volume: makes its data if it is fresh, and plugs it in if the guest
    /// runs. What the volume is to hold and does not is refused, never guessed. A volume in a pool is taken from whoever had it before:
    /// that guest writes nothing more, wherever it is.
    async fn ensure_attached(
        &self,
        guest: &GuestSpec,
        volume: &Volume,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError>;

    /// Takes a volume away from a guest; its data stays. `grace`: how long the guest's system may take to let go of it, which is
    /// refused if that does not; `None`: it is not asked, and has a disk that fails from then on. When this has returned without an
    /// error, the guest writes nothing more.
    async fn ensure_detached(
        &self,
        guest: GuestId,
        volume: VolumeId,
        grace: Option<std::time::Duration>,
    ) -> Result<(), DriverError>;

    /// Makes a volume as large as this; never smaller. A running guest that has it is told.
    async fn ensure_size(&self, guest: Option<GuestId>, volume: &Data, gib: u64) -> Result<(), DriverError>;

    /// Makes the data of `to` as a copy of the volume `from`, which the guest has, as that is at one moment. `to` may be larger. It may be
    /// in another place: then it may also be the same volume, which no guest has. If `to` is not fresh, it has its old data until the copy
    /// is whole.
    async fn ensure_copied(&self, guest: Option<GuestId>, from: &Data, to: &Volume) -> Result<(), DriverError>;

    /// Writes a volume, which the guest has, as one file of this format to `into`, as it is at one moment.
    async fn export_volume(
        &self,
        guest: Option<GuestId>,
        volume: &Data,
        format: ImageFormat,
        into: &std::path::Path,
    ) -> Result<(), DriverError>;

    /// The same of a volume that has no data yet, with what it starts from. Nothing else of it is made.
    async fn export_unmade(
        &self,
        volume: &Volume,
        images: &dyn ImageSource,
        format: ImageFormat,
        into: &std::path::Path,
    ) -> Result<(), DriverError>;

    /// Lends a volume of this node's disk to a guest of another node, or does so no more. When this has returned without an error, nobody
    /// who had it by an earlier loan writes anything more; nor does the present one, if that is over.
    async fn ensure_lent(&self, volume: VolumeId, loan: &Loan) -> Result<(), DriverError>;

    /// The port at which a volume can be had that is lent.
    async fn lent_at(&self, volume: VolumeId) -> Result<u16, DriverError>;

    /// Removes a volume with its data. No guest has it.
    async fn ensure_no_volume(&self, volume: &Data) -> Result<(), DriverError>;

    /// Gives `guest`, whose description has it already, this network card, and plugs it in if the guest runs. Its network has been
    /// ensured with the port.
    async fn ensure_card(&self, guest: &GuestSpec, nic: &Nic) -> Result<(), DriverError>;

    /// Takes a network card away from a guest, with all that its port has here. `grace`: how long the guest's system may take to let
    /// go of it, which is refused if that does not; `None`: it is not waited for, and nothing reaches it by this card any more.
    async fn ensure_no_card(
        &self,
        guest: GuestId,
        nic: &Nic,
        grace: Option<std::time::Duration>,
    ) -> Result<(), DriverError>;

    /// The last `bytes` of the guest's console, as text.
    async fn console(&self, guest: GuestId, bytes: usize) -> Result<String, DriverError>;

    /// Lets a person speak with a guest that runs.
    async fn converse(&self, guest: GuestId, seat: Seat) -> Result<Conversation, DriverError>;

    /// Writes the guest's disk as one qcow2 file without a backing file to `into`, consistent as of one moment.
    async fn export_disk(&self, guest: GuestId, into: &std::path::Path) -> Result<(), DriverError>;
}
