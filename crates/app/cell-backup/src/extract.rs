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
use futures_util::future::{join_all, try_join_all};

use crate::files::{self, ArchiveKind};
use crate::inventory::Inventory;
use crate::manifest::{Chunk, Manifest};
use crate::repository::{Damage, Repository};
use crate::upload::CONCURRENCY;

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

async fn copy(repository: &Repository, chunks: &[Chunk], to: &mut (impl Write + Send)) -> anyhow::Result<()> {
    for batch in chunks.chunks(CONCURRENCY) {
        let reads: Vec<_> = batch.iter().map(|chunk| repository.read_chunk(chunk)).collect();
        for content in try_join_all(reads).await? {
            to.write_all(&content).context("cannot write to the home: free space there, and run this again")?;
        }
    }
    Ok(())
}

async fn read(repository: &Repository, chunks: &[Chunk]) -> anyhow::Result<Vec<u8>> {
    let mut content = Vec::new();
    copy(repository, chunks, &mut content).await?;
    Ok(content)
}

async fn write_file(repository: &Repository, chunks: &[Chunk], target: &Path) -> anyhow::Result<()> {
    let mut partial = PartialFile::create(target.parent().unwrap_or(Path::new(".")))?;
    copy(repository, chunks, &mut partial.file).await?;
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
    let written = damage(write_file(repository, &manifest.records, target).await)?;
    written
        .map_err(anyhow::Error::msg)
        .context("the snapshot's records are damaged; choose another with --snapshot")?;
    Ok(Inventory::read(BufReader::new(File::open(target)?))?)
}

/// The hashes of a snapshot's blobs.
///
/// # Errors
/// If their list cannot be read.
pub async fn list_blobs(repository: &Repository, manifest: &Manifest) -> anyhow::Result<BTreeSet<Sha256>> {
    Ok(repository.read_blobs(manifest).await?.keys().filter_map(|name| name.parse().ok()).collect())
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
    let mut damaged = BTreeMap::new();
    for (name, chunks) in &repository.read_blobs(manifest).await? {
        let hash: Sha256 = name.parse().context("the manifest names an invalid blob")?;
        let (target, size_bytes) = (folder.join(hash.to_string()), chunks.iter().map(|it| it.size_bytes).sum::<u64>());
        if fs::metadata(&target).is_ok_and(|file| file.len() == size_bytes) {
            continue;
        }
        if let Err(reason) = damage(write_file(repository, chunks, &target).await)? {
            damaged.insert(hash, reason);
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
    for batch in unique.chunks(CONCURRENCY) {
        let reads: Vec<_> = batch.iter().map(|(_, chunk)| repository.read_chunk(chunk)).collect();
        for (result, (part, _)) in join_all(reads).await.into_iter().zip(batch) {
            damaged.extend(damage(result)?.err().map(|reason| format!("{part}: {reason}")));
        }
    }
    Ok(damaged)
}
