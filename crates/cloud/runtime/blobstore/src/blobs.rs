//! Storage of image data: one directory, one file for each SHA-256.
//!
//! `incoming/` holds uploads in progress, `blobs/` complete and durable files; a file is renamed atomically from one to
//! the other. All access uses `object_store` with fsync enabled, so the rename is durable when it returns.
//!
//! The directory belongs to one image service ([`ImageDirectory`]). Files found in `incoming/` at startup are from its
//! own earlier run, and are removed. This module does not know which blobs are needed.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use object_store::local::LocalFileSystem;
use object_store::{GetOptions, GetRange, GetResultPayload, MultipartUpload, ObjectStore, ObjectStoreExt, PutPayload};
use tokio::sync::Semaphore;
use unpack::UnpackError;

use crate::directory::{BLOBS, INCOMING, ImageDirectory};
use crate::hash::Sha256;

/// The directory of blobs whose checksum is wrong.
pub const DAMAGED: &str = "damaged";

/// Bytes buffered before a write; together with the write in progress, the memory use of one upload.
const PART_BYTES: usize = 1 << 20;

/// The space that blobs leave free, because the store may be on the same disk; on a small disk, one part in this many.
const FREE_BYTES_MIN: u64 = 1 << 30;
const FREE_SHARE_MIN: u64 = 50;

/// Blobs that are unpacked at the same time; others wait. Each may need [`unpack::MEMORY_BYTES_MAX`].
const UNPACKED_AT_ONCE: usize = 2;

/// Bytes that are read at once.
const READ_BYTES: u64 = 256 << 10;

/// A blob could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum BlobError {
    /// There is no such blob.
    #[error("there is no blob {hash}")]
    Missing {
        /// Its name.
        hash: Sha256,
    },
    /// Other services hold it, and none of them can send it at present.
    #[error("blob {hash} cannot be read from any image service that holds it: {reason}")]
    Unreachable {
        /// Its name.
        hash: Sha256,
        /// The error from each of them.
        reason: String,
    },
    /// The range is outside the blob.
    #[error("the blob has {size_bytes} bytes; the requested range is outside")]
    Range {
        /// The blob's size.
        size_bytes: u64,
    },
    /// No space is left for it.
    #[error("no space is left for images")]
    Full,
    /// The directory of the images failed.
    #[error("the image directory failed")]
    Failed(#[source] object_store::Error),
}

impl From<object_store::Error> for BlobError {
    fn from(error: object_store::Error) -> BlobError {
        let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(&error);
        while let Some(inner) = cause {
            match inner.downcast_ref::<io::Error>().map(io::Error::kind) {
                Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => return BlobError::Full,
                Some(_) | None => cause = inner.source(),
            }
        }
        BlobError::Failed(error)
    }
}

/// A blob that is being read.
pub struct Blob {
    /// The size of the whole blob.
    pub size_bytes: u64,
    /// The range to read.
    pub range: Range<u64>,
    /// The bytes of the range. The stream completes even if the blob is removed meanwhile.
    pub bytes: BoxStream<'static, Result<Bytes, BlobError>>,
}

/// The directory.
#[derive(Debug)]
pub struct Blobs {
    files: Arc<dyn ObjectStore>,
    disks: Vec<String>,
    directory: Option<ImageDirectory>,
    unpacking: Semaphore,
}

impl Blobs {
    /// Opens `directory`.
    ///
    /// Does blocking I/O: for process startup.
    ///
    /// # Errors
    /// If the directory cannot be used.
    pub fn open(directory: ImageDirectory) -> io::Result<Blobs> {
        let files = LocalFileSystem::new_with_prefix(&directory.dir).map_err(io::Error::other)?.with_fsync(true);
        let unpacking = Semaphore::new(UNPACKED_AT_ONCE);
        Ok(Blobs { files: Arc::new(files), disks: directory.disks.clone(), directory: Some(directory), unpacking })
    }

    /// The same over `files`, which must give a directory's guarantees: writes are durable on return, and renames are
    /// atomic. `disks`: the id of the directory, and of those that were merged into it.
    pub async fn over(files: Arc<dyn ObjectStore>, disks: Vec<String>) -> Result<Blobs, BlobError> {
        let leftovers: Vec<_> = files.list(Some(&object_store::path::Path::from(INCOMING))).try_collect().await?;
        for meta in leftovers {
            files.delete(&meta.location).await?;
        }
        Ok(Blobs { files, disks, directory: None, unpacking: Semaphore::new(UNPACKED_AT_ONCE) })
    }

    /// The id of the directory, and those of directories that were merged into it.
    pub fn disks(&self) -> &[String] {
        &self.disks
    }

    /// The size of a blob, if it exists.
    pub async fn size(&self, hash: Sha256) -> Result<Option<u64>, BlobError> {
        match self.files.head(&blob_path(hash)).await {
            Ok(meta) => Ok(Some(meta.size)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(BlobError::from(error)),
        }
    }

    /// Refuses a blob of this size if the directory lacks the space.
    pub fn check_space(&self, bytes: u64) -> Result<(), BlobError> {
        check_space(self.directory.as_ref().map(|directory| directory.dir.as_path()), bytes)
    }

    /// Starts receiving a blob under a unique name.
    pub async fn receive(&self, token: &str) -> Result<Receiver, BlobError> {
        let path = incoming(token);
        let upload = self.files.put_multipart(&path).await.map_err(BlobError::from)?;
        let dir = self.directory.as_ref().map(|directory| directory.dir.clone());
        Ok(Receiver { upload, path, dir, buffer: BytesMut::new(), total_bytes: 0 })
    }

    /// Reads received data for the format check. `range` must be inside it.
    pub async fn read_received(&self, received: &ReceivedBlob, range: Range<u64>) -> Result<Bytes, BlobError> {
        self.files.get_range(&received.path, range).await.map_err(BlobError::from)
    }

    /// Unpacks received data for the format check, to at most `max_bytes`. The inner error is a fault of the data.
    pub async fn unpack(
        &self,
        received: &ReceivedBlob,
        max_bytes: u64,
    ) -> Result<Result<UnpackedBlob, UnpackError>, BlobError> {
        // Only closing the semaphore could end the wait, and it is never closed.
        let _permit = self.unpacking.acquire().await.ok();
        let found = self.files.get(&received.path).await.map_err(BlobError::from)?;
        let (GetResultPayload::File(from, _), Some(directory)) = (found.payload, &self.directory) else {
            return Err(failure("packed images need a directory").into());
        };
        let dir = directory.dir.join(INCOMING);
        let unpack = move || {
            // An unnamed file, so that nothing is left behind however this process ends.
            let into = tempfile::tempfile_in(&dir).map_err(UnpackError::Io)?;
            let size_bytes = unpack::unpack(&from, &into, max_bytes, usable_bytes(&dir))?;
            Ok(UnpackedBlob { file: Arc::new(into), size_bytes })
        };
        match run_blocking(unpack).await.map_err(|error| BlobError::from(failure(error)))? {
            Err(UnpackError::Io(error)) => Err(failure(error).into()),
            Err(UnpackError::NoSpace) => Err(BlobError::Full),
            unpacked => Ok(unpacked),
        }
    }

    /// Renames received data to its hash, durably. An existing blob of that name is replaced by identical content.
    pub async fn publish(&self, received: &ReceivedBlob, hash: Sha256) -> Result<(), BlobError> {
        self.files.rename(&received.path, &blob_path(hash)).await.map_err(BlobError::from)
    }

    /// Discards received data.
    pub async fn discard(&self, received: &ReceivedBlob) {
        if let Err(error) = self.files.delete(&received.path).await {
            tracing::warn!(
                error = %error, path = %received.path,
                "cannot remove the data of a failed upload; the next start removes it"
            );
        }
    }

    /// Removes a blob. Readers that have it open are unaffected.
    pub async fn remove(&self, hash: Sha256) -> Result<(), BlobError> {
        match self.files.delete(&blob_path(hash)).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(BlobError::Failed(error)),
        }
    }

    /// Moves a damaged blob to a directory that is never read. An operator may still recover parts of it.
    pub async fn quarantine(&self, hash: Sha256) -> Result<(), BlobError> {
        match self.files.rename(&blob_path(hash), &object_store::path::Path::from(format!("{DAMAGED}/{hash}"))).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(BlobError::Failed(error)),
        }
    }

    /// All blobs and their sizes. Files with other names are ignored.
    pub async fn list(&self) -> Result<Vec<(Sha256, u64)>, BlobError> {
        let found = self.files.list(Some(&object_store::path::Path::from(BLOBS)));
        found
            .try_filter_map(async |meta| {
                let hash = meta.location.filename().and_then(|name| name.parse().ok());
                Ok(hash.map(|hash| (hash, meta.size)))
            })
            .try_collect()
            .await
            .map_err(BlobError::from)
    }

    /// Opens a blob: all of it, or a range (clamped to its end).
    pub async fn read(&self, hash: Sha256, range: Option<Range<u64>>) -> Result<Blob, BlobError> {
        let options = GetOptions { range: range.clone().map(GetRange::Bounded), ..GetOptions::default() };
        let found = match self.files.get_opts(&blob_path(hash), options).await {
            Ok(found) => found,
            Err(object_store::Error::NotFound { .. }) => return Err(BlobError::Missing { hash }),
            Err(error) => {
                // The only other cause that a caller can act on is a range past the end.
                return Err(match (range, self.files.head(&blob_path(hash)).await) {
                    (Some(range), Ok(meta)) if range.start >= meta.size || range.is_empty() => {
                        BlobError::Range { size_bytes: meta.size }
                    }
                    (_, Ok(_) | Err(_)) => BlobError::Failed(error),
                });
            }
        };
        let (size_bytes, range) = (found.meta.size, found.range.clone());
        let bytes = match found.payload {
            GetResultPayload::File(file, path) => read_file(file, path, range.clone()),
            GetResultPayload::Stream(bytes) => bytes.map_err(BlobError::from).boxed(),
        };
        Ok(Blob { size_bytes, range, bytes })
    }
}

/// The bytes that blobs may still use in `dir`. If that is unknown, only a failed write limits them.
fn usable_bytes(dir: &Path) -> u64 {
    let Some(disk) = rustix::fs::statvfs(dir).ok().filter(|disk| disk.f_blocks > 0) else { return u64::MAX };
    let reserved = FREE_BYTES_MIN.min(disk.f_blocks.saturating_mul(disk.f_frsize) / FREE_SHARE_MIN);
    disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(reserved)
}

fn check_space(dir: Option<&Path>, bytes: u64) -> Result<(), BlobError> {
    if dir.is_some_and(|dir| usable_bytes(dir) < bytes) { Err(BlobError::Full) } else { Ok(()) }
}

/// Wraps an error as a failure of the blob directory.
pub fn failure(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> object_store::Error {
    object_store::Error::Generic { store: "image directory", source: source.into() }
}

/// The unpacked content of a blob, available until this is dropped.
#[derive(Debug)]
pub struct UnpackedBlob {
    file: Arc<File>,
    /// Its size.
    pub size_bytes: u64,
}

impl UnpackedBlob {
    /// Reads `range`, which must be inside it.
    pub async fn read(&self, range: Range<u64>) -> Result<Bytes, BlobError> {
        let read = read_at(Arc::clone(&self.file), range.start, range.end - range.start).await;
        read.map_err(|error| BlobError::from(failure(error)))
    }
}

/// Streams a range of an open file. `object_store` would do the same in chunks of 8 KiB, at a quarter of the speed.
fn read_file(file: File, path: PathBuf, range: Range<u64>) -> BoxStream<'static, Result<Bytes, BlobError>> {
    let failed = move |source: io::Error| {
        BlobError::Failed(object_store::Error::Generic {
            store: "image directory",
            source: format!("{}: {source}", path.display()).into(),
        })
    };
    let chunks = futures_util::stream::try_unfold((Arc::new(file), range), async |(file, mut range)| {
        if range.is_empty() {
            return Ok(None);
        }
        let (at, bytes) = (range.start, (range.end - range.start).min(READ_BYTES));
        range.start += bytes;
        let chunk = read_at(Arc::clone(&file), at, bytes).await?;
        Ok(Some((chunk, (file, range))))
    });
    chunks.map_err(failed).boxed()
}

async fn read_at(file: Arc<File>, at: u64, bytes: u64) -> io::Result<Bytes> {
    run_blocking(move || {
        // At most 2 MiB: the largest read of checks and readers.
        let mut chunk = vec![0; bytes as usize];
        file.read_exact_at(&mut chunk, at)?;
        Ok(Bytes::from(chunk))
    })
    .await?
}

/// Runs a blocking task: on the runtime's blocking pool, or inline in a simulation, which has no runtime.
pub async fn run_blocking<T: Send + 'static>(task: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    match tokio::runtime::Handle::try_current() {
        Ok(runtime) => runtime.spawn_blocking(task).await.map_err(io::Error::other),
        Err(_) => Ok(task()),
    }
}

fn incoming(token: &str) -> object_store::path::Path {
    object_store::path::Path::from(format!("{INCOMING}/{token}"))
}

fn blob_path(hash: Sha256) -> object_store::path::Path {
    object_store::path::Path::from(format!("{BLOBS}/{hash}"))
}

/// A blob that is being received. Dropping it discards the data.
pub struct Receiver {
    upload: Box<dyn MultipartUpload>,
    path: object_store::path::Path,
    /// The directory whose free space limits it.
    dir: Option<PathBuf>,
    buffer: BytesMut,
    total_bytes: u64,
}

/// A blob that was received and is durable, but has no name yet.
#[derive(Debug)]
pub struct ReceivedBlob {
    path: object_store::path::Path,
    /// Its size.
    pub size_bytes: u64,
}

impl Receiver {
    /// Appends bytes; returns when more can be accepted.
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), BlobError> {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(PART_BYTES - self.buffer.len()));
            self.buffer.extend_from_slice(now);
            bytes = later;
            if self.buffer.len() == PART_BYTES {
                self.flush().await?;
            }
        }
        Ok(())
    }

    /// No more bytes follow. Returns when all are durable.
    pub async fn finish(mut self) -> Result<ReceivedBlob, BlobError> {
        self.flush().await?;
        self.upload.complete().await.map_err(BlobError::from)?;
        Ok(ReceivedBlob { path: self.path, size_bytes: self.total_bytes })
    }

    async fn flush(&mut self) -> Result<(), BlobError> {
        let part = std::mem::replace(&mut self.buffer, BytesMut::with_capacity(PART_BYTES)).freeze();
        check_space(self.dir.as_deref(), part.len() as u64)?;
        self.total_bytes += part.len() as u64;
        self.upload.put_part(PutPayload::from_bytes(part)).await.map_err(BlobError::from)
    }
}
