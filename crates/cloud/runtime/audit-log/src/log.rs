//! Entries that no commit carries: changes outside the store, logins, sessions and refusals.
//!
//! The last three are written in the background, so that no login depends on the store accepting writes. They wait in memory
//! until it does; a crash loses them, and the counts of the current window. Nothing runs while there are no events.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use proto::audit::state::v1::{Entry, Outcome, Resource};
use store::{DecideError, Record, View};
use world::origin::Origin;

use crate::catalog::Catalog;
use crate::entry::{Author, StoredEntry, resource, stored_actor};
use crate::limiter::Limiter;
use crate::resources::Describer;

/// The period for which events are limited and counted.
pub(crate) const WINDOW: Duration = Duration::from_secs(60);
/// The entries in one commit.
const BATCH_MAX: usize = 64;
/// The pause after a failed commit.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// The interval at which a stopping process checks whether its entries are written, and how often.
const FLUSH_PAUSE: Duration = Duration::from_millis(10);
const FLUSH_CHECKS_MAX: usize = 100;

/// The audit log of one process. Cloning is cheap.
#[derive(Clone)]
pub struct AuditLog(Arc<LogState>);

struct LogState {
    author: Author,
    view: Arc<View>,
    catalog: Arc<Catalog>,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    limiter: Limiter,
    /// The entries that wait for their commit. A window stays open until they are written, which bounds them.
    waiting: VecDeque<StoredEntry>,
    has_writer: bool,
    has_window: bool,
}

impl AuditLog {
    pub(crate) fn new(author: Author, view: &Arc<View>, catalog: Arc<Catalog>) -> AuditLog {
        AuditLog(Arc::new(LogState { author, view: Arc::clone(view), catalog, queue: Mutex::default() }))
    }

    /// Durably records that the current request changes `resources` outside the store. Call it before the change, so that a
    /// crash cannot leave the change without an entry.
    pub async fn record(&self, resources: Vec<Resource>) -> Result<(), DecideError> {
        let origin = world::origin::current().unwrap_or_else(|| Origin::background("change", ""));
        let entry = self.0.author.stamp(Entry { resources, ..self.0.author.entry_for(&origin, Outcome::Success) });
        self.write(&[entry]).await?;
        origin.logged.lock().has_entry = true;
        Ok(())
    }

    /// Reports the end of a request that is a login, was refused, or [acts on](world::origin::acts_on) a subject. `reason`
    /// applies unless the login has its own.
    pub fn report(&self, origin: &Origin, outcome: Outcome, reason: &str) {
        let mut event = Entry { reason: reason.to_owned(), ..self.0.author.entry_for(origin, outcome) };
        let login = origin.login.lock().clone().unwrap_or_default();
        if !login.action.is_empty() {
            (event.action, event.actor) = (login.action.to_owned(), Some(stored_actor(&login.actor)));
        }
        if !login.refusal.is_empty() {
            login.refusal.clone_into(&mut event.reason);
        }
        let Ok(view) = self.0.view.try_complete() else {
            // The entry must not wait for the load, so it has ids without names.
            event.resources = Vec::from_iter(origin.subject.get().map(|id| resource("", id, "")));
            return self.submit(event);
        };
        view.peek(|reader| {
            let describer = Describer { reader, catalog: &self.0.catalog };
            let subject =
                origin.subject.get().map(|id| describer.find_anywhere(id).unwrap_or_else(|| resource("", id, "")));
            // A part of the path that names no resource may be a secret.
            let addressed = origin.path_ids.iter().rev().filter_map(|id| describer.find_anywhere(id));
            event.resources = subject.into_iter().chain(addressed).collect();
            // The path may name the subject too.
            event.resources.dedup();
            if let Some(actor) = event.actor.as_mut().filter(|actor| actor.name.is_empty() && !actor.id.is_empty()) {
                actor.name = describer.find_or_id(store::audit::USERS, &actor.id).name;
            }
        });
        self.submit(event);
    }

    /// Reports a refusal that its sender will repeat, as for an exceeded limit. The entry names no route, resource or token,
    /// so a flood is a single event, and leaves the sender's share to its other refusals.
    pub fn report_routine_refusal(&self, origin: &Origin, action: &str, reason: &str) {
        let mut event = self.0.author.entry_for(origin, Outcome::Denied);
        action.clone_into(&mut event.action);
        reason.clone_into(&mut event.reason);
        if let Some(actor) = &mut event.actor {
            actor.credential.clear();
        }
        self.submit(event);
    }

    fn submit(&self, event: Entry) {
        let mut queue = self.0.queue.lock();
        let admitted = queue.limiter.admit(event);
        self.enqueue(&mut queue, admitted);
        if !std::mem::replace(&mut queue.has_window, true) {
            self.0.author.world.spawn("audit log window", self.clone().run_window());
        }
    }

    /// Writes the waiting entries and the current counts, for a process that stops. Waits at most a second.
    pub async fn flush(&self) {
        self.close_window(&mut self.0.queue.lock());
        for _ in 0..FLUSH_CHECKS_MAX {
            if !self.0.queue.lock().has_writer {
                return;
            }
            self.0.author.world.sleep(FLUSH_PAUSE).await;
        }
    }

    fn enqueue(&self, queue: &mut Queue, entries: impl IntoIterator<Item = Entry>) {
        queue.waiting.extend(entries.into_iter().map(|entry| self.0.author.stamp(entry)));
        if !queue.waiting.is_empty() && !std::mem::replace(&mut queue.has_writer, true) {
            self.0.author.world.spawn("audit log writer", self.clone().run_writer());
        }
    }

    fn close_window(&self, queue: &mut Queue) {
        let counts = queue.limiter.close();
        self.enqueue(queue, counts);
    }

    async fn run_window(self) {
        loop {
            self.0.author.world.sleep(WINDOW).await;
            let mut queue = self.0.queue.lock();
            if queue.waiting.len() <= BATCH_MAX {
                queue.has_window = false;
                return self.close_window(&mut queue);
            }
        }
    }

    async fn run_writer(self) {
        while let Some(batch) = self.next_batch() {
            while let Err(error) = self.write(&batch).await {
                tracing::debug!(%error, "audit log entries for logins and refusals wait for the store");
                self.0.author.world.sleep(throttle::jitter(&self.0.author.world, RETRY_PAUSE)).await;
            }
        }
    }

    fn next_batch(&self) -> Option<Vec<StoredEntry>> {
        let mut queue = self.0.queue.lock();
        let count = queue.waiting.len().min(BATCH_MAX);
        queue.has_writer = count > 0;
        queue.has_writer.then(|| queue.waiting.drain(..count).collect())
    }

    /// Commits `entries`, unless they exist.
    async fn write(&self, entries: &[StoredEntry]) -> Result<(), DecideError> {
        let Some(first) = entries.first().map(StoredEntry::key) else { return Ok(()) };
        let written = self.0.view.decide(|reader, txn| {
            if reader.entry(&first).is_none() {
                txn.absent(first.clone());
                txn.ops.extend(entries.iter().map(|entry| store::Op::Put(entry.key(), entry.encode())));
            }
            Ok::<_, DecideError>(())
        });
        written.await.map(drop)
    }
}
