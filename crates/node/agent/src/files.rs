//! The node's files of image content, between its driver and the network. Files are read and written whole.
//!
//! Callers decide which content is transferred, where to, and how errors are handled; a [`Files`] only stores bytes.
//! The production implementation is [`OnDisk`], which uses its own threads so that a disk cannot block the node's
//! tasks.

use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use tokio::sync::{mpsc, oneshot};

/// The chunks of a file, in order. The stream ends after the last chunk or the first error.
pub type Chunks = mpsc::Receiver<std::io::Result<Bytes>>;

/// The sender for a file's chunks, and the result, delivered once the sender is dropped.
pub type FileWriter = (mpsc::Sender<Bytes>, oneshot::Receiver<std::io::Result<()>>);

/// The files of a node that hold image content.
#[async_trait]
pub trait Files: Send + Sync {
    /// Empties the directory, if it exists.
    fn clear(&self, dir: &Path) -> std::io::Result<()>;

    /// Creates the directory, unless it exists.
    fn create_dir(&self, dir: &Path) -> std::io::Result<()>;

    /// The size of the file at `path`.
    fn size(&self, path: &Path) -> std::io::Result<u64>;

    /// Reads the file at `path`.
    fn read(&self, path: &Path) -> std::io::Result<Chunks>;

    /// Creates or truncates the file at `path`; its content is durable once the result is `Ok`.
    fn write(&self, path: &Path) -> std::io::Result<FileWriter>;

    /// Removes the file at `path`, if it exists.
    async fn remove(&self, path: &Path) -> std::io::Result<()>;
}

/// The host's file system.
pub struct OnDisk;

#[async_trait]
impl Files for OnDisk {
    fn clear(&self, dir: &Path) -> std::io::Result<()> {
        match std::fs::remove_dir_all(dir) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn create_dir(&self, dir: &Path) -> std::io::Result<()> {
        std::fs::create_dir_all(dir)
    }

    fn size(&self, path: &Path) -> std::io::Result<u64> {
        Ok(std::fs::metadata(path)?.len())
    }

    fn read(&self, path: &Path) -> std::io::Result<Chunks> {
        read(path)
    }

    fn write(&self, path: &Path) -> std::io::Result<FileWriter> {
        write(path)
    }

    async fn remove(&self, path: &Path) -> std::io::Result<()> {
        match std::fs::remove_file(path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

/// The chunk size in bytes.
const CHUNK_BYTES: usize = 256 * 1024;
/// Chunks buffered between the disk and the network.
const CHUNKS_AHEAD: usize = 4;

fn read(path: &Path) -> std::io::Result<Chunks> {
    let mut file = File::open(path)?;
    let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD);
    std::thread::Builder::new().name("agent read".into()).spawn(move || {
        loop {
            let mut chunk = BytesMut::zeroed(CHUNK_BYTES);
            let item = match file.read(&mut chunk) {
                Ok(0) => return,
                Ok(length) => {
                    chunk.truncate(length);
                    Ok(chunk.freeze())
                }
                Err(error) => Err(error),
            };
            let ends = item.is_err();
            // The receiver has gone, or the read failed.
            if sender.blocking_send(item).is_err() || ends {
                return;
            }
        }
    })?;
    Ok(chunks)
}

/// When the sender is dropped, the file is synced and the result is sent.
fn write(path: &Path) -> std::io::Result<FileWriter> {
    let mut file = File::create(path)?;
    let (sender, mut chunks) = mpsc::channel::<Bytes>(CHUNKS_AHEAD);
    let (done, result) = oneshot::channel();
    std::thread::Builder::new().name("agent write".into()).spawn(move || {
        let mut write = || {
            while let Some(chunk) = chunks.blocking_recv() {
                file.write_all(&chunk)?;
            }
            file.sync_all()
        };
        let result = write();
        let _receiver_left = done.send(result);
    })?;
    Ok((sender, result))
}
