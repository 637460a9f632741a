//! Servers, their attachments and their groups in the recycle bin.
//!
//! | transition | module | the server's record | its entry |
//! | --- | --- | --- | --- |
//! | deletion | `retention` | removed | retained |
//! | staging | `restore::stage` | has its ports and root volume, no node, and the task `restoring` | restoring |
//! | `server.undelete` | `restore::undelete` | is an ordinary one again | removed |
//! | its failure | `retention` | removed by a deletion that spares volumes and ports | retained |
//! | `server.erase` | `erase` | | removed |

pub(crate) mod erase;
pub(crate) mod retention;
pub(crate) mod saved;

pub use erase::begin_erase;
pub use saved::{Device, SavedAttachment, SavedNic, SavedServer, find_restore_failure};
