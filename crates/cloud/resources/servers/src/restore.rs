//! Restores servers and their attachments from the recycle bin. [`crate::recycle`] lists the transitions.
//!
//! Data volumes and detached NICs have entries of their own (`reattach`). They join a staged server, so that its guest boots
//! with them, and are hot-plugged into any other.
//!
//! Out of scope: the choice and the order of the entries to restore, and waiting for operations.

mod reattach;
mod stage;
pub(crate) mod undelete;

pub use reattach::{AttachmentRestore, Progress};
pub use stage::{HostDemand, ServerRestore};
