//! Joining and removing hosts: the services for members and for unauthenticated peers, and certificate renewal over
//! RPC.
//!
//! The services run in processes that hold the CA key: those of the home that created the cell, and of homes that
//! joined as control hosts. They advertise this in their listing, and members call any of them.
//!
//! The rules and records are in the crate `members`; this module handles certificates, keys and sockets.

mod holdings;
pub mod host_check;
mod reconnect;
mod rejoin;
mod renewal;
mod revocation;
mod rotation;
mod server;
mod unjoined;

pub use reconnect::Reconnector;
pub use rejoin::RejoinServer;
pub use renewal::start_renewal;
pub use revocation::refuse_removed;
pub use server::{JoinServer, start};
pub use unjoined::is_removed_first_host;

/// The endpoint kind of a process that holds the CA key and serves members.
pub const AUTHORITY: &str = "authority";
