//! The store on etcd: for cells of more than one machine.
//!
//! Any number of processes can open the same cell, and each may die at any moment. A transaction of the port becomes a part of
//! an etcd transaction, which compares the assumptions and does everything or nothing. Bounded adds become sums, whose old
//! values are compared.
//!
//! - `keys`, `revision`: how keys, values and revisions of the port look in etcd.
//! - `merge`: the committer's pure logic: which waiting transactions can share an etcd transaction, and how to
//!   interpret its response.
//! - `commit`: the I/O around it. `read`, `snapshot`, `watch`: the rest of the port. `compaction`: when history is removed.
//!   `gap`: the checks of a watch. `pacing`, `head_waiters`: fewer requests under load.
//!   `forwarding`: when another process commits for this one.
//!   `layout`, `walk`: the ranges that large reads request. `events`: counts of the shortcuts.
//! - `cluster`, `member`, `connection`, `endpoint`: calls with failover between members. `health`: when to fail over.
//!   `wire`: etcd's messages. `history`: refuses an etcd that was set back.
//! - [`users`]: permissions. `generation`: the generation of the cell. `inspect`, `probe`: the state of members.
//! - [`admin`]: membership and maintenance. `lock`: one such change at a time. `discovery`: finds the current voters.
//! - `transport`, [`model`]: the simulator's replacements for connections and for etcd.
//!
//! Not used: etcd's leases, locks and progress notifications. The port needs none of them.

pub mod admin;
mod cluster;
mod commit;
mod compaction;
mod connection;
mod discovery;
mod endpoint;
mod events;
mod forwarding;
mod gap;
mod generation;
mod head_waiters;
mod health;
mod history;
mod inspect;
mod keys;
mod layout;
mod links;
mod lock;
mod member;
mod merge;
pub mod model;
mod open;
mod pacing;
mod probe;
mod read;
mod revision;
mod settings;
mod snapshot;
mod space;
mod tls;
mod transport;
pub mod users;
mod walk;
mod watch;
mod wire;

#[cfg(test)]
mod tests;

pub use discovery::Membership;
pub use events::{EngineEvent, EventCounts};
pub use generation::{GenerationError, generation, raise};
pub use history::HistoryBreak;
pub use inspect::{MemberState, member_state, member_urls};
pub use lock::Lock;
pub use open::{EtcdStore, open, open_with};
pub use probe::MemberReport;
pub use settings::{OpenError, Settings, User};
pub use space::{CompactionError, EtcdSpace, MemberSpace};
pub use tls::Tls;
pub use transport::{Dialer, Transport};
