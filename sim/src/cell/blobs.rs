//! The directories of image services: blobs that outlive them, in memory and on simulated time.
//!
//! Each API process has its own. A second process of the same name that starts while the first is still alive gets
//! another one, and a later process finds the content of both, as in the home of a real process.
//!
//! A directory provides the guarantees that `images` needs: a write is durable when the call returns, a rename is
//! atomic, and an interrupted write is invisible. Each change is a pair of boundaries.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use images::Buckets;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, RenameOptions, Result, UploadPart,
};
use parking_lot::Mutex;

use super::Daemon;
use crate::disk::DiskFault;
use crate::exec::points::{Boundary, Failure};
use crate::exec::{Exec, Process};
use crate::rng::Rng;

/// The range of a change's duration, in microseconds.
const CHANGE_US: (u64, u64) = (500, 60_000);

/// The prefix of complete blobs.
pub const BLOBS: &str = "blobs/";

/// All directories of a cell.
pub struct ImageDirs {
    seed: u64,
    slots: Mutex<BTreeMap<Daemon, Vec<DirSlot>>>,
    /// A bucket, which all image services reach.
    bucket: Option<Arc<ImageDir>>,
    rng: Mutex<Rng>,
}

struct DirSlot {
    dir: Arc<ImageDir>,
    /// Its current or last owner.
    of: Option<Process>,
}

impl ImageDirs {
    /// Only one directory, for `first`, with this blob in it.
    pub(super) fn new(
        seed: u64,
        (first, sha256, content): (Daemon, &str, &'static [u8]),
        has_bucket: bool,
    ) -> ImageDirs {
        let dir = ImageDir::new(seed, &format!("{first}.0"));
        let path = Path::from(format!("{BLOBS}{sha256}"));
        let put = dir.files.put(&path, Bytes::from_static(content).into());
        put.now_or_never().and_then(Result::ok).expect("an in-memory put completes at once");
        let slots = BTreeMap::from([(first, vec![DirSlot { dir, of: None }])]);
        let bucket = has_bucket.then(|| ImageDir::new(seed, "bucket"));
        ImageDirs { seed, slots: Mutex::new(slots), bucket, rng: Mutex::new(Rng::new(seed, "image directories")) }
    }

    /// The bucket, if there is one, as `process` reaches it.
    pub(super) fn bucket(&self, exec: &Exec, process: Process) -> Option<ProcessDir> {
        self.bucket.clone().map(|dir| ProcessDir { dir, exec: exec.clone(), process })
    }

    /// Everything in the bucket, by path.
    pub async fn in_bucket(&self) -> BTreeMap<String, Bytes> {
        match &self.bucket {
            Some(bucket) => bucket.content().await,
            None => BTreeMap::new(),
        }
    }

    /// Assigns a free directory to `process`, and returns the ids of all directories that were merged into it.
    pub(super) async fn take(&self, exec: &Exec, daemon: Daemon, process: Process) -> (Arc<ImageDir>, Vec<String>) {
        let (own, left) = {
            let mut slots = self.slots.lock();
            let slots = slots.entry(daemon).or_default();
            let mut free: Vec<usize> = (0..slots.len())
                .filter(|at| slots[*at].of.is_none_or(|of| of == process || !exec.is_alive(of)))
                .collect();
            if free.is_empty() {
                free.push(slots.len());
                let dir = ImageDir::new(self.seed, &format!("{daemon}.{}", slots.len()));
                slots.push(DirSlot { dir, of: None });
            }
            let left: Vec<_> = free[1..].iter().map(|at| Arc::clone(&slots[*at].dir)).collect();
            let own = &mut slots[free[0]];
            own.of = Some(process);
            (Arc::clone(&own.dir), left)
        };
        let mut ids = vec![own.id.clone()];
        for dir in left {
            for (path, content) in dir.content().await {
                let (from, to) = (Path::from(path.as_str()), Path::from(path.as_str()));
                if path.starts_with(BLOBS) && own.files.put(&to, content.into()).await.is_ok() {
                    let _memory_removes_everything = dir.files.delete(&from).await;
                }
            }
            ids.push(dir.id.clone());
        }
        (own, ids)
    }

    /// The owner and the content of each directory, by path.
    pub async fn content(&self) -> Vec<(Daemon, BTreeMap<String, Bytes>)> {
        let dirs: Vec<_> = {
            let slots = self.slots.lock();
            let all =
                slots.iter().flat_map(|(daemon, slots)| slots.iter().map(|slot| (*daemon, Arc::clone(&slot.dir))));
            all.collect()
        };
        let mut content = Vec::new();
        for (daemon, dir) in dirs {
            content.push((daemon, dir.content().await));
        }
        content
    }

    /// Flips a bit of the blob at `path` in the directories of `daemon`, or removes it there.
    pub async fn damage(&self, daemon: Daemon, path: &str, removes: bool) {
        let dirs: Vec<_> = self.slots.lock().get(&daemon).into_iter().flatten().map(|it| Arc::clone(&it.dir)).collect();
        for dir in dirs {
            let Some(mut bytes) = dir.content().await.remove(path).map(Vec::from) else { continue };
            bytes[0] ^= 1;
            let path = Path::from(path);
            let done = if removes {
                dir.files.delete(&path).await
            } else {
                dir.files.put(&path, bytes.into()).await.map(drop)
            };
            done.expect("memory does not fail");
        }
    }

    /// The next change of one of them, drawn from the seed, fails.
    pub fn fail_next(&self, fault: DiskFault) {
        let slots = self.slots.lock();
        let dirs: Vec<_> = slots.values().flatten().map(|slot| &slot.dir).chain(&self.bucket).cloned().collect();
        *self.rng.lock().pick(&dirs).fail_next.lock() = Some(fault);
    }

    /// Clears all faults.
    pub(super) fn heal(&self) {
        let slots = self.slots.lock();
        slots.values().flatten().map(|slot| &slot.dir).chain(&self.bucket).for_each(|dir| *dir.fail_next.lock() = None);
    }
}

/// A directory, which belongs to a name rather than to a process.
pub(super) struct ImageDir {
    id: String,
    files: Arc<InMemory>,
    rng: Mutex<Rng>,
    fail_next: Mutex<Option<DiskFault>>,
}

impl ImageDir {
    fn new(seed: u64, id: &str) -> Arc<ImageDir> {
        let rng = Mutex::new(Rng::new(seed, &format!("image directory {id}")));
        Arc::new(ImageDir { id: id.to_owned(), files: Arc::new(InMemory::new()), rng, fail_next: Mutex::default() })
    }

    async fn content(&self) -> BTreeMap<String, Bytes> {
        let metas: Vec<ObjectMeta> = self.files.list(None).try_collect().await.unwrap_or_default();
        let mut content = BTreeMap::new();
        for meta in metas {
            if let Ok(found) = self.files.get(&meta.location).await
                && let Ok(bytes) = found.bytes().await
            {
                content.insert(meta.location.to_string(), bytes);
            }
        }
        content
    }
}

/// One process's access to it.
#[derive(Clone)]
pub(super) struct ProcessDir {
    pub(super) dir: Arc<ImageDir>,
    pub(super) exec: Exec,
    pub(super) process: Process,
}

fn failed(kind: io::ErrorKind, text: &'static str) -> Error {
    Error::Generic { store: "simulated", source: io::Error::new(kind, text).into() }
}

impl ProcessDir {
    async fn with_faults<T>(&self, name: &str, action: impl Future<Output = Result<T>>) -> Result<T> {
        let swept = self.exec.reach(self.process, Boundary::ActionBegun, name).await;
        let ordered = self.dir.fail_next.lock().take().map(|fault| match fault {
            DiskFault::Full => Failure::Refused,
            DiskFault::Failed | DiskFault::Unreadable => Failure::NotDone,
        });
        let failure = swept.or(ordered);
        let span = self.dir.rng.lock().span_nanos(CHANGE_US.0, CHANGE_US.1);
        self.exec.sleep(self.process, span).await;
        match failure {
            Some(Failure::Refused) => return Err(failed(io::ErrorKind::StorageFull, "no space")),
            Some(Failure::NotDone | Failure::DoneLate | Failure::DoneAgain) => {
                return Err(failed(io::ErrorKind::Other, "injected fault: the change failed"));
            }
            Some(Failure::DoneUnacknowledged) | None => {}
        }
        let result = action.await;
        let _the_far_side_does_not_fail = self.exec.reach(self.process, Boundary::ActionDone, name).await;
        match failure {
            Some(_) => result
                .and(Err(failed(io::ErrorKind::Other, "injected fault: the change succeeded but reported a failure"))),
            None => result,
        }
    }
}

impl fmt::Debug for ProcessDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ProcessDir")
    }
}

impl fmt::Display for ProcessDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the simulated image directory")
    }
}

impl Buckets for ProcessDir {
    fn open(&self, _: &str) -> std::result::Result<Arc<dyn ObjectStore>, String> {
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait]
impl ObjectStore for ProcessDir {
    async fn put_opts(&self, location: &Path, payload: PutPayload, opts: PutOptions) -> Result<PutResult> {
        self.with_faults("put a blob", self.dir.files.put_opts(location, payload, opts)).await
    }

    async fn put_multipart_opts(&self, location: &Path, opts: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        let upload = self.dir.files.put_multipart_opts(location, opts).await?;
        Ok(Box::new(Upload { dir: self.clone(), upload }))
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.dir.files.get_opts(location, options).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let dir = self.clone();
        let deleted = locations.then(move |location| {
            let dir = dir.clone();
            async move {
                let location = location?;
                dir.with_faults("remove a blob", dir.dir.files.delete(&location)).await?;
                Ok(location)
            }
        });
        deleted.boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.dir.files.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.dir.files.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.with_faults("copy a blob", self.dir.files.copy_opts(from, to, options)).await
    }

    async fn rename_opts(&self, from: &Path, to: &Path, options: RenameOptions) -> Result<()> {
        // The in-memory store never waits, so this is atomic.
        self.with_faults("name a blob", self.dir.files.rename_opts(from, to, options)).await
    }
}

/// An upload in progress, invisible until it is complete.
#[derive(Debug)]
struct Upload {
    dir: ProcessDir,
    upload: Box<dyn MultipartUpload>,
}

#[async_trait]
impl MultipartUpload for Upload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let (dir, put) = (self.dir.clone(), self.upload.put_part(data));
        async move {
            let span = dir.dir.rng.lock().span_nanos(CHANGE_US.0, CHANGE_US.1);
            dir.exec.sleep(dir.process, span).await;
            put.await
        }
        .boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        self.dir.with_faults("receive a blob", self.upload.complete()).await
    }

    async fn abort(&mut self) -> Result<()> {
        self.upload.abort().await
    }
}
