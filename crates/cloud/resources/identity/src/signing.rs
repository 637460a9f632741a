//! This process's token signing key: stored locally, and replaced after a rotation.
//!
//! The seed is stored only on the process's disk, encrypted; the public key is in the store ([`crate::keys`]). A login
//! signs only if the state that it reads shows the key as published and not retired; otherwise the process first
//! creates a new one.
//!
//! A new key is saved first, then published, then used. A crash before publication leaves an unpublished seed. That
//! seed is replaced and never published later, because the state cannot distinguish it from a key whose tokens were
//! voided. After a crash following publication the key is loaded again. If two processes wrongly share a key store,
//! each signs with the key that it published, and the next start loads the last one saved.
//!
//! Key persistence is left to [`KeyStore`].

use std::sync::Arc;

use parking_lot::Mutex;
use ring::signature::{Ed25519KeyPair, KeyPair, Signature};
use world::World;

/// A key that signs tokens.
#[derive(Clone, PartialEq, Eq)]
pub struct SigningKey {
    /// The key id, included in each token that it signs.
    pub id: [u8; 4],
    /// The seed of the Ed25519 key pair. Secret.
    pub seed: [u8; 32],
}

impl std::fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SigningKey({})", hex::encode(self.id))
    }
}

impl SigningKey {
    /// The key for `seed`, with an id derived from it.
    pub fn new(seed: [u8; 32]) -> SigningKey {
        let key = SigningKey { id: [0; 4], seed };
        let hash = ring::digest::digest(&ring::digest::SHA256, &key.public());
        SigningKey { id: hash.as_ref()[..4].try_into().expect("SHA-256 has 32 bytes"), seed }
    }

    /// The public key.
    pub fn public(&self) -> [u8; 32] {
        self.pair().public_key().as_ref().try_into().expect("a public key of Ed25519 has 32 bytes")
    }

    pub(crate) fn sign(&self, message: &[u8]) -> Signature {
        self.pair().sign(message)
    }

    fn pair(&self) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&self.seed).expect("any 32 bytes are the seed of a key pair")
    }
}

/// Persists one process's signing key across restarts.
pub trait KeyStore: Send + Sync {
    /// Loads the last saved key, if any. The error is a human-readable message.
    fn load(&self) -> Result<Option<SigningKey>, String>;

    /// Atomically replaces the saved key. It is durable on return; before that, either the old or the new key is
    /// stored.
    fn save(&self, key: &SigningKey) -> Result<(), String>;
}

/// Stores a key for the lifetime of the process.
#[derive(Default)]
pub struct MemoryKeyStore(Mutex<Option<SigningKey>>);

impl KeyStore for MemoryKeyStore {
    fn load(&self) -> Result<Option<SigningKey>, String> {
        Ok(self.0.lock().clone())
    }

    fn save(&self, key: &SigningKey) -> Result<(), String> {
        *self.0.lock() = Some(key.clone());
        Ok(())
    }
}

/// This process's signing identity and key.
pub struct Signer {
    /// The process, as role/name.
    pub(crate) owner: String,
    pub(crate) key_store: Arc<dyn KeyStore>,
    pub(crate) current: Mutex<Option<SigningKey>>,
    /// Ensures that only one of many concurrent logins creates a new key.
    pub(crate) creating: tokio::sync::Mutex<()>,
}

impl Signer {
    /// A signer for the process `owner`, a unique role/name, with the key in `key_store`.
    pub fn new(owner: String, key_store: Arc<dyn KeyStore>) -> Signer {
        Signer { owner, key_store, current: Mutex::new(None), creating: tokio::sync::Mutex::new(()) }
    }

    /// A signer without persistence, for tests and simulations.
    pub fn in_memory(world: &World) -> Signer {
        Signer::new(format!("memory/{}", hex::encode(world.random::<8>())), Arc::new(MemoryKeyStore::default()))
    }

    /// The key that was valid when last checked.
    pub(crate) fn current(&self) -> Option<SigningKey> {
        self.current.lock().clone()
    }
}
