//! Object storage buckets, which hold blobs as image services do; any service can read from them.
//!
//! A bucket is identified by its address, the value of `image.bucket`. A previously configured bucket is still read as
//! long as it holds any blob.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use blobstore::peers::{Health, PeerError, PeerServices, ReplicaRequest, unknown};
use blobstore::s3::Buckets;
use blobstore::{BlobRef, Sha256};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use object_store::path::Path;
use object_store::{GetOptions, GetRange};
use store::View;

use crate::holders::Object;
use crate::replication::is_bucket;

impl Object {
    /// The object's path in its bucket.
    pub fn path(&self) -> Path {
        Path::from(format!("{}/{}", self.hash, self.name))
    }
}

/// The peer image services, plus the buckets.
pub(crate) struct WithBuckets {
    pub(crate) peers: Arc<dyn PeerServices>,
    pub(crate) buckets: Arc<dyn Buckets>,
    pub(crate) view: Arc<View>,
}

#[async_trait]
impl PeerServices for WithBuckets {
    fn reachable(&self) -> BTreeMap<String, String> {
        self.peers.reachable()
    }

    fn changes(&self) -> u64 {
        self.peers.changes()
    }

    async fn changed(&self, seen: u64) {
        self.peers.changed(seen).await;
    }

    async fn hold(&self, peer: &str, request: &ReplicaRequest) -> Result<(), PeerError> {
        self.peers.hold(peer, request).await
    }

    async fn verify(&self, peer: &str, blob: BlobRef, bytes_per_second: u64) -> Result<Health, PeerError> {
        self.peers.verify(peer, blob, bytes_per_second).await
    }

    async fn read(
        &self,
        peer: &str,
        hash: Sha256,
        range: Range<u64>,
    ) -> Result<BoxStream<'static, Result<Bytes, PeerError>>, PeerError> {
        if !is_bucket(peer) {
            return self.peers.read(peer, hash, range).await;
        }
        let object = self.view.peek_or_fetch(|reader| Object::find_complete(reader, hash, peer)).await;
        let object = object.map_err(|error| PeerError { peer: peer.to_owned(), reason: error.reason })?;
        let (object, _) = object.ok_or_else(|| unknown(peer))?;
        let peer = peer.to_owned();
        let refused = move |reason: String| PeerError { peer: peer.clone(), reason };
        let files = self.buckets.open(&object.bucket).map_err(&refused)?;
        let options = GetOptions { range: Some(GetRange::Bounded(range)), ..GetOptions::default() };
        let found = files.get_opts(&object.path(), options).await.map_err(|error| refused(error.to_string()))?;
        Ok(found.into_stream().map(move |chunk| chunk.map_err(|error| refused(error.to_string()))).boxed())
    }
}
