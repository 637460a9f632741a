//! The signing key of a process, and its replacement.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use pki::Identity;
use prost::Message;
use proto::signing::v1::Signature;
use rpc::tls::Credentials;
use world::{Wall, World};

use crate::ed25519::TlsKey;
use crate::scheme::{Domain, KeySource, PrivateKey, SignError};

/// Signs as one process. It generates a new key for each signing period and each certificate.
pub struct Signer {
    world: World,
    identity: Identity,
    source: Box<dyn KeySource>,
    key: Mutex<Arc<SigningKey>>,
    /// The newest signing period that this process knows.
    period: AtomicU64,
    sequence: AtomicU64,
}

struct SigningKey {
    certificate: Bytes,
    period: u64,
    /// The encoded `CertifiedKey`.
    certified: Bytes,
    private: PrivateKey,
}

impl SigningKey {
    fn generate(world: &World, source: &dyn KeySource, period: u64) -> Result<Arc<SigningKey>, SignError> {
        let (key, private) = source.generate(world.random(), period)?;
        let certified = key.encode_to_vec().into();
        Ok(Arc::new(SigningKey { certificate: key.certificate, period, certified, private }))
    }
}

impl Signer {
    /// A signer whose keys are certified with the current certificate in `credentials`.
    pub fn new(world: &World, credentials: &Credentials) -> Result<Arc<Signer>, SignError> {
        let certificate = credentials.signing().map(|key| key.certificate).unwrap_or_default();
        let identity = Identity::from_certificate(&certificate).map_err(|error| SignError(error.to_string()))?;
        Signer::with_source(world, identity, Box::new(TlsKey(credentials.clone())))
    }

    pub(crate) fn with_source(
        world: &World,
        identity: Identity,
        source: Box<dyn KeySource>,
    ) -> Result<Arc<Signer>, SignError> {
        let key = Mutex::new(SigningKey::generate(world, &*source, 0)?);
        let (period, sequence) = (AtomicU64::new(0), AtomicU64::new(0));
        Ok(Arc::new(Signer { world: world.clone(), identity, source, key, period, sequence }))
    }

    /// The process that it signs for.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Makes further signatures use a key for `period`, unless a later period is known.
    pub fn enter_period(&self, period: u64) {
        self.period.fetch_max(period, Ordering::SeqCst);
    }

    /// Signs `message` for the purpose `domain`.
    pub fn sign(&self, domain: Domain, message: &[u8]) -> Signature {
        let key = self.current_key();
        Signature { key: key.certified.clone(), value: (key.private)(&domain.payload(message)).into() }
    }

    /// A number greater than all that it has returned before.
    pub(crate) fn next_sequence(&self) -> u64 {
        self.sequence.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(crate) fn now(&self) -> Wall {
        self.world.wall()
    }

    fn current_key(&self) -> Arc<SigningKey> {
        let mut key = self.key.lock();
        let period = self.period.load(Ordering::SeqCst);
        if key.period < period || !self.source.is_current(&key.certificate) {
            match SigningKey::generate(&self.world, &*self.source, period) {
                Ok(new) => *key = new,
                Err(error) => tracing::error!(%error, "the previous signing key stays in use"),
            }
        }
        Arc::clone(&key)
    }
}
