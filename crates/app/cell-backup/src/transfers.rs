//! Reads and writes of chunks that run as tasks, so that encryption and the network overlap with the caller's work.

use std::collections::VecDeque;

use anyhow::Context;
use bytes::Bytes;
use futures_util::future::{Either, select};
use tokio::sync::oneshot;
use world::World;

use crate::manifest::Chunk;
use crate::repository::Repository;

/// The data in transit. Each chunk is in memory twice, as plaintext and as ciphertext.
const BYTES_MAX: u64 = 32 << 20;
/// Small chunks wait only for the round trip, so more of them run at once.
const COUNT_MAX: usize = 32;

struct Transfer<T> {
    size_bytes: u64,
    result: oneshot::Receiver<anyhow::Result<T>>,
}

/// The transfers in progress, the oldest first. Dropping it cancels them.
pub(crate) struct Transfers<T> {
    world: World,
    running: VecDeque<Transfer<T>>,
}

impl<T: Send + 'static> Transfers<T> {
    pub(crate) fn new(world: &World) -> Transfers<T> {
        Transfers { world: world.clone(), running: VecDeque::new() }
    }

    pub(crate) fn is_full(&self) -> bool {
        let size_bytes: u64 = self.running.iter().map(|transfer| transfer.size_bytes).sum();
        size_bytes >= BYTES_MAX || self.running.len() >= COUNT_MAX
    }

    pub(crate) fn start(&mut self, size_bytes: u64, work: impl Future<Output = anyhow::Result<T>> + Send + 'static) {
        let (mut sender, result) = oneshot::channel();
        self.world.spawn("chunk transfer", async move {
            // A write must not outlive its run's lock.
            let outcome = match select(Box::pin(sender.closed()), Box::pin(work)).await {
                Either::Left(_) => return,
                Either::Right((outcome, _)) => outcome,
            };
            let _cancelled_meanwhile = sender.send(outcome);
        });
        self.running.push_back(Transfer { size_bytes, result });
    }

    /// Waits for the oldest; `None` if none runs.
    pub(crate) async fn finish_oldest(&mut self) -> Option<anyhow::Result<T>> {
        let result = self.running.pop_front()?.result.await;
        Some(result.context("a transfer has ended without a result").and_then(|outcome| outcome))
    }
}

/// Reads chunks in their order, and ahead of its caller.
pub(crate) struct ChunkReader<'a> {
    repository: &'a Repository,
    waiting: VecDeque<&'a Chunk>,
    transfers: Transfers<Bytes>,
}

impl<'a> ChunkReader<'a> {
    pub(crate) fn new(repository: &'a Repository, chunks: impl IntoIterator<Item = &'a Chunk>) -> ChunkReader<'a> {
        ChunkReader { repository, waiting: chunks.into_iter().collect(), transfers: Transfers::new(repository.world()) }
    }

    /// The next chunk's content, with the errors of [`Repository::read_chunk`].
    pub(crate) async fn read_next(&mut self) -> anyhow::Result<Bytes> {
        while !self.transfers.is_full()
            && let Some(chunk) = self.waiting.pop_front().cloned()
        {
            let repository = self.repository.clone();
            self.transfers.start(chunk.size_bytes, async move { repository.read_chunk(&chunk).await });
        }
        self.transfers.finish_oldest().await.context("all chunks were read")?
    }
}
