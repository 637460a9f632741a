//! The steps of key rotations that use the store. The operator's command calls them in order, and can repeat each.
//!
//! - `keyring`: activates a secrets key, re-encrypts stored secrets with it, and drops old keys.
//! - `wireguard`: has a node replace its key, and waits until the store has the public key.
//! - `list`: the keys that the store describes.
//! - [`service()`]: the RPC service.
//!
//! Out of scope: keys in homes (the binary), token keys (`identity`) and the certificate authorities (`members`).

mod error;
mod keyring;
mod list;
mod service;
#[cfg(test)]
mod tests;
mod wireguard;

pub use error::RotationError;
pub use service::{Context, service};
