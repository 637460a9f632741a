//! Encryption of user credentials and volume keys. Neither the store nor its backups contain a decryption key.
//!
//! - [`Keyring`]: the keys, which each process loads from its home.
//! - [`SecretsKeys`]: the record that names the key that encrypts. Without it, that is the [initial key](INITIAL_KEY).
//! - [`Vault`]: encrypts and decrypts. Each encrypted secret names its key ([`key_id`]).
//!
//! Out of scope: the distribution of keys, and the order of a rotation's steps (`operator::key_rotation`).

mod envelope;
mod keyring;
mod record;
mod vault;

pub use envelope::{is_same_secret, key_id};
pub use keyring::{INITIAL_KEY, Keyring, KeyringError};
pub use record::{SecretsKey, SecretsKeys};
pub use vault::{Subject, Vault, VaultError};

store::tables! {
    /// All tables of this crate.
    pub TABLES: SecretsKeys
}
