//! Writes the chunks that a repository lacks, a few at a time.

use std::collections::BTreeMap;

use anyhow::ensure;
use bytes::Bytes;
use futures_util::future::try_join_all;

use crate::lock::Lock;
use crate::manifest::{Chunk, Manifest, checksum};
use crate::repository::{Repository, chunk_path};

/// The size of a blob's chunks.
pub(crate) const CHUNK_BYTES: usize = 8 << 20;
/// Chunks that are in memory and in transit at once.
pub(crate) const CONCURRENCY: usize = 4;

pub(crate) struct Uploader<'a> {
    repository: &'a Repository,
    pub(crate) lock: Lock<'a>,
    /// The sizes of the stored and the pending chunks.
    sizes: BTreeMap<String, u64>,
    pending: Vec<(String, Bytes)>,
    pub(crate) copied_bytes: u64,
}

impl<'a> Uploader<'a> {
    pub(crate) fn new(repository: &'a Repository, lock: Lock<'a>) -> Uploader<'a> {
        Uploader { repository, lock, sizes: BTreeMap::new(), pending: Vec::new(), copied_bytes: 0 }
    }

    /// Writes the pending chunks, and lists those that are stored and safe from pruning.
    pub(crate) async fn synchronize(&mut self) -> anyhow::Result<()> {
        self.flush().await?;
        self.lock.wait_for_prunes().await?;
        self.sizes = self.repository.chunk_sizes().await?;
        Ok(())
    }

    pub(crate) fn has(&self, chunk: &Chunk) -> bool {
        self.sizes.get(&chunk.sha256) == Some(&chunk.size_bytes)
    }

    /// Adds one chunk. It may not be stored before the next call of [`Uploader::synchronize`].
    pub(crate) async fn add(&mut self, content: Bytes) -> anyhow::Result<Chunk> {
        self.lock.renew().await?;
        let chunk = Chunk { sha256: checksum(&content), size_bytes: content.len() as u64 };
        if !self.has(&chunk) {
            self.sizes.insert(chunk.sha256.clone(), chunk.size_bytes);
            self.copied_bytes += chunk.size_bytes;
            self.pending.push((chunk_path(&chunk.sha256), content));
        }
        if self.pending.len() >= CONCURRENCY {
            self.flush().await?;
        }
        Ok(chunk)
    }

    /// Adds content of any size.
    pub(crate) async fn add_all(&mut self, mut content: Bytes) -> anyhow::Result<Vec<Chunk>> {
        let mut chunks = Vec::new();
        while !content.is_empty() {
            let first = content.split_to(content.len().min(CHUNK_BYTES));
            chunks.push(self.add(first).await?);
        }
        Ok(chunks)
    }

    async fn flush(&mut self) -> anyhow::Result<()> {
        let destination = &self.repository.destination;
        let writes: Vec<_> = self.pending.drain(..).map(|(path, content)| destination.put(path, content)).collect();
        try_join_all(writes).await.map(drop)
    }

    /// Checks that every chunk of `manifest` is stored. The lock may have expired, if this process was paused.
    pub(crate) async fn confirm(&mut self, manifest: &Manifest) -> anyhow::Result<()> {
        self.synchronize().await?;
        ensure!(
            manifest.chunks().all(|chunk| self.has(chunk)),
            "files were deleted from {} during the backup: run it again",
            self.repository.location()
        );
        Ok(())
    }
}
