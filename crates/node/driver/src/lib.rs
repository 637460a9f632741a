//! The interface between an agent and its node's [`Hypervisor`], [`Storage`] and [`Network`].
//!
//! An agent derives the desired state from its write-ahead log; a driver applies it. Every action is an idempotent
//! `ensure`: it may be rerun at any moment, after any crash, and applies only the missing changes. A driver trusts no
//! record of its own more than the actual processes, disks and devices.
//!
//! Guests and networks are described in [`node_spec`].

mod calls;
mod diagnostics;
mod extents;
mod packs;
mod quiesce;
pub mod stats;

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::mpsc;

pub use calls::{Driver, Hypervisor, Lease, MissingDisks, Network, Op, Storage};
pub use diagnostics::{Diagnostics, GuestStart, shell_command};
pub use extents::Extents;
pub use node_spec::QuiesceId;
pub use node_spec::adoption;
pub use node_spec::backup::{BackupJob, CaptureId, PackHash};
pub use node_spec::balancer::{self, BalancerHealth, BalancerId, BalancerStats};
pub use node_spec::balancer_instance::{self, BalancerInstance, BalancerPlacement};
pub use node_spec::connection;
pub use node_spec::dhcpv6::Dhcpv6Option;
pub use node_spec::forwarding;
pub use node_spec::health::IO_FALLBACKS;
pub use node_spec::known_bugs;
pub use node_spec::lease;
pub use node_spec::local_disk;
pub use node_spec::numa;
pub use node_spec::pci;
pub use node_spec::pool;
pub use node_spec::qos;
pub use node_spec::security::{self, FirmwareState, Security};
pub use node_spec::trunk;
pub use node_spec::{
    Assignment, CEPH, CONTENTS_MAX, Direction, DiskChange, Documents, ENCRYPTION, Encryption, Exporter, Failure,
    FailureCode, FloatingAddress, FoundGuest, Gateway, GroupId, GroupState, GuestId, GuestSpec, Hardware, ImageFormat,
    ImageId, ImageRef, IncomingMigration, Inventory, LocationDiff, LocationTable, LocationUpdate, MemberSet,
    MigrationControl, MigrationPorts, MigrationState, MigrationStep, NetworkId, NetworkSpec, NetworkState, Nic,
    ObservedState, OutgoingMigration, OwnDisk, PartClaim, PortId, PortLocation, PortState, PortTable, Power, Progress,
    Protocol, Reconfigure, Remote, RemoteRouter, RemoteState, RouterNodeTable, RouterState, Rule, Run, SharedVec,
    Subnet, Underlay, VersionedState, Volume, VolumeExport, VolumeId, VolumeLocation, content_path, cpu_layout,
    cpu_model, failure, hardware, network, port, router, underlay,
};
pub use packs::{Completion, Pack, PackPart, PackReader, PackStore, StoredPacks};
pub use quiesce::{Freeze, Quiesce};

/// Why a run ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopCause {
    /// The guest OS powered itself off.
    PoweredOff,
    /// Its process ended in another way; the text says how.
    Died(Failure),
}

/// Why a driver call failed. The failure's code selects the tenant's message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DriverError {
    /// It cannot succeed on this node or in this form (bad image, no space, unsupported feature); no partial state is
    /// left behind.
    #[error("{0}")]
    Refused(Failure),
    /// A transient failure; the same `ensure` may be retried. Partial state may exist.
    #[error("{0}")]
    Failed(Failure),
}

impl DriverError {
    /// A final error.
    pub fn refused(failure: impl Into<Failure>) -> DriverError {
        DriverError::Refused(failure.into())
    }

    /// A retryable error.
    pub fn failed(failure: impl Into<Failure>) -> DriverError {
        DriverError::Failed(failure.into())
    }

    /// The same failure as a retryable error.
    #[must_use]
    pub fn into_retryable(self) -> DriverError {
        DriverError::Failed(self.failure().clone())
    }

    /// Its text and its code.
    pub fn failure(&self) -> &Failure {
        let (DriverError::Refused(failure) | DriverError::Failed(failure)) = self;
        failure
    }

    /// Replaces the code, except that of a full disk, which explains any failure best.
    #[must_use]
    pub fn with_code(mut self, code: FailureCode) -> DriverError {
        let (DriverError::Refused(failure) | DriverError::Failed(failure)) = &mut self;
        if failure.code() != FailureCode::NoSpace {
            *failure = Failure::new(code, failure.to_string());
        }
        self
    }
}

/// Fetches an image into the node's cache. The agent implements it over its own authenticated connection.
#[async_trait]
pub trait ImageSource: Send + Sync {
    /// Writes the whole image with this hash to `into`, replacing any existing file. The caller verifies the hash.
    async fn fetch(&self, image: &ImageRef, into: &std::path::Path) -> Result<(), DriverError>;

    /// The storage of streamed backups.
    fn packs(&self) -> Result<&dyn PackStore, DriverError> {
        Err(DriverError::Refused("this source of images has no backups".into()))
    }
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
    fn stalled(&self, guest: GuestId, run: Run, why: Option<Failure>);
    /// The watchdog of `guest` has reset it. The run continues.
    fn reset_by_watchdog(&self, _guest: GuestId, _run: Run) {}
    /// The result of [`Hypervisor::capacity`] has changed.
    fn changed(&self);
    /// The [`FirmwareState`] of `guest` may have changed.
    fn firmware_state_changed(&self, _guest: GuestId) {}
    /// The result of [`Network::balancer_health`] has changed.
    fn balancer_health_changed(&self, _balancer: BalancerId) {}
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
