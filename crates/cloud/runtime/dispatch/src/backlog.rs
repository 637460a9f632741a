//! The backlog of accepted operations by project, as back-pressure for the API.
//!
//! Each API process follows the operations of the whole cell in its view, so the bounds hold across processes, apart from
//! the requests in flight. Nothing is stored, and no process is asked. `ledger` has the rules.
//!
//! Out of scope: queuing and refusing requests (`api-admission`); the order in which operations run (`coordinator`).

mod ledger;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use coordinator::queue::project_of;
use coordinator::record::PREFIX;
use coordinator::{JournalEntry, Operation, OperationId};
use parking_lot::Mutex;
use store::{CompleteView, Entry, Event, Key, KeyRange, Reader, Record, Revision, View, WatchError};
use throttle::{Load, Report, Subject};
use tokio::sync::{Notify, watch};
use world::{Mono, World};

use ledger::Ledger;
pub use ledger::{CELL_MAX, PROJECT_MAX, Refusal};

/// The workflow whose start is paced. Its first step only uses the store, so a boot without a journal entry waits for the
/// control plane, not for a node. The other workflows act on existing resources, one operation for each.
pub const PACED_KIND: &str = "server.boot";

/// The name of this limit in the [`Report`].
const LIMIT: &str = "backlog";

/// How often a project without room is reconsidered while no operation changes.
const RECHECK: Duration = Duration::from_millis(250);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The unfinished operations of a cell.
pub struct Backlog {
    world: World,
    report: Report,
    state: Mutex<State>,
    /// Notified when [`State::is_awaited`] is set.
    awaited: Notify,
    changes: watch::Sender<u64>,
}

#[derive(Default)]
struct State {
    ledger: Ledger,
    /// Whether a project was found without room since the latest change.
    is_awaited: bool,
}

impl Backlog {
    /// Follows the operations in `view` until the process ends. Every project has room until the view is loaded.
    pub fn start(world: &World, view: &Arc<View>, report: &Report) -> Arc<Backlog> {
        let backlog = Arc::new(Backlog {
            world: world.clone(),
            report: report.clone(),
            state: Mutex::default(),
            awaited: Notify::new(),
            changes: watch::Sender::new(0),
        });
        let measured = Arc::downgrade(&backlog);
        report.gauge(LIMIT, move || {
            let (running, queued) = measured.upgrade().map_or((0, 0), |backlog| backlog.state.lock().ledger.totals());
            Load { limit: CELL_MAX as u64, running: running as u64, queued: queued as u64 }
        });
        world.spawn("backlog", Arc::clone(&backlog).follow(Arc::clone(view)));
        world.spawn("backlog recheck", Arc::clone(&backlog).recheck());
        backlog
    }

    /// The number of operations that `project` may start now. At zero, its creates should wait for [`Backlog::changed`].
    pub fn room(&self, project: &str) -> usize {
        let (now, mut state) = (self.world.now(), self.state.lock());
        let room = state.ledger.room(now, project);
        if room == 0 && !std::mem::replace(&mut state.is_awaited, true) {
            self.awaited.notify_one();
        }
        room
    }

    /// The refusal of a create of `project` that would be behind `waiting` others. It is counted in the [`Report`].
    pub fn refusal(&self, project: &str, waiting: usize) -> Refusal {
        let now = self.world.now();
        self.report.refused(now, LIMIT, Subject::Project(project.to_owned()));
        self.state.lock().ledger.refusal(now, project, waiting + 1)
    }

    /// Waits until a project without room may have some. `seen` is the previous result, or zero.
    pub async fn changed(&self, seen: u64) -> u64 {
        self.changes.subscribe().wait_for(|changes| *changes > seen).await.map_or(seen, |changes| *changes)
    }

    /// Counts `count` operations that one request is about to start, unless they exceed a hard bound.
    pub fn reserve(self: &Arc<Self>, project: &str, count: usize) -> Result<Reservation, Refusal> {
        if self.state.lock().ledger.reserve(project, count) {
            return Ok(Reservation { backlog: Arc::clone(self), project: project.to_owned(), left: count });
        }
        Err(self.refusal(project, count.saturating_sub(1)))
    }

    /// Applies `change`, and wakes the callers of [`Backlog::changed`] if a project had no room.
    fn change(&self, change: impl FnOnce(&mut Ledger, Mono)) {
        let (now, mut state) = (self.world.now(), self.state.lock());
        change(&mut state.ledger, now);
        if std::mem::take(&mut state.is_awaited) {
            self.changes.send_modify(|changes| *changes += 1);
        }
    }

    /// Room also returns when operations make no progress.
    async fn recheck(self: Arc<Self>) {
        loop {
            self.awaited.notified().await;
            self.world.sleep(RECHECK).await;
            self.change(|_, _| {});
        }
    }

    async fn follow(self: Arc<Self>, view: Arc<View>) {
        let view = view.complete().await;
        let mut seen = self.load(&view);
        loop {
            let error = self.watch(&view, &mut seen).await;
            self.world.sleep(RETRY_PAUSE).await;
            if let WatchError::Compacted { .. } = error {
                seen = self.load(&view);
            }
        }
    }

    /// Replaces the ledger's operations with those in the view. Returns their revision.
    fn load(&self, view: &CompleteView) -> Revision {
        let (entries, revision) = view.peek(|reader| {
            let entries = reader.range(Operation::all()).map(|(key, entry)| (key.clone(), entry.clone()));
            (entries.collect::<Vec<_>>(), reader.revision())
        });
        let operations =
            entries.iter().filter_map(|(key, entry)| AcceptedOperation::of(view, key, entry)).map(|accepted| {
                let is_new = |reader: &Reader<'_>| reader.range(JournalEntry::of(accepted.id)).next().is_none();
                AcceptedOperation { is_paced: accepted.is_paced && view.peek(is_new), ..accepted }
            });
        let operations: Vec<AcceptedOperation> = operations.collect();
        self.change(|ledger, now| {
            ledger.clear_operations();
            operations.iter().for_each(|it| ledger.accepted(now, it.id, &it.project, it.is_paced));
        });
        revision
    }

    async fn watch(&self, view: &View, seen: &mut Revision) -> WatchError {
        let mut watch = match view.store().watch(&KeyRange::prefix(PREFIX.as_bytes()), *seen).await {
            Ok(watch) => watch,
            Err(error) => return error,
        };
        loop {
            match watch.next().await {
                Ok(batches) => self.change(|ledger, now| {
                    for batch in &batches {
                        *seen = batch.revision;
                        batch.events.iter().for_each(|event| apply(view, ledger, now, event));
                    }
                }),
                Err(error) => return error,
            }
        }
    }
}

/// The ledger's view of an operation's record.
struct AcceptedOperation {
    id: OperationId,
    /// Empty if it names none.
    project: String,
    is_paced: bool,
}

impl AcceptedOperation {
    fn of(view: &View, key: &Key, entry: &Entry) -> Option<AcceptedOperation> {
        let id = id_in(key, Operation::TABLE)?;
        let operation = view.decoded::<Operation>(entry.record()?).ok()?;
        let project = project_of(&operation).unwrap_or_default();
        Some(AcceptedOperation { id, project, is_paced: operation.kind == PACED_KIND })
    }
}

/// The operation that `key` belongs to, if it is in `table`.
fn id_in(key: &Key, table: &str) -> Option<OperationId> {
    let rest = std::str::from_utf8(key.as_bytes().strip_prefix(table.as_bytes())?).ok()?;
    rest.split('/').next()?.parse().ok()
}

fn apply(view: &View, ledger: &mut Ledger, now: Mono, Event { key, entry }: &Event) {
    match entry {
        None => id_in(key, Operation::TABLE).into_iter().for_each(|id| ledger.ended(now, id)),
        Some(entry) => match AcceptedOperation::of(view, key, entry) {
            Some(it) => ledger.accepted(now, it.id, &it.project, it.is_paced),
            None => id_in(key, JournalEntry::TABLE).into_iter().for_each(|id| ledger.started(now, id)),
        },
    }
}

/// Operations that a request has yet to start. Dropping it releases the rest.
#[must_use]
pub struct Reservation {
    backlog: Arc<Backlog>,
    project: String,
    left: usize,
}

impl Reservation {
    /// Releases one operation, which is in the store now and counts from there.
    pub fn use_one(&mut self) {
        self.release(self.left.min(1));
    }

    fn release(&mut self, count: usize) {
        self.left -= count;
        self.backlog.change(|ledger, _| ledger.release(&self.project, count));
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release(self.left);
    }
}
