//! Servers, their attachments and their groups in the recycle bin.
//!
//! | transition | module | the server's record | its entry |
//! | --- | --- | --- | --- |
//! | deletion | `retention` | removed | retained |
//! | staging | `stage` | has its ports and root volume, no node, and the task `restoring` | restoring |
//! | `server.undelete` | `undelete` | is an ordinary one again | removed |
//! | its failure | `retention` | removed by a deletion that spares volumes and ports | retained |
//! | `server.erase` | `erase` | | removed |
//!
//! Data volumes and detached NICs have entries of their own (`reattach`). They join a staged server, so that its guest boots
//! with them, and are hot-plugged into any other.
//!
//! Out of scope: the choice and the order of the entries to restore, and waiting for operations.

pub(crate) mod erase;
mod reattach;
pub(crate) mod retention;
pub(crate) mod saved;
mod stage;
pub(crate) mod undelete;

pub use erase::begin_erase;
pub use reattach::{AttachmentRestore, Progress};
pub use saved::{Device, SavedAttachment, SavedNic, SavedServer, find_restore_failure};
pub use stage::ServerRestore;
