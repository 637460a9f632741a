//! Limits on concurrent uploads, and on the threads that hash their data.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::image::Project;

/// One project may use one in this many of the service's slots.
const PROJECT_SHARE: usize = 4;

/// The slots of the service, and of each project with an upload.
pub(crate) struct UploadSlots {
    all: Arc<Semaphore>,
    project_max: usize,
    by_project: Mutex<BTreeMap<Option<Project>, Arc<Semaphore>>>,
    /// A permit for each thread that hashes. One core is left for requests.
    pub(crate) hashing: Semaphore,
}

impl UploadSlots {
    pub(crate) fn new(uploads_max: usize) -> UploadSlots {
        let cores = std::thread::available_parallelism().map_or(2, usize::from).max(2);
        UploadSlots {
            all: Arc::new(Semaphore::new(uploads_max)),
            project_max: uploads_max.div_ceil(PROJECT_SHARE),
            by_project: Mutex::default(),
            hashing: Semaphore::new(cores - 1),
        }
    }

    fn of(&self, project: Option<&Project>) -> Arc<Semaphore> {
        let mut by_project = self.by_project.lock();
        by_project.retain(|_, slots| Arc::strong_count(slots) > 1);
        Arc::clone(by_project.entry(project.cloned()).or_insert_with(|| Arc::new(Semaphore::new(self.project_max))))
    }

    /// Waits for a slot of `project`, and then for one of the service.
    pub(crate) async fn acquire(&self, project: Option<&Project>) -> [Option<OwnedSemaphorePermit>; 2] {
        // The semaphores are never closed.
        [self.of(project).acquire_owned().await.ok(), Arc::clone(&self.all).acquire_owned().await.ok()]
    }

    /// The limit that an upload waits for.
    pub(crate) fn reached_limit(&self, uploads_max: usize) -> usize {
        if self.all.available_permits() == 0 { uploads_max } else { self.project_max }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn one_project_cannot_take_every_slot() {
        let (slots, busy) = (UploadSlots::new(64), Project::new("busy"));
        let mut held: Vec<_> = std::iter::from_fn(|| slots.acquire(Some(&busy)).now_or_never()).collect();
        assert_eq!((held.len(), slots.reached_limit(64)), (16, 16));
        assert!(slots.acquire(Some(&Project::new("quiet"))).now_or_never().is_some());
        held.pop();
        assert!(slots.acquire(Some(&busy)).now_or_never().is_some());
    }
}
