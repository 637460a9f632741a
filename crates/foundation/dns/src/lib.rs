//! The name service for programs that know nothing of Mainstay: an authoritative DNS server for the cell's zone.
//!
//! - A [`zone::Zone`] turns a directory into names and records, and answers a query as a pure function. It alone
//!   decides which process is listed under which name.
//! - `wire` turns a query into its response, and handles rejection, truncation and dropping.
//! - A [`Listener`] is a pair of sockets, UDP and TCP, with their serving loops and limits.
//!
//! For a cell `CELL`, a process `NAME` with a certificate of `ROLE`, and any process with the role `PART`:
//!
//! | name | types | says |
//! | --- | --- | --- |
//! | `CELL` | SOA, NS | the serial follows the directory's number |
//! | `_PART._tcp.CELL` | SRV | port and `NAME.ROLE.CELL` of each that takes calls; more weight for less load |
//! | `PART.CELL` | A, AAAA | their addresses |
//! | `NAME.ROLE.CELL` | A, AAAA | where that process is called; the name in its certificate |
//! | `_openstack._tcp.CELL` | SRV | port and `NAME.ROLE.openstack.CELL` of each that offers the public API |
//! | `openstack.CELL`, `NAME.ROLE.openstack.CELL` | A, AAAA | their public addresses |
//! | `NAME.node.CELL` | A, AAAA | the node of the agent `NAME` |
//! | `MACHINE.machine.CELL` | A, AAAA | where processes of that machine are called |
//!
//! Deliberately absent: recursion, transfers, updates, signatures, and failure detection. When a directory switches to
//! another liveness instance, its serial may decrease; that is harmless, because the zone is never transferred.

mod server;
mod wire;
mod zone;

pub use server::{ListenError, Listener};
pub use wire::{Transport, respond};
pub use zone::Zone;

#[cfg(test)]
mod tests;
