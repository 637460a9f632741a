//! The shell: finds the operations that this coordinator owns and drives each to its end.
//!
//! When a coordinator starts, it takes over what earlier incarnations left: it raises the epoch of each such operation, so that
//! whatever the earlier process still has in flight is refused. From then on, one watch reports operations that begin, end or
//! are aborted. It also takes over operations of dead coordinators ([`crate::takeover`] decides which, and when). Operations
//! are independent; a bounded number makes progress at a time.

mod drive;
mod take;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use names::Directory;
use parking_lot::Mutex;
use permits::Permits;
use planted::Bug;
use rpc::Peers;
use store::{CommitError, Key, KeyRange, Record, Revision, Txn, View, WatchError};
use telemetry::Ring;
use tokio::sync::{Notify, Semaphore};

use crate::name::{Life, Name, Owner};
use crate::record::{self, JournalEntry, PREFIX, Work, WorkId};
use crate::takeover::TakeOver;
use crate::workflow::Workflow;

/// How long to wait after a failure before asking the store again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Options of a coordinator.
#[derive(Clone, Debug)]
pub struct Options {
    /// Its name, which operations have as their owner.
    pub owner: String,
    /// Operations that may make progress at the same time.
    pub concurrent: usize,
}

/// The present state of an operation, for operators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attempt {
    /// The step that it has reached.
    pub step: &'static str,
    /// Whether that step is being undone.
    pub undoing: bool,
    /// How often the step was tried without success.
    pub failures: u32,
    /// The last error.
    pub error: Option<String>,
}

#[derive(Default)]
struct Active {
    changed: Arc<Notify>,
    attempt: Attempt,
    /// The operation was to begin while it was already being looked at: that look may have been too early.
    again: bool,
}

/// Runs the operations of one owner.
pub struct Coordinator {
    view: Arc<View>,
    ring: Arc<Ring>,
    peers: Arc<dyn Peers>,
    directory: Arc<Directory>,
    /// May contain several versions of a workflow: operations finish under the version that they began with.
    workflows: Vec<Workflow>,
    options: Options,
    active: Mutex<BTreeMap<WorkId, Active>>,
    permits: Permits,
    /// The name, while this process has it.
    name: Mutex<Option<Name>>,
    /// Closed when another process has taken the name.
    named: Semaphore,
    /// Operations of dead coordinators.
    take_over: Mutex<TakeOver>,
    /// Notified when one of those has changed.
    stirred: Notify,
}

impl Coordinator {
    /// Takes over the operations of earlier incarnations, and those of coordinators that `directory` reports as dead, and runs
    /// until the process ends.
    pub fn start(
        view: &Arc<View>,
        ring: &Arc<Ring>,
        peers: &Arc<dyn Peers>,
        directory: &Arc<Directory>,
        workflows: Vec<Workflow>,
        options: Options,
    ) -> Arc<Coordinator> {
        let coordinator = Arc::new(Coordinator {
            view: Arc::clone(view),
            ring: Arc::clone(ring),
            peers: Arc::clone(peers),
            directory: Arc::clone(directory),
            workflows,
            permits: Permits::new(options.concurrent),
            take_over: Mutex::new(TakeOver::new(&options.owner)),
            stirred: Notify::new(),
            options,
            active: Mutex::default(),
            name: Mutex::default(),
            named: Semaphore::new(0),
        });
        let running = Arc::clone(&coordinator);
        ring.world().spawn("coordinator", async move { running.run().await });
        coordinator
    }

    /// Completes when another process has taken the name. This one then drives no operations any more and must end. If it is
    /// started again it takes the name back, so that in the end a running process has it.
    pub async fn lost_its_name(&self) {
        let _closed = self.named.acquire().await;
    }

    /// The limit of operations that make progress at the same time. It can be changed at any time.
    pub fn works(&self) -> &Permits {
        &self.permits
    }

    /// What is known of an operation that runs here.
    pub fn attempt(&self, work: WorkId) -> Option<Attempt> {
        self.active.lock().get(&work).map(|active| active.attempt.clone())
    }

    /// The names of the steps of an operation, if this release knows its workflow.
    pub fn step_names(&self, work: &Work) -> Vec<&'static str> {
        self.workflow(work).map(Workflow::step_names).unwrap_or_default()
    }

    /// Retries a stuck operation at once.
    pub fn retry(&self, work: WorkId) {
        if let Some(active) = self.active.lock().get(&work) {
            active.changed.notify_one();
        }
    }

    async fn run(self: Arc<Self>) {
        let own = Owner::new(self.ring.world(), &self.options.owner, &self.workflows);
        let name = Name::take(self.ring.world(), &self.view, &own).await;
        *self.name.lock() = Some(name);
        let mut seen = self.take_over_earlier().await;
        self.ring.world().spawn("take-over", Arc::clone(&self).take_over_from_others());
        loop {
            let error = match self.view.store().watch(&KeyRange::prefix(PREFIX.as_bytes()), seen).await {
                Ok(mut watch) => loop {
                    match watch.next().await {
                        Ok(batches) => {
                            for batch in batches {
                                seen = batch.revision;
                                batch.events.iter().for_each(|event| self.notice(&event.key, event.entry.as_ref()));
                            }
                        }
                        Err(error) => break error,
                    }
                },
                Err(error) => error,
            };
            if let WatchError::Compacted { .. } = error {
                seen = self.look().await;
            }
            self.ring.world().sleep(RETRY_PAUSE).await;
        }
    }

    /// Raises the epoch of every operation that an earlier incarnation owned, and drives it. Returns the revision up to which
    /// all operations are known.
    async fn take_over_earlier(self: &Arc<Self>) -> Revision {
        let (works, seen) = self.mine().await;
        for (work, revision) in works {
            let id = work.id;
            self.raise(work, revision).await;
            self.begin(id);
        }
        seen
    }

    /// Gives an operation of this name to this incarnation: raises its epoch, so that any other process that acts under the
    /// present one is refused from here on.
    async fn raise(&self, work: Work, mut revision: Revision) {
        let generation = self.view.revision().generation();
        let raised = |work: Work, life| Work { epoch: work.epoch.raised(generation), life, ..work };
        let mut work = work;
        loop {
            let Some(name) = self.name.lock().clone() else { return };
            let taken = raised(work.clone(), name.life());
            let mut txn = Txn::new();
            if !planted::is(Bug::SkipsTheName) {
                name.bind(&mut txn);
            }
            txn.replace(taken.key(), revision, taken.encode());
            match self.view.store().commit(txn).await {
                Ok(_) => return,
                Err(CommitError::Conflict { key, .. }) if self.loses_name(&key) => return,
                Err(CommitError::Conflict { .. }) => match self.reload(taken.id).await {
                    // A commit of ours with an unknown outcome did happen, or an abort came between.
                    Some((now, at)) if now.owner == self.options.owner => (work, revision) = (now, at),
                    Some(_) | None => return,
                },
                Err(error) => {
                    tracing::warn!(work = %taken.id, %error, "cannot take over an operation yet; retrying");
                    self.ring.world().sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Begins operations that are not being driven yet, and looks again at those that are. Used when the watch has missed
    /// changes.
    async fn look(self: &Arc<Self>) -> Revision {
        let (works, seen) = self.mine().await;
        works.iter().for_each(|(work, _)| self.begin(work.id));
        // Some may have ended meanwhile, driven by another coordinator.
        if !planted::is(Bug::GoesOnAfterAGap) {
            self.active.lock().values().for_each(|active| active.changed.notify_one());
        }
        self.take_over.lock().begin_anew();
        self.stirred.notify_one();
        seen
    }

    async fn mine(&self) -> (Vec<(Work, Revision)>, Revision) {
        loop {
            let listed = self.view.read_skipping_unreadable(|reader| {
                let works = reader.all::<Work>().filter_map(|found| match found {
                    Ok((work, revision)) => (work.owner == self.options.owner).then_some((work, revision)),
                    Err(error) => {
                        tracing::error!(%error, "cannot read an operation; it is not run");
                        None
                    }
                });
                (works.collect::<Vec<_>>(), reader.revision())
            });
            match listed.await {
                Ok(listed) => return listed,
                Err(error) => tracing::warn!(%error, "cannot list operations yet; retrying"),
            }
            self.ring.world().sleep(RETRY_PAUSE).await;
        }
    }

    async fn reload(&self, id: WorkId) -> Option<(Work, Revision)> {
        loop {
            match self.view.read_skipping_unreadable(|reader| reader.get::<Work>(&id)).await {
                Ok(Ok(found)) => return found,
                Ok(Err(error)) => {
                    tracing::error!(work = %id, %error, "cannot read an operation; it is not run");
                    return None;
                }
                Err(error) => tracing::warn!(%error, "cannot read an operation yet; retrying"),
            }
            self.ring.world().sleep(RETRY_PAUSE).await;
        }
    }

    fn notice(self: &Arc<Self>, key: &Key, entry: Option<&store::Entry>) {
        let text = key.to_text();
        if text.starts_with("w/busy/") {
            if let Some(work) = entry.and_then(record::id_in) {
                self.begin(work);
            }
        } else if let Some(id) = text.strip_prefix(Work::TABLE) {
            if let Ok(id) = id.parse() {
                self.notice_work(id, entry);
            }
        } else if let Some(line) = text.strip_prefix(JournalEntry::TABLE) {
            self.notice_journal(line, entry);
        }
    }

    fn begin(self: &Arc<Self>, work: WorkId) {
        if self.name.lock().is_none() {
            return;
        }
        let changed = {
            let mut active = self.active.lock();
            if let Some(there) = active.get_mut(&work) {
                there.again = true;
                return;
            }
            Arc::clone(&active.entry(work).or_default().changed)
        };
        let coordinator = Arc::clone(self);
        self.ring.world().spawn("work", async move {
            loop {
                drive::drive(&coordinator, work, &changed).await;
                if coordinator.settled(work) {
                    return;
                }
            }
        });
    }

    /// Forgets an operation that is not driven any more, unless it was to begin meanwhile.
    fn settled(&self, work: WorkId) -> bool {
        let mut active = self.active.lock();
        match active.get_mut(&work) {
            Some(there) if there.again => {
                there.again = false;
                false
            }
            Some(_) | None => {
                active.remove(&work);
                true
            }
        }
    }

    /// The workflow of `work`, if this release has that version of it.
    fn workflow(&self, work: &Work) -> Option<&Workflow> {
        self.workflows.iter().find(|flow| flow.kind == work.kind && flow.version == work.version)
    }

    /// The incarnation of this process; `None` once it has lost its name.
    fn life(&self) -> Option<Life> {
        self.name.lock().as_ref().map(Name::life)
    }

    /// Whether a conflict on `key` means that another process has taken the name; this one then stops.
    fn loses_name(&self, key: &Key) -> bool {
        let mut name = self.name.lock();
        if name.take_if(|name| name.is_lost_by(key)).is_some() {
            tracing::error!(
                owner = self.options.owner,
                "another coordinator with the same name is running and has taken over: this process runs no operations any more"
            );
            self.named.close();
            return true;
        }
        false
    }

    fn tell(&self, work: WorkId, attempt: Attempt) {
        if let Some(active) = self.active.lock().get_mut(&work) {
            active.attempt = attempt;
        }
    }
}
