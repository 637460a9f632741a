//! The interface through which an image service calls its peers.

use std::collections::BTreeMap;
use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;

use crate::hash::{BlobRef, Sha256};

/// A call to another image service failed. It may be retried there or elsewhere.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{peer}: {reason}")]
pub struct PeerError {
    /// The service.
    pub peer: String,
    /// Its response, or the error of the call.
    pub reason: String,
}

/// The state of a replica after its verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// Its checksum matches.
    Intact,
    /// It was bad, and has been replaced.
    Repaired,
    /// It is bad or missing, and no good replica was found.
    Damaged,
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

/// An empty set of peers.
pub struct NoPeers;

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
pub fn unknown(peer: &str) -> PeerError {
    PeerError { peer: peer.to_owned(), reason: "it is not available".into() }
}
