//! Reads a snapshot: into the folders of a home, or only to check it. Every chunk is compared with its checksum.
//!
//! A file gets its name when it is complete and durable, and existing files stay. So an interrupted extraction can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufReader, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use anyhow::Context;
use blobstore::Sha256;
use bytes::Bytes;

use crate::files::{self, ArchiveKind};
use crate::inventory::Inventory;
use crate::manifest::{Chunk, Manifest};
use crate::repository::{Damage, Repository};
use crate::transfers::ChunkReader;

/// The temporary file in each folder.
const PARTIAL: &str = "restore.part";

/// A file that is being written.
struct PartialFile {
    file: File,
    path: PathBuf,
}

impl PartialFile {
    fn create(folder: &Path) -> anyhow::Result<PartialFile> {
        let path = folder.join(PARTIAL);
        let create = || -> io::Result<File> {
            let _usually_absent = fs::remove_file(&path);
            let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
            let owner = fs::metadata(folder)?;
            let _needs_root = fchown(&file, Some(owner.uid()), Some(owner.gid()));
            Ok(file)
        };
        let file = create().with_context(|| format!("cannot create {}", path.display()))?;
        Ok(PartialFile { file, path })
    }

    fn finish(self, target: &Path) -> anyhow::Result<()> {
        let finish = || -> io::Result<()> {
            self.file.sync_all()?;
            fs::rename(&self.path, target)?;
            target.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
        };
        finish().with_context(|| format!("cannot write {}", target.display()))
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        let _absent_once_finished = fs::remove_file(&self.path);
    }
}

/// Copies the reader's next `count` chunks. It also consumes them all after damage, so that the reader continues with the next file.
async fn copy(reader: &mut ChunkReader<'_>, count: usize, to: &mut (impl Write + Send)) -> anyhow::Result<()> {
    let mut first_damage = None;
    for _ in 0..count {
        match damage(reader.read_next().await)? {
            Ok(content) => {
                to.write_all(&content).context("cannot write to the home: free space there, and run this again")?;
            }
            Err(reason) => first_damage = first_damage.or(Some(reason)),
        }
    }
    first_damage.map_or(Ok(()), |reason| Err(Damage(reason).into()))
}

async fn read(repository: &Repository, chunks: &[Chunk]) -> anyhow::Result<Vec<u8>> {
    let mut content = Vec::new();
    copy(&mut ChunkReader::new(repository, chunks), chunks.len(), &mut content).await?;
    Ok(content)
}

async fn write_file(reader: &mut ChunkReader<'_>, count: usize, target: &Path) -> anyhow::Result<()> {
    let mut partial = PartialFile::create(target.parent().unwrap_or(Path::new(".")))?;
    copy(reader, count, &mut partial.file).await?;
    partial.finish(target)
}

/// Separates damage, which a retry cannot repair, from other errors.
fn damage<T>(result: anyhow::Result<T>) -> anyhow::Result<Result<T, String>> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(error) => error.downcast::<Damage>().map(|Damage(text)| Err(text)),
    }
}

/// The encrypted archive of a snapshot's keys or settings.
///
/// # Errors
/// If it cannot be read.
pub async fn archive(repository: &Repository, manifest: &Manifest, kind: ArchiveKind) -> anyhow::Result<String> {
    let chunks = match kind {
        ArchiveKind::Keys => &manifest.keys,
        ArchiveKind::Settings => &manifest.settings,
    };
    Ok(String::from_utf8(read(repository, chunks).await?)?)
}

/// Writes the records as a backup file, and reads that back.
///
/// # Errors
/// If they are damaged, or this release cannot restore them.
pub async fn records(repository: &Repository, manifest: &Manifest, target: &Path) -> anyhow::Result<Inventory> {
    let mut reader = ChunkReader::new(repository, &manifest.records);
    let written = damage(write_file(&mut reader, manifest.records.len(), target).await)?;
    written
        .map_err(anyhow::Error::msg)
        .context("the snapshot's records are damaged; choose another with --snapshot")?;
    Ok(Inventory::read(BufReader::new(File::open(target)?))?)
}

/// The hashes of a snapshot's blobs whose chunks all exist, with their sizes. It does not read their content.
///
/// # Errors
/// If their list cannot be read.
pub async fn list_blobs(repository: &Repository, manifest: &Manifest) -> anyhow::Result<BTreeSet<Sha256>> {
    let (mut blobs, _) = repository.read_intact_blobs(manifest).await?;
    let sizes = repository.chunk_sizes().await?;
    blobs.retain(|_, chunks| chunks.iter().all(|chunk| sizes.get(&chunk.sha256) == Some(&chunk.size_bytes)));
    Ok(blobs.keys().filter_map(|name| name.parse().ok()).collect())
}

/// Writes the blobs that `folder` lacks. Returns a line for each image and volume backup whose data is damaged.
///
/// # Errors
/// If the destination or the folder fails.
pub async fn blobs(
    repository: &Repository,
    manifest: &Manifest,
    inventory: &Inventory,
    folder: &Path,
) -> anyhow::Result<Vec<String>> {
    let (mut wanted, damaged_pages) = repository.read_intact_blobs(manifest).await?;
    wanted.retain(|name, chunks| {
        let size_bytes: u64 = chunks.iter().map(|chunk| chunk.size_bytes).sum();
        !fs::metadata(folder.join(name)).is_ok_and(|file| file.len() == size_bytes)
    });
    let mut reader = ChunkReader::new(repository, wanted.values().flatten());
    let mut damaged = BTreeMap::new();
    for (name, chunks) in &wanted {
        let hash: Sha256 = name.parse().context("the manifest names an invalid blob")?;
        if let Err(reason) = damage(write_file(&mut reader, chunks.len(), &folder.join(hash.to_string())).await)? {
            damaged.insert(hash, reason);
        }
    }
    if let Some(Damage(reason)) = damaged_pages.first() {
        let unlisted = inventory.blobs().into_iter().filter(|blob| !folder.join(blob.hash.to_string()).exists());
        for blob in unlisted {
            damaged.entry(blob.hash).or_insert_with(|| format!("in the list of blobs, {reason}"));
        }
    }
    Ok(inventory.explain(&damaged))
}

/// Writes the blocks of the audit log that `folder` lacks. Returns a line for each damaged segment.
///
/// # Errors
/// If the destination or the folder fails.
pub async fn audit_log(
    repository: &Repository,
    manifest: &Manifest,
    inventory: &Inventory,
    folder: &Path,
) -> anyhow::Result<Vec<String>> {
    let (mut selection, mut damaged) = (inventory.audit_blocks.clone(), Vec::new());
    for file in files::segment_files(folder)? {
        let content = fs::read(&file).with_context(|| format!("cannot read {}", file.display()))?;
        selection.select(&Bytes::from(content));
    }
    for chunks in &manifest.audit_log {
        let content = damage(read(repository, chunks).await)?.unwrap_or_else(|reason| {
            damaged.push(format!("a segment of the audit log: {reason}"));
            Vec::new()
        });
        for (name, segment) in selection.select(&Bytes::from(content)) {
            let target = folder.join(name);
            if !target.exists() {
                let mut partial = PartialFile::create(folder)?;
                partial.file.write_all(&segment).with_context(|| format!("cannot write {}", target.display()))?;
                partial.finish(&target)?;
            }
        }
    }
    Ok(damaged)
}

/// Reads every chunk of a snapshot, and writes nothing. Returns a line for each damaged one.
///
/// # Errors
/// If the destination fails.
pub async fn verify(repository: &Repository, manifest: &Manifest) -> anyhow::Result<Vec<String>> {
    let blobs = match damage(repository.read_blobs(manifest).await)? {
        Ok(blobs) => blobs,
        Err(reason) => return Ok(vec![format!("the list of blobs: {reason}")]),
    };
    let mut parts: Vec<(String, &Vec<Chunk>)> = vec![
        ("the records".to_owned(), &manifest.records),
        ("the keys".to_owned(), &manifest.keys),
        ("the settings".to_owned(), &manifest.settings),
    ];
    parts.extend(manifest.audit_log.iter().map(|chunks| ("the audit log".to_owned(), chunks)));
    parts.extend(blobs.iter().map(|(hash, chunks)| (format!("the blob {hash}"), chunks)));
    let (mut seen, mut unique, mut damaged) = (BTreeSet::new(), Vec::new(), Vec::new());
    for (part, chunks) in &parts {
        unique.extend(chunks.iter().filter(|chunk| seen.insert(*chunk)).map(|chunk| (part, chunk)));
    }
    let mut reader = ChunkReader::new(repository, unique.iter().map(|(_, chunk)| *chunk));
    for (part, _) in &unique {
        damaged.extend(damage(reader.read_next().await)?.err().map(|reason| format!("{part}: {reason}")));
    }
    Ok(damaged)
}
