//! The store's disk in memory: the third engine of the port.
//!
//! The real engine, committer and core run over it. A group of commits becomes durable after simulated time, and is
//! answered only then. A crash keeps any prefix of the writes in progress; a write can be refused or slow, or its
//! outcome be unknown to the engine, which then ends as it does on a real disk; and the disk can fail to be read.
//!
//! [`unsure`] simulates the faults between a client and a remote store. A cluster runs on `etcd` instead, whose commits are
//! mirrored here for the same checks. `slow_load` prolongs the load of a view.

pub(crate) mod etcd;
mod operations;
pub mod paths;
pub(crate) mod slow_load;
pub mod unsure;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coordinator::Operation;
use parking_lot::Mutex;
use store::conformance::Fault;
use store::core::{Core, Pending};
use store::engine::{AppendError, Journal};
use store::{Batch, Entry, Key, Record, Revision};

pub use operations::{Operations, WorkflowId};

use crate::audit_trail::AuditTrail;
use crate::epochs::StoreEpochs;
use crate::exec::points::{Boundary, Failure};
use crate::exec::{Exec, Process};
use crate::ledger::Ledger;
use crate::rng::Rng;

/// The range of a sync's duration, in microseconds.
const SYNC_US: (u64, u64) = (300, 15_000);
/// Keys of a commit that the event log names.
const KEYS_NAMED_MAX: usize = 12;

/// How many times slower a slow disk is.
const SLOWNESS: u64 = 100;
/// How many times lower its throughput is, if that is limited.
const THROUGHPUT_SLOWNESS: u64 = 10;
/// With limited throughput the cell has thousands of servers, so one in this many commits is audited.
const AUDIT_STRIDE: u64 = 211;

/// The disk cannot be read now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("simulated: the store's disk cannot be read")]
pub struct DiskReadError;

struct DiskState {
    state: BTreeMap<Key, Entry>,
    revision: Revision,
    /// A copy of `state`, until the next commit. Checks read it far more often than it changes.
    copy: Option<Arc<Core>>,
    /// Groups that are not durable yet, and when they will be.
    tail: VecDeque<(u64, Vec<Arc<Batch>>)>,
    fail_next: Option<Fault>,
    unreadable_next: bool,
    /// Until when it is slow.
    slow_until: u64,
    /// The time for each commit of a group, in addition to the sync.
    commit_nanos: u64,
    rng: Rng,
    lost: u64,
    written_bytes: u64,
    ledger: Ledger,
    operations: Operations,
    epochs: StoreEpochs,
    audit_trail: AuditTrail,
}

/// The disk under the store.
pub struct StoreDisk {
    exec: Exec,
    inside: Mutex<DiskState>,
}

impl StoreDisk {
    /// An empty one.
    pub fn new(exec: &Exec) -> Arc<StoreDisk> {
        let inside = DiskState {
            state: BTreeMap::new(),
            revision: Revision::ZERO,
            copy: None,
            tail: VecDeque::new(),
            fail_next: None,
            unreadable_next: false,
            slow_until: 0,
            commit_nanos: 0,
            rng: Rng::new(exec.seed(), "store"),
            lost: 0,
            written_bytes: 0,
            ledger: Ledger::new(exec),
            operations: Operations::default(),
            epochs: StoreEpochs::default(),
            audit_trail: AuditTrail::default(),
        };
        Arc::new(StoreDisk { exec: exec.clone(), inside: Mutex::new(inside) })
    }

    /// Its content, and a journal for `process` to continue with.
    ///
    /// # Errors
    /// If a read fault was injected.
    pub fn open(self: &Arc<Self>, process: Process) -> Result<(Core, SimJournal), DiskReadError> {
        if std::mem::take(&mut self.inside.lock().unreadable_next) {
            return Err(DiskReadError);
        }
        Ok((self.recover(), SimJournal { disk: Arc::clone(self), process }))
    }

    /// The state that would survive a crash at this moment.
    pub fn durable(&self) -> Arc<Core> {
        let inside = &mut *self.inside.lock();
        inside.settle(self.exec.now());
        let copy = inside.copy.take().unwrap_or_else(|| Arc::new(inside.core()));
        Arc::clone(inside.copy.insert(copy))
    }

    /// The same state, for an engine of its own.
    pub fn recover(&self) -> Core {
        let inside = &mut *self.inside.lock();
        inside.settle(self.exec.now());
        inside.core()
    }

    /// The newest durable commit.
    pub fn revision(&self) -> Revision {
        let inside = &mut *self.inside.lock();
        inside.settle(self.exec.now());
        inside.revision
    }

    /// The writing process has died: any prefix of the writes in progress stays.
    pub fn crash(&self) {
        let inside = &mut *self.inside.lock();
        inside.settle(self.exec.now());
        let open: Vec<Arc<Batch>> = inside.tail.drain(..).flat_map(|(_, batches)| batches).collect();
        let kept = inside.rng.index(open.len() + 1);
        inside.lost += (open.len() - kept) as u64;
        open[..kept].iter().for_each(|batch| inside.apply(batch));
    }

    /// Lets the next write fail.
    pub fn fail_next(&self, fault: Fault) {
        self.inside.lock().fail_next = Some(fault);
    }

    /// The next process that opens it cannot read it.
    pub fn unreadable_next(&self) {
        self.inside.lock().unreadable_next = true;
    }

    /// It is slow until that moment.
    pub fn slow_until(&self, nanos: u64) {
        self.inside.lock().slow_until = nanos;
    }

    /// Each commit takes this long from now on, so that larger groups no longer raise the throughput without limit.
    pub fn limit_throughput(&self, commit: Duration) {
        let inside = &mut *self.inside.lock();
        inside.commit_nanos = u64::try_from(commit.as_nanos()).unwrap_or(u64::MAX);
        inside.ledger.sample(AUDIT_STRIDE);
    }

    /// Clears all faults and slowness.
    pub fn heal(&self) {
        let inside = &mut *self.inside.lock();
        (inside.fail_next, inside.unreadable_next, inside.slow_until) = (None, false, 0);
    }

    /// Whether a write is in progress.
    pub fn is_busy(&self) -> bool {
        !self.inside.lock().tail.is_empty()
    }

    /// The operations seen since the previous call.
    pub fn take_operations(&self) -> Operations {
        std::mem::take(&mut self.inside.lock().operations)
    }

    /// Frees the checks' history of ended operations and of requests.
    pub(crate) fn forget_history(&self) {
        let DiskState { state, copy, operations, epochs, audit_trail, .. } = &mut *self.inside.lock();
        *copy = None;
        *operations = Operations::default();
        epochs.operations.retain(|_, operation| state.contains_key(&operation.key()));
        audit_trail.forget_history();
    }

    /// Commits that crashes have lost so far.
    pub fn lost(&self) -> u64 {
        self.inside.lock().lost
    }

    /// The bytes of all keys and values that durable commits have written.
    pub fn written_bytes(&self) -> u64 {
        self.inside.lock().written_bytes
    }

    /// The first durable revision at which the accounts did not balance.
    pub fn unbalanced(&self) -> Option<String> {
        self.inside.lock().ledger.first().map(str::to_owned)
    }

    /// The check of the audit log, which follows its commits.
    pub fn audit_trail(&self) -> AuditTrail {
        self.inside.lock().audit_trail.clone()
    }

    /// Operations that were taken over from another coordinator so far.
    pub fn taken_over(&self) -> u64 {
        self.inside.lock().epochs.taken
    }

    /// The first commit by a former owner of an operation.
    pub fn stale(&self) -> Option<String> {
        self.inside.lock().epochs.first.clone()
    }

    /// Records and checks a commit of etcd.
    pub(crate) fn mirror(&self, batch: &Batch) {
        self.inside.lock().apply(batch);
        self.note(batch);
    }

    fn note(&self, batch: &Batch) {
        let named = batch.events.iter().take(KEYS_NAMED_MAX).map(|event| {
            let sign = if event.entry.is_some() { '+' } else { '-' };
            format!("{sign}{}", event.key)
        });
        let mut text = format!("r{} ", batch.revision);
        text.push_str(&named.collect::<Vec<_>>().join(" "));
        if batch.events.len() > KEYS_NAMED_MAX {
            text.push_str(&format!(" and {} more", batch.events.len() - KEYS_NAMED_MAX));
        }
        self.exec.note("store", "commit", &text);
        let operations = batch.events.iter().filter(|event| event.key.to_text().starts_with(Operation::TABLE));
        let operations = operations.filter_map(|event| Operation::decode_entry(event.entry.as_ref()?).ok());
        for (operation, _) in operations {
            if let Some(from) = &operation.taken_from {
                let to = &operation.owner;
                let epoch = operation.epoch.as_u64();
                self.exec.note("store", "taken over", &format!("{} from {from} by {to}, epoch {epoch}", operation.id));
            }
        }
    }
}

impl DiskState {
    fn core(&self) -> Core {
        Core::open(self.state.iter().map(|(key, entry)| (key.clone(), entry.clone())), self.revision)
    }

    fn settle(&mut self, now: u64) {
        while self.tail.front().is_some_and(|(at, _)| *at <= now) {
            let Some((_, batches)) = self.tail.pop_front() else { return };
            batches.iter().for_each(|batch| self.apply(batch));
        }
    }

    fn apply(&mut self, batch: &Batch) {
        self.copy = None;
        for event in &batch.events {
            let value = event.entry.as_ref().and_then(Entry::record).map_or(0, |record| record.len());
            self.written_bytes += (event.key.as_bytes().len() + value) as u64;
            match &event.entry {
                Some(entry) => self.state.insert(event.key.clone(), entry.clone()),
                None => self.state.remove(&event.key),
            };
        }
        self.revision = batch.revision;
        self.ledger.follow(batch);
        self.operations.follow(batch);
        self.epochs.follow(batch);
        self.audit_trail.follow(batch);
    }
}

/// The journal of one process.
pub struct SimJournal {
    disk: Arc<StoreDisk>,
    process: Process,
}

#[async_trait]
impl Journal for SimJournal {
    async fn append(&mut self, group: &Pending) -> Result<(), AppendError> {
        let exec = self.disk.exec.clone();
        if !exec.is_alive(self.process) {
            return std::future::pending().await;
        }
        let tables = tables(group);
        let swept = exec.reach(self.process, Boundary::CommitAsked, &tables).await;
        let (injected, span) = {
            let inside = &mut *self.disk.inside.lock();
            let slowness = if exec.now() < inside.slow_until { SLOWNESS } else { 1 };
            (inside.fail_next.take(), inside.rng.span_nanos(SYNC_US.0, SYNC_US.1) * slowness)
        };
        if let Some(failure) = swept {
            return Err(self.fail_as(failure, group));
        }
        if let Some(fault) = injected {
            exec.sleep(self.process, span).await;
            return Err(self.fail(fault, group));
        }
        let at = {
            let inside = &mut *self.disk.inside.lock();
            let mut at = inside.tail.back().map_or(0, |(at, _)| *at).max(exec.now()) + span;
            for _ in group.batches() {
                at += inside.commit_nanos * if at < inside.slow_until { THROUGHPUT_SLOWNESS } else { 1 };
            }
            inside.tail.push_back((at, group.batches().to_vec()));
            at
        };
        exec.sleep(self.process, at - exec.now()).await;
        self.disk.inside.lock().settle(exec.now());
        group.batches().iter().for_each(|batch| self.disk.note(batch));
        let _the_far_side_does_not_fail = exec.reach(self.process, Boundary::CommitDurable, &tables).await;
        Ok(())
    }
}

/// The tables that a group writes, each once.
fn tables(group: &Pending) -> String {
    let keys = group.batches().iter().flat_map(|batch| &batch.events).map(|event| event.key.to_string());
    let tables: BTreeSet<String> =
        keys.map(|key| key.rsplit_once('/').map_or(key.clone(), |(table, _)| without_ids(table))).collect();
    tables.into_iter().collect::<Vec<_>>().join(" ")
}

/// A key's path without its ids: boundaries must have the same name in every run.
fn without_ids(path: &str) -> String {
    let is_id = |part: &str| part.len() >= 32 || part.bytes().all(|byte| byte.is_ascii_digit());
    path.split('/').filter(|part| !is_id(part)).collect::<Vec<_>>().join("/")
}

impl SimJournal {
    fn fail_as(&self, failure: Failure, group: &Pending) -> AppendError {
        let inside = &mut *self.disk.inside.lock();
        match failure {
            Failure::Refused => AppendError::Refused("injected fault: no space".into()),
            // Only messages can be delayed.
            Failure::NotDone | Failure::DoneLate | Failure::DoneAgain => {
                AppendError::Unknown("injected fault: the write failed".into())
            }
            Failure::DoneUnacknowledged => {
                inside.settle(u64::MAX);
                group.batches().iter().for_each(|batch| inside.apply(batch));
                AppendError::Unknown("injected fault: the sync failed".into())
            }
        }
    }

    fn fail(&self, fault: Fault, group: &Pending) -> AppendError {
        let inside = &mut *self.disk.inside.lock();
        match fault {
            Fault::Refused => AppendError::Refused("simulated: no space".into()),
            Fault::Unknown => {
                // This engine's state no longer matters; only the disk's content at the next open does.
                inside.settle(u64::MAX);
                let kept = inside.rng.index(group.batches().len() + 1);
                group.batches()[..kept].iter().for_each(|batch| inside.apply(batch));
                AppendError::Unknown("simulated: the sync failed".into())
            }
        }
    }
}
