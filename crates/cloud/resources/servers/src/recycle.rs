//! Servers, their attachments, their groups and their key pairs in the recycle bin.
//!
//! | transition | module | the server's record | its entry |
//! | --- | --- | --- | --- |
//! | deletion | `retention` | removed | retained |
//! | staging | `restore::stage` | has its ports and root volume, no node, and the task `restoring` | restoring |
//! | `server.undelete` | `restore::undelete` | is an ordinary one again | removed |
//! | its failure | `retention` | removed by a deletion that spares volumes and ports | retained |
//! | `server.erase` | `erase` | | removed |

pub(crate) mod erase;
mod key_pair;
pub mod replaced;
pub(crate) mod retention;
pub(crate) mod saved;

pub use erase::begin_erase;
pub use key_pair::{is_key_pair_in_use, retain_key_pair};
pub use saved::{Device, SavedAttachment, SavedNic, SavedServer, find_restore_failure};
