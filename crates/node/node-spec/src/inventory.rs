//! The resources actually present on a node.

use crate::ids::{GuestId, NetworkId, PortId, VolumeId};

/// The number of one run of a guest, incremented in the agent's log at each start. Reports carry it, so that a report
/// on an earlier run is not mistaken for one on the current run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Run(pub u64);

/// The observed state of a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObservedState {
    /// Its vCPUs are running.
    Running(Run),
    /// Its vCPUs are paused.
    Paused(Run),
    /// Parts of it exist (disk, taps), but it does not run.
    Stopped,
}

/// A guest with at least one resource on the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundGuest {
    /// The guest.
    pub guest: GuestId,
    /// Its state.
    pub observed: ObservedState,
}

/// The resources found on a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    /// Guests with any resource on the node.
    pub guests: Vec<FoundGuest>,
    /// Guests that have a disk.
    pub disks: Vec<GuestId>,
    /// Guests whose next start resumes from saved memory.
    pub suspended: Vec<GuestId>,
    /// Ports that have a tap; `None`: this driver does not use taps.
    pub taps: Option<Vec<PortId>>,
    /// Networks that are set up.
    pub networks: Vec<NetworkId>,
    /// Volumes whose data is on the node.
    pub volumes: Vec<VolumeId>,
    /// Destroyed guests whose local disks are retained. They count neither as guests nor as disks.
    pub retained: Vec<GuestId>,
}
