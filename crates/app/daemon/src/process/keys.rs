//! A process's part in key rotations: the keys in its home, in its memory, and on its node's WireGuard device.

mod keyring;
mod node;
mod service;

pub use keyring::KeyringFollower;
pub use node::node_service;
pub use service::process_service;
