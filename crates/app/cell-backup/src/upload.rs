//! Writes the chunks that a repository lacks, a few at a time, and locks those of a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use futures_util::future::try_join_all;

use crate::lock::Lock;
use crate::manifest::Chunk;
use crate::repository::{Repository, chunk_path};

/// The size of a blob's chunks.
pub(crate) const CHUNK_BYTES: usize = 8 << 20;
/// Chunks that are in memory and in transit at once.
pub(crate) const CONCURRENCY: usize = 4;
const EXTENSIONS_AT_ONCE: usize = 32;

pub(crate) struct Uploader<'a> {
    repository: &'a Repository,
    pub(crate) lock: Lock<'a>,
    /// The limit in bytes per second.
    rate: Option<NonZeroU64>,
    /// The sizes of the stored and the pending chunks.
    sizes: BTreeMap<String, u64>,
    pending: Vec<(String, Bytes)>,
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
            pending: Vec::new(),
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
        let repository = self.repository;
        let world = repository.world();
        let started = world.now();
        let bytes: usize = self.pending.iter().map(|(_, content)| content.len()).sum();
        let writes: Vec<_> =
            self.pending.drain(..).map(|(path, content)| repository.write(path, content, self.locked_until)).collect();
        try_join_all(writes).await?;
        if let Some(rate) = self.rate {
            let least = Duration::from_secs_f64(bytes as f64 / rate.get() as f64);
            world.sleep(least.saturating_sub(world.now().since(started))).await;
        }
        Ok(())
    }

    /// Checks that all `chunks` are stored, and extends their locks. This run's own lock may have expired, if it was paused.
    pub(crate) async fn confirm(&mut self, chunks: &[&Chunk]) -> anyhow::Result<()> {
        self.flush().await?;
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
