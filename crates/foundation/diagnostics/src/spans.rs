//! The spans of failed operations, retained across restarts, and the spans in a bundle.
//!
//! When a span of an operation fails, the process copies all spans of that trace from its ring to a file, and later ones as
//! they end. A coordinator also fetches those of other control processes, which do not learn of the failure. A successful
//! request costs one lookup for each span.

mod fetch;
mod file;
mod files;
#[cfg(test)]
mod tests;
mod traces;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use proto::telemetry::v1::Span;
use telemetry::{Query, Record, Ring, SpanArchive, TraceId};
use tokio::sync::Notify;

use self::file::SpanFile;
use self::traces::Traces;

pub use self::fetch::fetch_from_peers;
pub use self::files::SpanFiles;

/// Under a flood of failures, further traces are skipped until the next write.
const CHANGED_TRACES_MAX: usize = 256;
/// The pause between two writes.
const WRITE_PAUSE: Duration = Duration::from_millis(10);
const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(5);

/// The failed traces of one process.
#[derive(Default)]
pub struct FailedTraces {
    state: Mutex<ArchiveState>,
    wake_writer: Notify,
    wake_fetcher: Notify,
}

#[derive(Default)]
struct ArchiveState {
    traces: Traces,
    /// Traces with new spans in the ring.
    changed: BTreeSet<TraceId>,
    /// Traces that may have new spans in other processes.
    unfetched: BTreeSet<TraceId>,
    unwritten: Vec<Span>,
}

impl FailedTraces {
    /// Loads the traces in the process's directory `dir`, and retains those that fail in `ring` from now on.
    pub fn start(ring: &Arc<Ring>, dir: &Path) -> Arc<FailedTraces> {
        let (archive, file) = FailedTraces::load(dir);
        ring.archive_to(Arc::clone(&archive) as Arc<dyn SpanArchive>);
        ring.world().spawn("failed traces", Arc::clone(&archive).write_changes(Arc::clone(ring), file));
        archive
    }

    /// The traces of a stopped process.
    pub fn read_only(dir: &Path) -> Arc<FailedTraces> {
        FailedTraces::load(dir).0
    }

    fn load(dir: &Path) -> (Arc<FailedTraces>, SpanFile) {
        let (file, spans) = SpanFile::read(dir.join("spans"));
        let archive = FailedTraces::default();
        archive.state.lock().traces.add(spans);
        (Arc::new(archive), file)
    }

    fn add(&self, spans: Vec<Span>) {
        let mut state = self.state.lock();
        let added = state.traces.add(spans);
        state.unwritten.extend(added);
    }

    async fn write_changes(self: Arc<Self>, ring: Arc<Ring>, mut file: SpanFile) {
        let world = ring.world();
        loop {
            self.wake_writer.notified().await;
            let changed = self.state.lock().changed.clone();
            // Marked as retained first, so that a span that ends during the search counts as a change again.
            self.state.lock().begin(&changed);
            let records = ring.select(|record| changed.contains(&record.trace));
            self.add(records.into_iter().map(Into::into).collect());
            let unwritten = std::mem::take(&mut self.state.lock().unwritten);
            let all = || self.state.lock().traces.all().cloned().collect();
            if let Err(error) = file.write(world, &unwritten, all).await {
                tracing::warn!(error, "the spans of failed operations cannot be saved; a restart loses them");
                world.sleep(PAUSE_AFTER_ERROR).await;
            }
            world.sleep(WRITE_PAUSE).await;
        }
    }
}

impl ArchiveState {
    fn begin(&mut self, traces: &BTreeSet<TraceId>) {
        for trace in traces {
            self.changed.remove(trace);
            self.traces.reserve(*trace);
        }
    }
}

/// Whether a step of an operation has failed, here or in a call. Conflicts of commits are routine.
fn is_failure(record: &Record) -> bool {
    let is_commit = || ["commit", "take over"].contains(&record.name) || record.name.starts_with("/mainstay.store.");
    record.error.is_some() && record.operation.is_some() && !is_commit()
}

impl SpanArchive for FailedTraces {
    fn offer(&self, record: &Record) {
        let mut state = self.state.lock();
        if !state.traces.has_space(record.trace).unwrap_or_else(|| is_failure(record)) {
            return;
        }
        let ArchiveState { changed, unfetched, .. } = &mut *state;
        for traces in [changed, unfetched].into_iter().filter(|traces| traces.len() < CHANGED_TRACES_MAX) {
            traces.insert(record.trace);
        }
        self.wake_writer.notify_one();
        self.wake_fetcher.notify_one();
    }

    fn find(&self, query: &Query) -> Vec<Span> {
        self.state.lock().traces.find(query)
    }
}
