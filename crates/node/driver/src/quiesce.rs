//! Stopping a guest's writes while its disks are copied.

use std::time::Duration;

use node_spec::QuiesceId;

/// A request to quiesce a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quiesce {
    /// Its id. A driver begins each id at most once, also across restarts.
    pub id: QuiesceId,
    /// Whether the guest's file systems are frozen.
    pub freeze: Freeze,
    /// Whether its vCPUs are paused too. Only that stops writes to raw devices.
    pub pauses: bool,
    /// Whether it ends as soon as the hypervisor has started a point-in-time copy of a disk.
    pub ends_with_copy: bool,
}

impl Quiesce {
    /// A driver ends a quiesce by itself after this time.
    pub const DURATION_MAX: Duration = Duration::from_secs(30);
}

/// The use of a guest agent in a quiesce.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freeze {
    /// The guest has no channel to one.
    Never,
    /// The file systems are frozen if it answers.
    IfPossible,
    /// A running guest's file systems must be frozen.
    Required,
}
