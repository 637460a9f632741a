//! Admission control and queueing for imports.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::image::Project;

/// The maximum number of concurrent web imports per service. Others wait; each needs as much memory as an upload.
const FETCHES_MAX: usize = 8;
/// The same per project, so that a project with slow sources does not starve the others.
const PROJECT_FETCHES_MAX: usize = 4;
/// The maximum number of unfinished imports per service. More are rejected.
const ACCEPTED_MAX: usize = 1000;
/// The same per project, so that a project with waiting imports does not starve the others.
const PROJECT_ACCEPTED_MAX: usize = 50;

/// The limits of the service, and of each project with an unfinished import.
pub(crate) struct ImportQueue {
    all: ImportLimits,
    by_project: Mutex<BTreeMap<Project, ImportLimits>>,
}

/// The limit that rejects an import.
pub(crate) struct QueueFull {
    pub(crate) max: usize,
    pub(crate) scope: &'static str,
}

/// Limits on accepted and on running imports.
#[derive(Clone)]
struct ImportLimits {
    accepted: Arc<Semaphore>,
    running: Arc<Semaphore>,
}

/// Permits for one accepted import: of its project, and of the service.
pub(crate) type ImportPermit = [OwnedSemaphorePermit; 2];

impl ImportLimits {
    fn new(accepted: usize, running: usize) -> ImportLimits {
        ImportLimits { accepted: Arc::new(Semaphore::new(accepted)), running: Arc::new(Semaphore::new(running)) }
    }

    fn is_used(&self) -> bool {
        Arc::strong_count(&self.accepted) > 1 || Arc::strong_count(&self.running) > 1
    }
}

impl Default for ImportQueue {
    fn default() -> ImportQueue {
        ImportQueue { all: ImportLimits::new(ACCEPTED_MAX, FETCHES_MAX), by_project: Mutex::default() }
    }
}

impl ImportQueue {
    fn of(&self, project: &Project) -> ImportLimits {
        let mut by_project = self.by_project.lock();
        by_project.retain(|_, limits| limits.is_used());
        let new = || ImportLimits::new(PROJECT_ACCEPTED_MAX, PROJECT_FETCHES_MAX);
        by_project.entry(project.clone()).or_insert_with(new).clone()
    }

    /// Admits one more import of this project.
    pub(crate) fn accept(&self, project: &Project) -> Result<ImportPermit, QueueFull> {
        let busy = |max, scope| move |_| QueueFull { max, scope };
        let own = self.of(project).accepted.try_acquire_owned();
        let own = own.map_err(busy(PROJECT_ACCEPTED_MAX, "this project"))?;
        let all = Arc::clone(&self.all.accepted).try_acquire_owned();
        Ok([own, all.map_err(busy(ACCEPTED_MAX, "all projects"))?])
    }

    /// Waits for permits to run an import of this project.
    pub(crate) async fn acquire_running(&self, project: &Project) -> [Option<OwnedSemaphorePermit>; 2] {
        let own = self.of(project).running;
        // Only closing the semaphores could end the wait, and they are never closed.
        [own.acquire_owned().await.ok(), Arc::clone(&self.all.running).acquire_owned().await.ok()]
    }
}
