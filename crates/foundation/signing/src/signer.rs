//! The signing key of a process, its replacement, and the batch of commands that wait for it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use bytes::Bytes;
use parking_lot::Mutex;
use pki::Identity;
use prost::Message;
use proto::signing::v1::Signature;
use rpc::tls::Credentials;
use world::{Wall, World};

use crate::batch::{COMMANDS_MAX, MerkleTree};
use crate::ed25519::TlsKey;
use crate::recent::{RecentSignatures, SignatureId};
use crate::scheme::{Domain, KeySource, PrivateKey, SignError, public_key, sha256};

/// The latest operations whose signatures a signer recognizes as its own.
const OWN_OPERATIONS: usize = 7168;

/// Signs as one process. It generates a new key for each signing period and each certificate.
pub struct Signer {
    world: World,
    identity: Identity,
    source: Box<dyn KeySource>,
    key: Mutex<Arc<SigningKey>>,
    /// The newest signing period that this process knows.
    period: AtomicU64,
    sequence: AtomicU64,
    operations: Arc<RecentSignatures>,
    batch: Mutex<OpenBatch>,
}

/// The commands that wait for their common signature.
#[derive(Default)]
struct OpenBatch {
    digests: Vec<[u8; 32]>,
    /// Set before the lock of the open batch is released without this one.
    signed: Arc<OnceLock<SignedBatch>>,
}

struct SignedBatch {
    /// Without a path.
    signature: Signature,
    /// `None`: a single command, which is signed directly.
    tree: Option<MerkleTree>,
}

struct SigningKey {
    certificate: Bytes,
    period: u64,
    /// The encoded `CertifiedKey`.
    certified: Bytes,
    public: [u8; 32],
    private: PrivateKey,
}

impl SigningKey {
    fn generate(world: &World, source: &dyn KeySource, period: u64) -> Result<Arc<SigningKey>, SignError> {
        let (key, private) = source.generate(world.random(), period)?;
        let certified = key.encode_to_vec().into();
        let public = public_key(&key).map_err(|error| SignError(error.to_string()))?;
        Ok(Arc::new(SigningKey { certificate: key.certificate, period, certified, public, private }))
    }

    fn sign(&self, payload: &[u8]) -> Signature {
        Signature { key: self.certified.clone(), value: (self.private)(payload).into(), path: Bytes::new() }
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
        let (operations, batch) = (Arc::new(RecentSignatures::new(OWN_OPERATIONS)), Mutex::default());
        Ok(Arc::new(Signer { world: world.clone(), identity, source, key, period, sequence, operations, batch }))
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
        let (key, payload) = (self.current_key(), domain.payload(&sha256(message)));
        let signature = key.sign(&payload);
        if domain == Domain::Operation {
            self.operations.insert(SignatureId::of(&key.public, &payload, &signature.value));
        }
        signature
    }

    /// Signs the claims of a command, together with those of all tasks that get here before this one runs again.
    pub(crate) async fn sign_in_batch(&self, claims: &[u8]) -> Signature {
        let (signed, index) = self.join_batch(sha256(claims));
        yield_once().await;
        if signed.get().is_none() {
            let mut open = self.batch.lock();
            if Arc::ptr_eq(&open.signed, &signed) {
                self.close_batch(&mut open);
            }
        }
        let SignedBatch { signature, tree } = signed.get().expect("a batch is signed when it is closed");
        Signature { path: tree.as_ref().map(|tree| tree.path(index)).unwrap_or_default().into(), ..signature.clone() }
    }

    fn join_batch(&self, digest: [u8; 32]) -> (Arc<OnceLock<SignedBatch>>, usize) {
        let mut open = self.batch.lock();
        if open.digests.len() == COMMANDS_MAX {
            self.close_batch(&mut open);
        }
        open.digests.push(digest);
        (Arc::clone(&open.signed), open.digests.len() - 1)
    }

    /// Signs `open`, which is not empty, and replaces it with an empty batch.
    fn close_batch(&self, open: &mut OpenBatch) {
        let tree = (open.digests.len() > 1).then(|| MerkleTree::new(&open.digests));
        let payload = tree.as_ref().map_or_else(|| Domain::Command.payload(&open.digests[0]), MerkleTree::payload);
        let signature = self.current_key().sign(&payload);
        let _only_set_here = std::mem::take(&mut open.signed).set(SignedBatch { signature, tree });
        open.digests.clear();
    }

    /// Whether its current key has recently made `signature`, for the operation whose claims have this SHA-256.
    pub(crate) fn has_signed_operation(&self, digest: &[u8; 32], signature: &Signature) -> bool {
        let key = Arc::clone(&self.key.lock());
        let id = || SignatureId::of(&key.public, &Domain::Operation.payload(digest), &signature.value);
        signature.key == key.certified && signature.path.is_empty() && self.operations.contains(&id())
    }

    /// The signatures of the latest operations that it has signed.
    pub(crate) fn operations(&self) -> &Arc<RecentSignatures> {
        &self.operations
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

/// Lets the other ready tasks run first. Unlike a timer, that adds no latency in an idle process.
async fn yield_once() {
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
