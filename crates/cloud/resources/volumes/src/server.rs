//! The facts about a server that volume operations need. `servers` depends on this crate, and implements the lookup.

use async_trait::async_trait;
use auth::Caller;
use bytes::Bytes;
use coordinator::{Operation, Outcome, StepCx, StepError, StepTime};
use node_spec::GuestId;
use placement::ClaimError;
use store::{DecodeError, Key, Reader, Revision, Txn};
use telemetry::Cx;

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
    /// Whether its resize or cold migration awaits a confirm or a revert.
    pub is_resized: bool,
    /// Whether it is stopped or suspended.
    pub is_off: bool,
    /// Whether it is stopped, and starts only on request.
    pub stays_stopped: bool,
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

/// Read access to servers, and entries in their action lists.
#[async_trait]
pub trait ServerLookup: Send + Sync {
    /// The server with this id, if it exists.
    fn find(&self, reader: &Reader<'_>, server: GuestId) -> Result<Option<AttachedServer>, DecodeError>;

    /// The server with this id, if it is on a node, and has a channel to a guest agent or requires one.
    fn freezable_guest(&self, reader: &Reader<'_>, server: GuestId) -> Result<Option<FreezableGuest>, DecodeError>;

    /// A transaction that makes the claim of a server cover its root disk, or not. It does nothing if the server is gone.
    fn claim_root_disk(&self, reader: &Reader<'_>, server: GuestId, is_local: bool) -> Result<Txn, ClaimError>;

    /// A transaction that records whether the root disk of a server is in a pool.
    fn locate_root_disk(&self, reader: &Reader<'_>, server: GuestId, is_in_pool: bool) -> Result<Txn, DecodeError>;

    /// Whether `operation` builds the server that is its subject.
    fn is_boot(&self, operation: &Operation) -> bool;

    /// A transaction that adds the request of `cx` to the actions of a server, if that exists.
    fn begin_action(
        &self,
        reader: &Reader<'_>,
        cx: &Cx,
        caller: &Caller,
        server: GuestId,
        name: &str,
    ) -> Result<Txn, DecodeError>;

    /// A transaction that finishes the server's action for this operation, if it has one.
    async fn finish_action(
        &self,
        cx: &StepCx,
        server: GuestId,
        outcome: &Outcome,
        times: &[StepTime],
    ) -> Result<Txn, StepError>;
}
