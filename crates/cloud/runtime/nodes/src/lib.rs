//! The control plane's view of nodes: which are connected, their capacity, and their guest reports.
//!
//! Modules, in dependency order; each uses only earlier ones:
//!
//! - [`confirmation`]: the network state that nodes have applied.
//! - [`Guests`]: guest reports from nodes, for the crate that stores server records. [`NodeSessions`]: the nodes
//!   connected to this process.
//! - `enrol`: stores a node's capacity in its node and provider records; `parts`: the same for its child providers.
//!   [`share`]: applies the configured allocation ratios.
//! - [`service()`]: the gRPC service that nodes call.
//! - [`underlay`]: connectivity between nodes and to external networks. [`router_nodes`]: the nodes that run each
//!   router.
//! - [`description`]: network and port descriptions for a node. `push_schedule`: which coordinator pushes to a node.
//!   [`push`]: keeps the nodes' network state in sync with the records.
//! - [`Hosts`]: administrative settings of a host; [`aggregate`]: host aggregates and availability zones.
//!
//! Out of scope: servers. The `servers` crate implements the hooks needed here.

pub mod aggregate;
pub mod confirmation;
pub mod description;
mod enrol;
mod guests;
mod host;
mod parts;
pub mod push;
mod push_schedule;
pub mod router_nodes;
mod service;
mod sessions;
pub mod share;
pub mod underlay;
pub mod uplinks;

pub use aggregate::{Aggregate, AggregateChange};
pub use enrol::{DEFAULT_ZONE, retire};
pub use guests::{Guests, PasswordOutcome, UnknownGuest};
pub use host::{BY_ID, HasServers, HostError, Hosts, by_id};
pub use parts::{PART_CLASSES_MAX, PARTS_MAX};
pub use service::{NodesContext, service};
pub use sessions::{NodeSessions, RESTART_GRACE, SessionId};

/// The prefixes of this crate's keys that hold only a mark or an id. Bundles and recordings show them unredacted.
pub const CLAIMS: &[&str] = &["srv/aggregate-name/"];

store::tables! {
    /// All tables of this crate.
    pub TABLES: aggregate::Aggregate
}
