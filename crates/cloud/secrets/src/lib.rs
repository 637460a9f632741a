//! Encryption of user credentials and volume keys. Neither the store nor its backups contain the decryption key.
//!
//! All processes use the same key, which each loads locally ([`Vault::new`]) on first use.

use std::sync::{Arc, OnceLock};

use pki::UnlockKey;
use world::World;

/// The key is unavailable, or a secret cannot be decrypted with it.
#[derive(Clone, Debug, thiserror::Error)]
#[error("credentials cannot be used now: {0}")]
pub struct VaultError(pub String);

/// The encryption context of all volume keys, since copies of a volume share a key.
const VOLUME: &str = "volume key";

/// Loads the key. The error is a human-readable message.
pub type FindKey = dyn Fn() -> Result<UnlockKey, String> + Send + Sync;

/// Encrypts and decrypts. Cloning shares the key.
#[derive(Clone)]
pub struct Vault {
    find: Arc<FindKey>,
    cached: Arc<OnceLock<UnlockKey>>,
}

impl Vault {
    /// A vault with the key that `find` loads.
    pub fn new(find: impl Fn() -> Result<UnlockKey, String> + Send + Sync + 'static) -> Vault {
        Vault { find: Arc::new(find), cached: Arc::default() }
    }

    /// A vault with an ephemeral key, for tests and simulations.
    pub fn in_memory(world: &World) -> Vault {
        let key = UnlockKey::generate(world);
        Vault::new(move || Ok(key.clone()))
    }

    /// Encrypts the secret of the credential `id`.
    pub fn encrypt(&self, world: &World, id: &str, secret: &str) -> Result<String, VaultError> {
        Ok(self.key()?.encrypt(world, &name(id), secret))
    }

    /// Decrypts it.
    pub fn decrypt(&self, id: &str, encrypted: &str) -> Result<String, VaultError> {
        self.key()?.decrypt(&name(id), encrypted).map_err(|error| VaultError(format!("the credential {id}: {error}")))
    }

    /// Encrypts the key of a volume.
    pub fn encrypt_volume_key(&self, world: &World, key: &str) -> Result<String, VaultError> {
        Ok(self.key()?.encrypt(world, VOLUME, key))
    }

    /// Decrypts it.
    pub fn decrypt_volume_key(&self, encrypted: &str) -> Result<String, VaultError> {
        self.key()?.decrypt(VOLUME, encrypted).map_err(|error| VaultError(format!("the key of a volume: {error}")))
    }

    fn key(&self) -> Result<&UnlockKey, VaultError> {
        if let Some(key) = self.cached.get() {
            return Ok(key);
        }
        let key = (self.find)().map_err(VaultError)?;
        Ok(self.cached.get_or_init(|| key))
    }
}

/// The encryption context of a credential: a secret decrypts only under the same context.
fn name(id: &str) -> String {
    format!("credential {id}")
}
