//! A folder of files, with one thread that does the blocking I/O for all callers.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use super::log::{OWNERS_ONLY, classify, sync_dir};
use crate::{DiskError, Folder};

/// The queue length of the folder's thread. When the queue is full a caller waits.
const WAITING_JOBS_MAX: usize = 64;
/// The lock file. Names that begin with a dot are not listed.
const LOCK: &str = ".lock";
/// The content of a replacement in progress.
const INCOMING: &str = ".incoming";

type Job = Box<dyn FnOnce(&Path) + Send>;

pub(super) struct OsFolder {
    path: PathBuf,
    jobs: mpsc::Sender<Job>,
    _lock: File,
}

impl OsFolder {
    /// `None` if the folder is locked.
    pub(super) fn open(path: PathBuf) -> io::Result<Option<OsFolder>> {
        create(&path)?;
        let lock = writable().truncate(false).open(path.join(LOCK))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Ok(None),
            Err(TryLockError::Error(error)) => return Err(error),
        }
        let (jobs, mut inbox) = mpsc::channel::<Job>(WAITING_JOBS_MAX);
        let dir = path.clone();
        std::thread::Builder::new().name("folder".into()).spawn(move || {
            while let Some(job) = inbox.blocking_recv() {
                job(&dir);
            }
        })?;
        Ok(Some(OsFolder { path, jobs, _lock: lock }))
    }

    /// Runs `work` on the thread, with the paths of the folder and of the file `name`.
    async fn run<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Path, &Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, DiskError> {
        let file = self.path.join(name);
        let shown = file.display().to_string();
        let (done, result) = oneshot::channel();
        let sent = self.jobs.send(Box::new(move |dir: &Path| drop(done.send(work(dir, &file))))).await.is_ok();
        let result = if sent { result.await.ok() } else { None };
        let result = result.unwrap_or_else(|| Err(io::Error::other("the folder's thread has ended")));
        result.map_err(|error| classify(&shown, &error))
    }
}

fn writable() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).create(true).mode(OWNERS_ONLY);
    options
}

/// Creates the folder durably, unless it exists.
fn create(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    dir.parent().filter(|parent| !parent.as_os_str().is_empty()).map_or(Ok(()), sync_dir)
}

/// Maps the error of an absent file to `None`.
fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

#[async_trait]
impl Folder for OsFolder {
    async fn list(&self) -> Result<BTreeMap<String, u64>, DiskError> {
        self.run("", |dir, _| {
            let mut files = BTreeMap::new();
            for entry in if_present(std::fs::read_dir(dir))?.into_iter().flatten() {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                let metadata = if_present(std::fs::metadata(entry.path()))?;
                if let Some(metadata) = metadata.filter(|it| it.is_file() && !name.starts_with('.')) {
                    files.insert(name, metadata.len());
                }
            }
            Ok(files)
        })
        .await
    }

    async fn read(&self, name: &str, bytes_max: u64) -> Result<Option<Bytes>, DiskError> {
        self.run(name, move |_, path| {
            let Some(file) = if_present(File::open(path))? else { return Ok(None) };
            let mut content = Vec::with_capacity(usize::try_from(file.metadata()?.len().min(bytes_max)).unwrap_or(0));
            file.take(bytes_max).read_to_end(&mut content)?;
            Ok(Some(content.into()))
        })
        .await
    }

    async fn append(&self, name: &str, size: u64, data: Bytes) -> Result<bool, DiskError> {
        self.run(name, move |dir, path| {
            if if_present(std::fs::metadata(path))?.map_or(0, |metadata| metadata.len()) != size {
                return Ok(false);
            }
            create(dir)?;
            let mut file = writable().append(true).open(path)?;
            if let Err(error) = file.write_all(&data).and_then(|()| file.sync_data()) {
                file.set_len(size)?;
                return Err(error);
            }
            if size == 0 {
                sync_dir(dir)?;
            }
            Ok(true)
        })
        .await
    }

    async fn sync(&self, name: &str) -> Result<(), DiskError> {
        self.run(name, |dir, path| File::open(path)?.sync_all().and_then(|()| sync_dir(dir))).await
    }

    async fn replace(&self, name: &str, data: Bytes) -> Result<(), DiskError> {
        self.run(name, move |dir, path| {
            create(dir)?;
            let incoming = dir.join(INCOMING);
            let mut file = writable().truncate(true).open(&incoming)?;
            file.write_all(&data)?;
            file.sync_all()?;
            std::fs::rename(incoming, path)?;
            sync_dir(dir)
        })
        .await
    }

    async fn remove(&self, name: &str) -> Result<(), DiskError> {
        self.run(name, |_, path| if_present(std::fs::remove_file(path)).map(drop)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn folder_is_exclusive_and_appends_check_the_size() {
        let path = std::env::temp_dir().join(format!("mainstay-folder-{}", std::process::id()));
        let folder = OsFolder::open(path.clone()).unwrap().unwrap();
        assert!(OsFolder::open(path.clone()).unwrap().is_none());
        assert_eq!(folder.append("a", 0, "one".into()).await, Ok(true));
        assert_eq!(folder.append("a", 2, "refused".into()).await, Ok(false));
        assert_eq!(folder.append("a", 3, "two".into()).await, Ok(true));
        assert_eq!(folder.read("a", 5).await, Ok(Some("onetw".into())));
        folder.replace("b", "x".into()).await.unwrap();
        assert_eq!(folder.list().await, Ok([("a".into(), 6), ("b".into(), 1)].into()));
        folder.remove("a").await.unwrap();
        assert_eq!(folder.read("a", 5).await, Ok(None));
        std::fs::remove_dir_all(&path).unwrap();
    }
}
