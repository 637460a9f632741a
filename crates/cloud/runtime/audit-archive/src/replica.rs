//! The segment files of one process, and a catalog of them in memory.
//!
//! A file holds consecutive blocks, and is named after the first. A block that does not continue a file starts a new
//! one, so a replica can store the newest block while it still lacks older ones. Only expiry deletes data: a torn or
//! damaged tail is saved under another name before its blocks are written again.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use world::{DiskError, Folder, World};

use crate::block_set::{self, BlockSet};
use crate::index::{self, SUMMARY_BYTES, Summary};
use crate::segment::{self, Block, Header};

/// The number of coordinators that can share a home. The first uses the folder itself, others `2`, `3`, … below it.
const FOLDERS_MAX: usize = 64;
/// Far above the size of any segment.
pub(crate) const FILE_BYTES_MAX: u64 = 64 << 20;

pub(crate) fn segment_name(first: u64) -> String {
    let (generation, count) = block_set::split(first);
    format!("{generation:04}-{count:012}.segment")
}

pub(crate) fn index_name(first: u64) -> String {
    segment_name(first).replace(".segment", ".index")
}

/// The first block of the segment file with this name.
pub(crate) fn first_block(name: &str) -> Option<u64> {
    let (generation, count) = name.strip_suffix(".segment")?.split_once('-')?;
    let first = block_set::number(generation.parse().ok()?, count.parse().ok()?);
    (first > 0 && segment_name(first) == name).then_some(first)
}

/// One file of the catalog.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    /// The block in its name.
    pub(crate) file: u64,
    /// The first block to read from it. This is higher than `file` if files that were copied in by hand overlap.
    pub(crate) first: u64,
    pub(crate) summary: Summary,
    pub(crate) is_indexed: bool,
}

pub(crate) struct Replica {
    world: World,
    path: PathBuf,
    folder: OnceCell<Arc<dyn Folder>>,
    /// Held while files change.
    writing: tokio::sync::Mutex<()>,
    catalog: Mutex<BTreeMap<u64, Segment>>,
}

impl Replica {
    pub(crate) fn new(world: &World, path: PathBuf) -> Replica {
        let (writing, catalog) = Default::default();
        Replica { world: world.clone(), path, folder: OnceCell::new(), writing, catalog }
    }

    /// Opens the folder and loads the catalog, unless that is done. The catalog is empty before.
    pub(crate) async fn open(&self) -> Result<&Arc<dyn Folder>, DiskError> {
        self.folder.get_or_try_init(|| self.acquire()).await
    }

    async fn acquire(&self) -> Result<Arc<dyn Folder>, DiskError> {
        for number in 1..=FOLDERS_MAX {
            let path = if number == 1 { self.path.clone() } else { self.path.join(number.to_string()) };
            if let Some(folder) = self.world.disk().open_folder(&path).await? {
                self.load(&*folder).await?;
                return Ok(folder);
            }
        }
        Err(self.failed("all folders are locked by other processes"))
    }

    fn failed(&self, reason: &str) -> DiskError {
        DiskError::Failed { log: self.path.display().to_string(), reason: reason.to_owned() }
    }

    async fn load(&self, folder: &dyn Folder) -> Result<(), DiskError> {
        let mut catalog = BTreeMap::new();
        for (name, size) in folder.list().await? {
            let Some(file) = first_block(&name) else { continue };
            let index = folder.read(&index_name(file), SUMMARY_BYTES as u64).await?;
            let indexed = index.and_then(|index| Summary::decode(&index)).filter(|summary| summary.size == size);
            let is_indexed = indexed.is_some();
            let summary = match indexed {
                Some(summary) => summary,
                None => {
                    folder.sync(&name).await?;
                    summarize(folder, file).await?.0
                }
            };
            catalog.insert(file, Segment { file, first: file, summary, is_indexed });
        }
        *self.catalog.lock() = catalog;
        Ok(())
    }

    /// Reads the catalog from the files again.
    pub(crate) async fn reload(&self) -> Result<(), DiskError> {
        let folder = self.open().await?;
        let _writing = self.writing.lock().await;
        self.load(&**folder).await
    }

    /// The files that have blocks, in order and without overlaps.
    pub(crate) fn segments(&self) -> Vec<Segment> {
        let mut segments: Vec<Segment> = Vec::new();
        for segment in self.catalog.lock().values() {
            let first = segment.file.max(segments.last().map_or(0, |before| before.summary.last.saturating_add(1)));
            if first <= segment.summary.last {
                segments.push(Segment { first, ..segment.clone() });
            }
        }
        segments
    }

    pub(crate) fn blocks(&self) -> BlockSet {
        self.catalog.lock().values().map(|segment| segment.file..=segment.summary.last).collect()
    }

    /// Whether the replica has this block. Its hash is compared if it is the last of a file, as the chain's head is.
    pub(crate) fn contains(&self, header: &Header) -> bool {
        let (catalog, number) = (self.catalog.lock(), header.number());
        let mut before = catalog.range(..=number).rev().map(|(_, segment)| &segment.summary);
        let found = before.find(|summary| summary.last >= number);
        found.is_some_and(|summary| summary.last > number || summary.last_hash == header.hash())
    }

    /// The content of a segment up to its last intact block; empty if the file is absent.
    pub(crate) async fn read(&self, segment: &Segment) -> Result<Bytes, DiskError> {
        let bytes_max = segment.summary.end.min(FILE_BYTES_MAX);
        Ok(self.open().await?.read(&segment_name(segment.file), bytes_max).await?.unwrap_or_default())
    }

    /// A whole file, between two appends.
    pub(crate) async fn read_file(&self, name: &str) -> Result<Option<Bytes>, DiskError> {
        let folder = self.open().await?;
        let _writing = self.writing.lock().await;
        folder.read(name, FILE_BYTES_MAX).await
    }

    /// Durably stores those of `blocks` that the replica lacks. They are in ascending order.
    pub(crate) async fn store(&self, blocks: &[Block]) -> Result<(), DiskError> {
        let folder = &**self.open().await?;
        let _writing = self.writing.lock().await;
        if self.append_missing(folder, blocks).await? {
            return Ok(());
        }
        tracing::warn!(folder = %self.path.display(), "a segment of the audit log has an unexpected size");
        self.load(folder).await?;
        if self.append_missing(folder, blocks).await? { Ok(()) } else { Err(self.failed("another program changes it")) }
    }

    /// Returns `false` if a file differs from the catalog.
    async fn append_missing(&self, folder: &dyn Folder, blocks: &[Block]) -> Result<bool, DiskError> {
        let stored = self.blocks();
        let missing: Vec<Block> = blocks.iter().filter(|it| !stored.contains(it.header.number())).cloned().collect();
        let continues = |before: &Block, block: &Block| {
            block.header.number().checked_sub(1) == Some(before.header.number())
                && block.header.fields.segment_offset > 0
        };
        let runs: Vec<&[Block]> = missing.chunk_by(continues).collect();
        for run in runs {
            let Segment { file, mut summary, .. } = self.file_for(&run[0].header);
            let name = segment_name(file);
            if summary.end < summary.size && !save_tail(folder, &name, &summary).await? {
                return Ok(false);
            }
            let data = segment::encode(run);
            let size = summary.end + data.len() as u64;
            if !folder.append(&name, summary.end, data).await? {
                return Ok(false);
            }
            (summary.size, summary.end) = (size, size);
            run.iter().for_each(|block| summary.add(block, |_, _| {}));
            self.catalog.lock().insert(file, Segment { file, first: file, summary, is_indexed: false });
        }
        Ok(true)
    }

    /// The file that a block continues or starts.
    fn file_for(&self, header: &Header) -> Segment {
        let (catalog, number) = (self.catalog.lock(), header.number());
        let before = catalog.range(..number).next_back().map(|(_, segment)| segment);
        let continued = before.filter(|it| header.fields.segment_offset > 0 && it.summary.last == number - 1);
        let new = Segment { file: number, first: number, summary: Summary::EMPTY, is_indexed: false };
        catalog.get(&number).or(continued).cloned().unwrap_or(new)
    }

    /// Writes the missing indexes, except for the newest file, which still grows.
    pub(crate) async fn write_indexes(&self) -> Result<(), DiskError> {
        let folder = &**self.open().await?;
        let files: Vec<u64> =
            self.catalog.lock().values().rev().skip(1).filter(|it| !it.is_indexed).map(|it| it.file).collect();
        for file in files {
            let _writing = self.writing.lock().await;
            let (summary, index) = summarize(folder, file).await?;
            folder.replace(&index_name(file), index).await?;
            self.catalog.lock().insert(file, Segment { file, first: file, summary, is_indexed: true });
        }
        Ok(())
    }

    /// Deletes the files whose blocks are all below `block`.
    pub(crate) async fn remove_expired(&self, block: u64) -> Result<(), DiskError> {
        let folder = self.open().await?;
        let _writing = self.writing.lock().await;
        let is_expired = |it: &&Segment| it.summary.last < block;
        let files: Vec<u64> =
            self.catalog.lock().range(..block).map(|(_, it)| it).filter(is_expired).map(|it| it.file).collect();
        for file in files {
            folder.remove(&index_name(file)).await?;
            folder.remove(&segment_name(file)).await?;
            self.catalog.lock().remove(&file);
        }
        Ok(())
    }
}

async fn summarize(folder: &dyn Folder, file: u64) -> Result<(Summary, Bytes), DiskError> {
    let content = folder.read(&segment_name(file), FILE_BYTES_MAX).await?.unwrap_or_default();
    Ok(index::build(file, content.len(), &segment::parse(&content)))
}

/// Moves the bytes after a file's last intact block into a file of their own. Returns `false` if the file differs from
/// its summary.
async fn save_tail(folder: &dyn Folder, name: &str, summary: &Summary) -> Result<bool, DiskError> {
    let mut content = folder.read(name, FILE_BYTES_MAX).await?.unwrap_or_default();
    if content.len() as u64 != summary.size {
        return Ok(false);
    }
    let tail = content.split_off(summary.end as usize);
    let saved = format!("{name}.{}.damaged", summary.end);
    tracing::warn!(segment = name, saved, "replacing the torn or damaged end of a segment of the audit log");
    folder.replace(&saved, tail).await?;
    folder.replace(name, content).await?;
    Ok(true)
}
