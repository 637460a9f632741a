//! Servers that exist already, with their ids, ports and disks. An import has no workflow of its own.
//!
//! | transition | operation | stage afterwards |
//! | --- | --- | --- |
//! | `stage` | none: the server is created as a shelved one | `Staged` |
//! | `reserve` | none: it gets a claim, but no node | `Staged` |
//! | activation | an unshelve that leaves it off, then a start | `Reversible` |
//! | deactivation | a stop: the server stays on its node, with its local disks | `Staged` |
//! | withdrawal | a deletion that retains every volume | |
//! | commit | none | none |
//!
//! Unlike a boot, a failed unshelve or start deletes no volume and no port, so each can be repeated. An unshelve also
//! takes its placement and attachment epochs from the store's revision, so they exceed those of an earlier server with
//! the same id. A node answers the late commands of that server's operations from its log, or refuses them as ended.
//!
//! Out of scope: waiting for the operations, and the order of servers, ports and volumes.

mod lifecycle;
mod request;
mod reserve;
mod stage;

pub use lifecycle::{ImportLifecycle, PowerStep, find_last_failure, is_released};
pub use request::{ImportedAttachment, ImportedNic, ImportedPower, ImportedServer, RootDisk};
pub use reserve::reserve;
pub use stage::{find_remnant, stage};
