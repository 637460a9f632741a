//! Nodes, as the control plane deals with them: which ones attend, what they offer, and what they tell of their guests.
//!
//! In this order; a module uses only those before it:
//!
//! - [`Guests`]: what nodes tell of guests, for the crate that keeps records of them. [`Attendance`]: which nodes attend this
//!   process.
//! - `enrol`: what a node offers, into the records of node and provider; `parts`: the same for parts of it. [`share`]: how much
//!   of it is given out, as configured.
//! - [`service()`]: the gRPC service that nodes call.
//! - [`underlay`]: how nodes reach each other and the outside. [`seats`]: which nodes have a router.
//! - [`description`]: networks and ports as a node must know them. `turns`: which coordinator tells a node. [`push`]: keeps what
//!   nodes know of them as the records say.
//! - [`Hosts`]: what an administrator sets for a host; [`aggregate`]: hosts put together, perhaps as an availability zone.
//!
//! Deliberately absent: servers. `servers` implements what is needed of them here.

pub mod aggregate;
mod attendance;
pub mod description;
mod enrol;
mod guests;
mod host;
mod parts;
pub mod push;
pub mod seats;
mod service;
pub mod share;
mod turns;
pub mod underlay;

pub use aggregate::{Aggregate, AggregateChange};
pub use attendance::{Arrival, Attendance};
pub use enrol::{DEFAULT_ZONE, retire};
pub use guests::{Guests, PasswordOutcome, UnknownGuest};
pub use host::{BY_ID, HasServers, HostError, Hosts, by_id};
pub use service::{NodesContext, service};

store::tables! {
    /// All tables of this crate.
    pub TABLES: aggregate::Aggregate
}
