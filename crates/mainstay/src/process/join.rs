//! How hosts come and go: those who answer members and strangers, and renewal over the wire.
//!
//! Processes that hold the authority's key answer: those of the home that made the cell, and of homes that have joined as
//! control hosts. They say so in their listing, and members ask whichever of them they know.
//!
//! The rules and the records are those of crate `members`; here are certificates, keys and sockets.

mod holdings;
mod reception;
mod renewal;
mod revocation;

pub use reception::{Reception, start};
pub use renewal::keep_fresh;
pub use revocation::refuse_removed;

/// The kind of endpoint of who holds the authority's key and answers members.
pub const AUTHORITY: &str = "authority";
