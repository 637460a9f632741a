//! Reads a blob from another service that holds it, and fails over to the next on an error or timeout.
//!
//! Blobs are content-addressed, so all holders have the same bytes: the next one continues at the same offset.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use world::World;

use crate::blobs::BlobError;
use crate::hash::Sha256;
use crate::peers::{PeerError, PeerServices};

/// A holder that sends nothing for this long is abandoned.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
/// How often each holder is tried: one that is restarting may be back by the next round.
const ROUNDS: usize = 2;

struct Relay {
    world: World,
    peers: Arc<dyn PeerServices>,
    hash: Sha256,
    /// The remaining range.
    range: Range<u64>,
    sources: VecDeque<String>,
    stream: Option<BoxStream<'static, Result<Bytes, PeerError>>>,
    errors: Vec<String>,
}

/// Streams `range`, which lies inside the blob, from `sources` in order.
pub fn relay(
    world: &World,
    peers: &Arc<dyn PeerServices>,
    hash: Sha256,
    range: Range<u64>,
    sources: &[String],
) -> BoxStream<'static, Result<Bytes, BlobError>> {
    let (world, peers) = (world.clone(), Arc::clone(peers));
    let sources = (0..ROUNDS).flat_map(|_| sources.iter().cloned()).collect();
    let relay = Relay { world, peers, hash, range, sources, stream: None, errors: Vec::new() };
    futures_util::stream::try_unfold(relay, |mut relay| async move {
        let chunk = relay.next().await?;
        Ok(chunk.map(|chunk| (chunk, relay)))
    })
    .boxed()
}

impl Relay {
    async fn next(&mut self) -> Result<Option<Bytes>, BlobError> {
        while !self.range.is_empty() {
            let Some(stream) = &mut self.stream else {
                self.open().await?;
                continue;
            };
            let left = self.range.end - self.range.start;
            match self.world.timeout(IDLE_TIMEOUT, stream.next()).await {
                Ok(Some(Ok(chunk))) if chunk.len() as u64 <= left => {
                    self.range.start += chunk.len() as u64;
                    return Ok(Some(chunk));
                }
                Ok(Some(Ok(_))) => self.fail_over("it sent more than was requested"),
                Ok(Some(Err(refusal))) => self.fail_over(&refusal.to_string()),
                Ok(None) => self.fail_over("it sent too little"),
                Err(_) => self.fail_over("it timed out"),
            }
        }
        Ok(None)
    }

    fn fail_over(&mut self, reason: &str) {
        tracing::info!(
            blob = %self.hash, at = self.range.start, reason,
            "an image service failed to send a blob; trying the next one"
        );
        self.errors.push(reason.to_owned());
        self.stream = None;
    }

    async fn open(&mut self) -> Result<(), BlobError> {
        let Some(peer) = self.sources.pop_front() else {
            let reason = std::mem::take(&mut self.errors).join("; ");
            return Err(BlobError::Unreachable { hash: self.hash, reason });
        };
        match self.world.timeout(IDLE_TIMEOUT, self.peers.read(&peer, self.hash, self.range.clone())).await {
            Ok(Ok(stream)) => self.stream = Some(stream),
            Ok(Err(refusal)) => self.fail_over(&refusal.to_string()),
            Err(_) => self.fail_over(&format!("{peer} does not answer")),
        }
        Ok(())
    }
}
