//! The request for a synchronization, and its result.

use identity::directory::Counts;

/// How far a pass believes the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncMode {
    /// It ignores the loss of many entries at once, and the content of a server that may lag.
    Guarded,
    /// An operator has confirmed the directory's content.
    Forced,
}

/// The result of a pass.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SyncReport {
    /// The URL of the server that was read.
    pub server: String,
    /// The directory's users.
    pub users: usize,
    /// Its groups.
    pub groups: usize,
    /// Its memberships, including those through nested groups.
    pub memberships: usize,
    /// The changes.
    pub counts: Counts,
    /// The first unusable entries, with the reasons.
    pub skipped: Vec<String>,
    /// The conditions that `mainstay status` reports, each with its fix.
    pub problems: Vec<String>,
}
