//! The facts about a server that volume operations need. `servers` depends on this crate, and implements the lookup.

use bytes::Bytes;
use coordinator::Operation;
use node_spec::GuestId;
use store::{DecodeError, Key, Reader, Revision};

/// The server of an attachment.
pub struct AttachedServer {
    /// The key of its record.
    pub key: Key,
    /// The revision of its record.
    pub revision: Revision,
    /// Its record. Writing it back makes a concurrent request on the server conflict.
    pub encoded: Bytes,
    /// Whether it is on a node; a shelved server is not.
    pub has_node: bool,
    /// Whether an operation is reconfiguring or migrating it.
    pub is_changing: bool,
    /// Whether it has no task, and is active, paused, suspended or stopped.
    pub is_idle: bool,
    /// Whether it is being deleted.
    pub is_deleting: bool,
}

/// A server whose file systems can or must be frozen.
pub struct FreezableGuest {
    /// Its node.
    pub node: String,
    /// Whether its image has `os_require_quiesce`.
    pub requires_freeze: bool,
}

/// Read access to servers.
pub trait ServerLookup: Send + Sync {
    /// The server with this id, if it exists.
    fn find(&self, reader: &Reader<'_>, server: GuestId) -> Result<Option<AttachedServer>, DecodeError>;

    /// The server with this id, if it is on a node, and has a channel to a guest agent or requires one.
    fn freezable_guest(&self, reader: &Reader<'_>, server: GuestId) -> Result<Option<FreezableGuest>, DecodeError>;

    /// Whether `operation` builds the server that is its subject.
    fn is_boot(&self, operation: &Operation) -> bool;
}
