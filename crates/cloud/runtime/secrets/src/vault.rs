//! Encrypts with the key that the store names, and decrypts with the key that a secret names.
//!
//! Encryption makes the active key a precondition of the transaction, so no secret under an earlier key is committed after a
//! rotation, however long its process was paused.

use std::sync::Arc;

use parking_lot::Mutex;
use pki::UnlockKey;
use store::{Reader, Txn};
use world::{World, inputs};

use crate::envelope::Envelope;
use crate::keyring::Keyring;
use crate::record::SecretsKeys;

/// The key is unavailable, or a secret cannot be decrypted with it.
#[derive(Clone, Debug, thiserror::Error)]
#[error("credentials cannot be used now: {0}")]
pub struct VaultError(pub String);

/// The owner of a secret. A secret decrypts only for the same subject.
#[derive(Clone, Copy, Debug)]
pub enum Subject<'a> {
    /// The credential with this id.
    Credential(&'a str),
    /// Any volume, since copies of a volume share a key.
    VolumeKey,
    /// The TPM state and UEFI variables of the server with this id.
    FirmwareState(&'a str),
    /// The settings files of the host with this name.
    HostSettings(&'a str),
    /// The code of `mainstay login` for this PKCE challenge. It is never stored.
    LoginCode(&'a str),
    /// The OpenID Connect client of the identity provider with this id.
    ClientSecret(&'a str),
    /// The LDAP bind account of the domain with this id.
    BindPassword(&'a str),
    /// The private key in the load balancer's TLS file with this id.
    BalancerKey(&'a str),
    /// The payload of the key manager's secret with this id.
    TenantSecret(&'a str),
    /// The chunk with this id of the documents in a takeover's journal.
    TakeoverChunk(&'a str),
}

impl Subject<'_> {
    fn context(self) -> String {
        match self {
            Subject::Credential(id) => format!("credential {id}"),
            Subject::HostSettings(name) => format!("settings of host {name}"),
            Subject::ClientSecret(id) => format!("client secret of identity provider {id}"),
            Subject::LoginCode(challenge) => format!("login code for {challenge}"),
            Subject::BindPassword(id) => format!("LDAP bind password of domain {id}"),
            Subject::TenantSecret(id) => format!("payload of secret {id}"),
            Subject::BalancerKey(id) => format!("private key of load balancer certificate {id}"),
            Subject::TakeoverChunk(id) => format!("takeover documents {id}"),
            Subject::VolumeKey => "volume key".to_owned(),
            Subject::FirmwareState(id) => format!("firmware state key of server {id}"),
        }
    }
}

/// Loads the keyring. The error is a human-readable message.
type LoadKeyring = dyn Fn() -> Result<Keyring, String> + Send + Sync;

/// Encrypts and decrypts. Cloning shares the keys.
#[derive(Clone)]
pub struct Vault {
    load: Arc<LoadKeyring>,
    cached: Arc<Mutex<Keyring>>,
}

impl Vault {
    /// A vault that calls `load` whenever it needs a key that it lacks.
    pub fn with_keyring(load: impl Fn() -> Result<Keyring, String> + Send + Sync + 'static) -> Vault {
        Vault { load: Arc::new(load), cached: Arc::default() }
    }

    /// A vault with only the initial key, which `find` loads.
    pub fn new(find: impl Fn() -> Result<UnlockKey, String> + Send + Sync + 'static) -> Vault {
        Vault::with_keyring(move || find().map(Keyring::initial))
    }

    /// A vault with an ephemeral key, for tests and simulations.
    pub fn in_memory(world: &World) -> Vault {
        let key = UnlockKey::generate(world);
        Vault::new(move || Ok(key.clone()))
    }

    /// Encrypts a secret that `txn` will store.
    pub fn encrypt(
        &self,
        world: &World,
        (reader, txn): (&Reader<'_>, &mut Txn),
        subject: Subject<'_>,
        secret: &str,
    ) -> Result<String, VaultError> {
        let keys = SecretsKeys::depend_on(reader, txn).map_err(|error| VaultError(error.to_string()))?;
        let stored = inputs::read_secret("encryption", || {
            let key = self.key(&keys.active.id).map_err(|error| error.0)?;
            let ciphertext = key.encrypt(world, &subject.context(), secret);
            Ok(Envelope { key_id: &keys.active.id, ..Envelope::parse(&ciphertext) }.to_stored())
        });
        stored.map_err(VaultError)
    }

    /// Encrypts a stored secret again, with the active key. The result [is the same secret](crate::is_same_secret).
    pub fn reencrypt(
        &self,
        world: &World,
        commit: (&Reader<'_>, &mut Txn),
        subject: Subject<'_>,
        stored: &str,
    ) -> Result<String, VaultError> {
        let fresh = self.encrypt(world, commit, subject, &self.decrypt_for(subject, stored)?)?;
        Ok(Envelope { secret_id: Envelope::parse(stored).secret_id, ..Envelope::parse(&fresh) }.to_stored())
    }

    /// Decrypts the secret of the credential `id`.
    pub fn decrypt(&self, id: &str, stored: &str) -> Result<String, VaultError> {
        self.decrypt_for(Subject::Credential(id), stored)
    }

    /// Decrypts the key of a volume.
    pub fn decrypt_volume_key(&self, stored: &str) -> Result<String, VaultError> {
        self.decrypt_in_step(Subject::VolumeKey, stored)
    }

    /// Decrypts the secret of `subject` in a workflow step. A replay gets a placeholder.
    pub fn decrypt_in_step(&self, subject: Subject<'_>, stored: &str) -> Result<String, VaultError> {
        let decrypt = || self.decrypt_for(subject, stored).map_err(|error| error.0);
        inputs::read_secret("decryption", decrypt).map_err(VaultError)
    }

    /// Fails unless this process can use the key `id`.
    pub fn require_key(&self, id: &str) -> Result<(), VaultError> {
        self.key(id).map(drop)
    }

    /// Decrypts the secret of `subject`. Not for workflow steps: a replay lacks the result.
    pub fn decrypt_for(&self, subject: Subject<'_>, stored: &str) -> Result<String, VaultError> {
        let (Envelope { key_id, ciphertext, .. }, context) = (Envelope::parse(stored), subject.context());
        self.key(key_id)?.decrypt(&context, ciphertext).map_err(|_| {
            VaultError(format!("the secrets key {key_id} does not decrypt the {context}, which may be damaged"))
        })
    }

    fn key(&self, id: &str) -> Result<UnlockKey, VaultError> {
        let mut cached = self.cached.lock();
        if cached.get(id).is_none() {
            *cached = (self.load)().map_err(VaultError)?;
        }
        let missing = || VaultError(format!("this control host lacks the secrets key {id}; see `mainstay status`"));
        cached.get(id).cloned().ok_or_else(missing)
    }
}
