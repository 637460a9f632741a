//! Key pairs: SSH public keys and X.509 certificates by user and name. A generated private key is shown once and never
//! stored.
//!
//! - `keypair`: the record and its queries. `service`: [`KeyPairs`], the operations.
//! - `generator`: limits concurrent key generation.
//! - `private_key`, `openssh`, `x509`, `pfx`: key generation and the formats that clients receive.
//!
//! Deliberately absent: servers, which copy the public key when they are created.

mod error;
mod generator;
mod keypair;
mod openssh;
mod pfx;
mod private_key;
mod service;
mod x509;

pub use error::KeyPairError;
pub use generator::KeyGenerator;
pub use keypair::{KEY_PAIRS, KeyPair, KeyType, NewKeyPair, of_user, remove_of_user, required};
pub use private_key::generate_rsa;
pub use service::{KeyPairs, insert};

store::tables! {
    /// All tables of this crate.
    pub TABLES: KeyPair
}
