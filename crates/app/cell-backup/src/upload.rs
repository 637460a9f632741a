//! Writes the chunks that a repository lacks, a few at a time, and locks those of a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use futures_util::future::try_join_all;
use world::Mono;

use crate::lock::Lock;
use crate::manifest::Chunk;
use crate::repository::{Repository, chunk_path};
use crate::transfers::Transfers;

/// The size of a blob's chunks.
pub(crate) const CHUNK_BYTES: usize = 8 << 20;
const EXTENSIONS_AT_ONCE: usize = 32;

pub(crate) struct Uploader<'a> {
    repository: &'a Repository,
    pub(crate) lock: Lock<'a>,
    /// The limit in bytes per second.
    rate: Option<NonZeroU64>,
    /// The sizes of the stored and the pending chunks.
    sizes: BTreeMap<String, u64>,
    pending: Transfers<()>,
    /// The time at which the rate permits the next write.
    next_write: Mono,
    pub(crate) copied_bytes: u64,
    /// The time until which chunks are locked, in seconds since 1970.
    pub(crate) locked_until: Option<i64>,
    /// The chunks that are locked until then.
    locked: BTreeSet<String>,
}

impl<'a> Uploader<'a> {
    pub(crate) fn new(repository: &'a Repository, lock: Lock<'a>, rate: Option<NonZeroU64>) -> Uploader<'a> {
        Uploader {
            repository,
            lock,
            rate,
            sizes: BTreeMap::new(),
            pending: Transfers::new(repository.world()),
            next_write: repository.world().now(),
            copied_bytes: 0,
            locked_until: None,
            locked: BTreeSet::new(),
        }
    }

    /// Lists the chunks that are stored. Returns the time at which each was written.
    pub(crate) async fn list(&mut self) -> anyhow::Result<BTreeMap<String, i64>> {
        let files = self.repository.list_chunks().await?;
        self.sizes = files.iter().map(|file| (file.name.clone(), file.size_bytes)).collect();
        Ok(files.into_iter().map(|file| (file.name, file.modified)).collect())
    }

    pub(crate) fn has(&self, chunk: &Chunk) -> bool {
        self.sizes.get(&chunk.sha256) == Some(&chunk.size_bytes)
    }

    /// Treats all other stored chunks as absent.
    pub(crate) fn trust_only(&mut self, names: &BTreeSet<&String>) {
        self.sizes.retain(|name, _| names.contains(name));
    }

    /// Sets the end of the locks from now on.
    pub(crate) fn lock_until(&mut self, until: Option<i64>) {
        if until != self.locked_until {
            self.locked_until = until;
            self.locked.clear();
        }
    }

    /// Notes that a stored chunk is locked until that end.
    pub(crate) fn note_locked(&mut self, chunk: &Chunk) {
        self.locked.insert(chunk.sha256.clone());
    }

    /// Adds one chunk. It may not be stored before the next call of [`Uploader::confirm`].
    pub(crate) async fn add(&mut self, content: Bytes) -> anyhow::Result<Chunk> {
        self.lock.renew().await?;
        let chunk = Chunk { sha256: self.repository.name(&content), size_bytes: content.len() as u64 };
        if !self.has(&chunk) {
            self.sizes.insert(chunk.sha256.clone(), chunk.size_bytes);
            self.note_locked(&chunk);
            self.copied_bytes += chunk.size_bytes;
            self.start_write(&chunk, content).await?;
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

    async fn start_write(&mut self, chunk: &Chunk, content: Bytes) -> anyhow::Result<()> {
        while self.pending.is_full() {
            self.pending.finish_oldest().await.transpose()?;
        }
        let repository = self.repository.clone();
        if let Some(rate) = self.rate {
            let world = repository.world();
            world.sleep_until(self.next_write).await;
            // A timer fires late, which would limit the rate of small chunks. Only the last second's allowance is carried over.
            let is_idle = world.now().since(self.next_write) > Duration::from_secs(1);
            let begun = if is_idle { world.now() } else { self.next_write };
            self.next_write = begun + Duration::from_secs_f64(chunk.size_bytes as f64 / rate.get() as f64);
        }
        let path = chunk_path(&chunk.sha256);
        let locked_until = self.locked_until;
        self.pending.start(chunk.size_bytes, async move { repository.write(path, content, locked_until).await });
        Ok(())
    }

    /// Checks that all `chunks` are stored, and extends their locks. This run's own lock may have expired, if it was paused.
    pub(crate) async fn confirm(&mut self, chunks: &[&Chunk]) -> anyhow::Result<()> {
        while let Some(written) = self.pending.finish_oldest().await {
            written?;
        }
        self.lock.wait_for_prunes().await?;
        let listed = self.repository.chunk_sizes().await?;
        ensure!(
            chunks.iter().all(|chunk| listed.get(&chunk.sha256) == Some(&chunk.size_bytes)),
            "files were deleted from {} during the backup: run it again",
            self.repository.location()
        );
        let Some(until) = self.locked_until else { return Ok(()) };
        let expiring: Vec<_> = chunks.iter().filter(|chunk| self.locked.insert(chunk.sha256.clone())).collect();
        let destination = &self.repository.destination;
        for batch in expiring.chunks(EXTENSIONS_AT_ONCE) {
            self.lock.renew().await?;
            let extensions: Vec<_> =
                batch.iter().map(|chunk| destination.extend_lock(chunk_path(&chunk.sha256), until)).collect();
            try_join_all(extensions).await?;
        }
        Ok(())
    }
}
