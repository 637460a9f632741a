//! Live and cold migration of guests between nodes.

mod address;
mod ciphertext;
mod files;
pub(crate) mod incoming;
mod mirror;
pub(crate) mod outgoing;
pub(crate) mod policy;
