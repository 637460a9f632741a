//! The interface through which an image service calls its peers.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use config::{Settings, keys};
use futures_util::stream::BoxStream;

use crate::buckets::Buckets;
use crate::image::Sha256;
use crate::layout::BlobRef;
use crate::verify::Health;
use crate::web::Web;

/// A call to another image service failed. It may be retried there or elsewhere.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{who}: {reason}")]
pub struct PeerError {
    /// The service.
    pub who: String,
    /// Its response, or the error of the call.
    pub reason: String,
}

/// A request to hold a blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaRequest {
    /// The blob.
    pub hash: Sha256,
    /// Its size.
    pub size_bytes: u64,
    /// The services that have it, even if that is not recorded yet.
    pub from: Vec<String>,
}

/// The peer services. Each is named by role and name, as in its certificate.
#[async_trait]
pub trait PeerServices: Send + Sync {
    /// The peers that currently accept calls, with their machines. Excludes the caller.
    fn reachable(&self) -> BTreeMap<String, String>;

    /// The number of changes to that set so far.
    fn changes(&self) -> u64;

    /// Waits until there have been more than `seen`.
    async fn changed(&self, seen: u64);

    /// Returns when `peer` holds a blob, complete and durable. Idempotent. The caller sets the timeout.
    async fn hold(&self, peer: &str, request: &ReplicaRequest) -> Result<(), PeerError>;

    /// Verifies the local replica of a blob on `peer`, and repairs it if possible. 0 bytes per second: no limit.
    async fn verify(&self, peer: &str, blob: BlobRef, bytes_per_second: u64) -> Result<Health, PeerError>;

    /// Reads from the local replica of a blob on `peer`.
    async fn read(
        &self,
        peer: &str,
        hash: Sha256,
        range: Range<u64>,
    ) -> Result<BoxStream<'static, Result<Bytes, PeerError>>, PeerError>;
}

/// The identity and dependencies of an image service.
#[derive(Clone)]
pub struct ServiceContext {
    /// Role and name of its process.
    pub name: String,
    /// Its machine.
    pub machine: String,
    /// Its peers.
    pub peers: Arc<dyn PeerServices>,
    /// Settings for the number of replicas, and how soon a lost one is replaced.
    pub settings: Arc<Settings>,
    /// The client for web imports; `None` disables them.
    pub web: Option<Arc<dyn Web>>,
    /// The client for buckets; `None` disables them.
    pub buckets: Option<Arc<dyn Buckets>>,
}

impl ServiceContext {
    /// The only image service of its cell.
    pub fn standalone() -> ServiceContext {
        ServiceContext {
            name: "control/only".into(),
            machine: String::new(),
            peers: Arc::new(NoPeers),
            settings: Settings::defaults(),
            web: None,
            buckets: None,
        }
    }

    /// The bucket that should have every blob.
    pub(crate) fn bucket(&self) -> Option<String> {
        self.buckets.as_ref().and_then(|_| self.settings.get(&keys::IMAGE_BUCKET)).map(|bucket| bucket.to_string())
    }
}

/// An empty set of peers.
struct NoPeers;

#[async_trait]
impl PeerServices for NoPeers {
    fn reachable(&self) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    fn changes(&self) -> u64 {
        0
    }

    async fn changed(&self, _: u64) {
        std::future::pending().await
    }

    async fn hold(&self, peer: &str, _: &ReplicaRequest) -> Result<(), PeerError> {
        Err(unknown(peer))
    }

    async fn verify(&self, peer: &str, _: BlobRef, _: u64) -> Result<Health, PeerError> {
        Err(unknown(peer))
    }

    async fn read(
        &self,
        peer: &str,
        _: Sha256,
        _: Range<u64>,
    ) -> Result<BoxStream<'static, Result<Bytes, PeerError>>, PeerError> {
        Err(unknown(peer))
    }
}

/// No process of that name accepts calls.
pub(crate) fn unknown(peer: &str) -> PeerError {
    PeerError { who: peer.to_owned(), reason: "it is not available".into() }
}
