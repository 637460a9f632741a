//! The nodes' files that hold exported disks. They outlive the agents, and their I/O takes simulated time.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use agent::{Chunks, FileWriter, Files};
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;

use crate::exec::points::{Boundary, Failure};
use crate::exec::{Exec, Process};
use crate::rng::Rng;

/// The chunk size in bytes.
const CHUNK_BYTES: usize = 64 * 1024;
/// The range of a chunk's duration, in microseconds.
const CHUNK_US: (u64, u64) = (200, 80_000);

/// The files of all nodes.
pub struct Scratch {
    files: Mutex<BTreeMap<PathBuf, Bytes>>,
    rng: Mutex<Rng>,
}

impl Scratch {
    pub(super) fn new(seed: u64) -> Arc<Scratch> {
        Arc::new(Scratch { files: Mutex::default(), rng: Mutex::new(Rng::new(seed, "scratch")) })
    }

    /// The directory of a node.
    pub(super) fn dir(node: &str) -> PathBuf {
        Path::new("/scratch").join(node)
    }

    /// Creates or replaces a file.
    pub(super) fn put(&self, path: &Path, content: Bytes) {
        self.files.lock().insert(path.to_path_buf(), content);
    }

    /// The paths of all files.
    pub fn names(&self) -> Vec<String> {
        self.files.lock().keys().map(|path| path.display().to_string()).collect()
    }
}

/// One process's access to them.
pub(super) struct ProcessFiles {
    pub(super) scratch: Arc<Scratch>,
    pub(super) exec: Exec,
    pub(super) process: Process,
}

impl ProcessFiles {
    fn span(&self) -> u64 {
        self.scratch.rng.lock().span_nanos(CHUNK_US.0, CHUNK_US.1)
    }
}

#[async_trait]
impl Files for ProcessFiles {
    fn clear(&self, dir: &Path) -> io::Result<()> {
        self.scratch.files.lock().retain(|path, _| !path.starts_with(dir));
        Ok(())
    }

    fn create_dir(&self, _dir: &Path) -> io::Result<()> {
        Ok(())
    }

    fn size(&self, path: &Path) -> io::Result<u64> {
        let size = self.scratch.files.lock().get(path).map(|content| content.len() as u64);
        Ok(size.ok_or(io::ErrorKind::NotFound)?)
    }

    fn read(&self, path: &Path) -> io::Result<Chunks> {
        let found = self.scratch.files.lock().get(path).cloned();
        let mut content = found.ok_or(io::ErrorKind::NotFound)?;
        let (sender, chunks) = tokio::sync::mpsc::channel(1);
        let (exec, process, scratch) = (self.exec.clone(), self.process, Arc::clone(&self.scratch));
        let reading = async move {
            while !content.is_empty() {
                let span = scratch.rng.lock().span_nanos(CHUNK_US.0, CHUNK_US.1);
                exec.sleep(process, span).await;
                let chunk = content.split_to(content.len().min(CHUNK_BYTES));
                if sender.send(Ok(chunk)).await.is_err() {
                    return;
                }
            }
        };
        self.exec.spawn(self.process, Box::pin(reading));
        Ok(chunks)
    }

    fn write(&self, path: &Path) -> io::Result<FileWriter> {
        let (sender, mut chunks) = tokio::sync::mpsc::channel::<Bytes>(1);
        let (done, result) = tokio::sync::oneshot::channel();
        let (exec, process, scratch) = (self.exec.clone(), self.process, Arc::clone(&self.scratch));
        let (span, path) = (self.span(), path.to_path_buf());
        let writing = async move {
            let mut content = BytesMut::new();
            while let Some(chunk) = chunks.recv().await {
                content.extend_from_slice(&chunk);
            }
            exec.sleep(process, span).await;
            scratch.put(&path, content.freeze());
            let _receiver_left = done.send(Ok(()));
        };
        self.exec.spawn(self.process, Box::pin(writing));
        Ok((sender, result))
    }

    async fn remove(&self, path: &Path) -> io::Result<()> {
        let failure = self.exec.reach(self.process, Boundary::ActionBegun, "remove an export").await;
        match failure {
            Some(Failure::DoneUnacknowledged) | None => {}
            Some(_) => return Err(io::Error::other("injected fault: the file is not removed")),
        }
        self.exec.sleep(self.process, self.span()).await;
        self.scratch.files.lock().remove(path);
        let _the_far_side_does_not_fail = self.exec.reach(self.process, Boundary::ActionDone, "remove an export").await;
        match failure {
            Some(_) => Err(io::Error::other("injected fault: the file is removed but a failure is reported")),
            None => Ok(()),
        }
    }
}
