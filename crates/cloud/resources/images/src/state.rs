//! The in-memory state that an image service's uploads, replica operations and reconciler share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use blobstore::Sha256;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::sync::oneshot::error::RecvError;
use tokio::sync::{Notify, Semaphore};
use world::Mono;

/// Blobs that one service pulls or drops at the same time.
pub(crate) const PULLS_MAX: usize = 4;

/// The in-memory state of an image service's blob operations.
pub(crate) struct ReconcilerState {
    /// Reference counts of pinned blobs, which must not be removed even if no image references them.
    pub(crate) pins: Mutex<BTreeMap<Sha256, usize>>,
    /// Blobs that this service was asked to hold, until an image references them, with the time of the request.
    pub(crate) awaiting: Mutex<BTreeMap<Sha256, (Mono, BlobPin)>>,
    /// Blobs whose removal has begun. After a failure their files may have no record, so no pass would find them.
    pub(crate) removing: Mutex<BTreeSet<Sha256>>,
    /// Permits for pulls.
    pub(crate) pulls: Semaphore,
    /// Wakes the reconciler after something has ended.
    pub(crate) wakeup: Arc<Notify>,
    /// Uploads to buckets in progress, by blob and bucket.
    pub(crate) bucket_uploads: Mutex<BTreeMap<(Sha256, String), BucketUpload>>,
    pub(crate) busy: Mutex<TaskState>,
    /// The tokens of uploads that this service receives.
    pub(crate) live: Mutex<BTreeSet<String>>,
}

impl Default for ReconcilerState {
    fn default() -> ReconcilerState {
        ReconcilerState {
            pins: Mutex::default(),
            awaiting: Mutex::default(),
            removing: Mutex::default(),
            pulls: Semaphore::new(PULLS_MAX),
            wakeup: Arc::default(),
            bucket_uploads: Mutex::default(),
            busy: Mutex::default(),
            live: Mutex::default(),
        }
    }
}

/// The reconciler's running tasks, and those that await a retry.
#[derive(Default)]
pub(crate) struct TaskState {
    pub(crate) running: BTreeSet<Sha256>,
    pub(crate) retry_at: BTreeMap<Sha256, Mono>,
}

/// An upload to a bucket, shared by all its waiters.
pub(crate) type BucketUpload = Shared<BoxFuture<'static, Result<Result<(), String>, RecvError>>>;

/// Registers an upload to this service until dropped.
///
/// The commit that claims an image can succeed although its caller saw an unknown outcome. Then no task receives that
/// upload, and the next pass finds it dead.
pub(crate) struct ActiveUpload {
    token: String,
    state: Arc<ReconcilerState>,
}

impl ActiveUpload {
    pub(crate) fn new(state: &Arc<ReconcilerState>, token: &str) -> ActiveUpload {
        state.live.lock().insert(token.to_owned());
        ActiveUpload { token: token.to_owned(), state: Arc::clone(state) }
    }
}

impl Drop for ActiveUpload {
    fn drop(&mut self) {
        self.state.live.lock().remove(&self.token);
        self.state.wakeup.notify_one();
    }
}

/// Protects a blob from removal while no image references it.
pub(crate) struct BlobPin {
    state: Weak<ReconcilerState>,
    hash: Sha256,
}

impl BlobPin {
    pub(crate) fn new(state: &Arc<ReconcilerState>, hash: Sha256) -> BlobPin {
        *state.pins.lock().entry(hash).or_default() += 1;
        BlobPin { state: Arc::downgrade(state), hash }
    }
}

impl Drop for BlobPin {
    fn drop(&mut self) {
        let Some(state) = self.state.upgrade() else { return };
        let mut pins = state.pins.lock();
        if let Some(count) = pins.get_mut(&self.hash) {
            *count -= 1;
            if *count == 0 {
                pins.remove(&self.hash);
            }
        }
        drop(pins);
        state.wakeup.notify_one();
    }
}
