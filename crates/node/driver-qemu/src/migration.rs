//! Live and cold migration of guests between nodes.

mod address;
mod cancel;
mod ciphertext;
mod connection;
mod destination;
mod files;
pub(crate) mod incoming;
mod mirror;
pub(crate) mod outgoing;
pub(crate) mod policy;
pub(crate) mod read_back;
