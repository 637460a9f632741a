//! The write-ahead log of an agent process.
//!
//! One task writes: it takes all pending appends, makes them durable with one sync, and notifies each node. Between two
//! writes it compacts the log if most of that is outdated; the nodes have then applied exactly the log's content, so their states
//! can replace it.
//!
//! Under load the syncs are spaced, so that their cost does not grow with the speed of the disk.
//!
//! The log also records the format level of the cell. Older releases cannot read that record, and refuse to start.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use agent_core::{AppendId, CodecError, Entry, Input, State};
use bytes::Bytes;
use parking_lot::Mutex;
use planted::Bug;
use proto::release::Format;
use signing::command::SignedCommand;
use telemetry::Span;
use tokio::sync::{Notify, Semaphore, watch};
use world::{DiskError, Log, Mono, World};

use crate::log_history::LogHistory;
use crate::neighbours::NeighbourStore;
use crate::node::Node;
use crate::recordings::RecordingStore;
use crate::signature_log::SignatureLog;

/// The log of the process.
pub(crate) const LOG: &str = "agent.wal";
/// A batch of at least this many appends delays the next one, counted from its own start.
const BUSY_APPENDS: usize = 3;
const INTERVAL_PER_APPEND: Duration = Duration::from_micros(600);
const INTERVAL_MAX: Duration = Duration::from_millis(5);

/// The log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The disk failed.
    #[error("the agent's log cannot be opened")]
    Disk(#[from] DiskError),
    /// It contains a record that this release cannot read.
    #[error("the agent's log cannot be read: start the release that wrote it")]
    Codec(#[from] CodecError),
    /// Its format level is newer than this release supports.
    #[error("the agent's log has format {0}, which this release does not support: install a newer release")]
    TooNew(Format),
}

/// The log of the process, shared by its nodes.
pub struct Journal {
    world: World,
    log: Arc<dyn Log>,
    pub(crate) history: Mutex<LogHistory>,
    pub(crate) recordings: Arc<RecordingStore>,
    pub(crate) neighbours: Arc<NeighbourStore>,
    waiting: Mutex<Vec<Write>>,
    signatures: Mutex<SignatureLog>,
    wake: Notify,
    members: Mutex<BTreeMap<String, Member>>,
    failure: Mutex<Option<DiskError>>,
    /// Closed when the disk has failed.
    healthy: Semaphore,
    /// The format level of the cell, to be recorded in the log.
    cell_format: Mutex<Format>,
    /// The level that is durable in the log.
    format: watch::Sender<Format>,
}

enum Member {
    /// In the log but not started in this process; its state is retained unchanged.
    Inactive(Arc<State>),
    Active(Weak<Node>),
}

/// The state of a member. It stays readable while the process shuts down, when a compaction may still be running.
enum MemberState {
    Logged(Arc<State>),
    Running(Arc<Node>),
}

impl MemberState {
    fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        match self {
            MemberState::Logged(state) => read(state),
            MemberState::Running(node) => node.read_state(read),
        }
    }
}

struct Write {
    node: Arc<Node>,
    id: AppendId,
    records: Vec<Bytes>,
    /// Ends when the write is durable.
    span: Option<Span>,
}

impl Journal {
    /// Opens the log of this process and replays the state of every node.
    ///
    /// # Errors
    /// If the disk fails, or the log was written by a release that this one does not know.
    pub async fn open(world: &World) -> Result<Arc<Journal>, OpenError> {
        let (log, records) = world.disk().open_log(LOG).await?;
        let history = Mutex::new(LogHistory::restored(&records, world.wall()));
        let mut states: BTreeMap<String, State> = BTreeMap::new();
        let (mut format, mut signatures) = (Format::V2, SignatureLog::default());
        for record in records {
            match agent_core::decode(record)? {
                (_, Entry::Format(found)) if found > Format::CURRENT => return Err(OpenError::TooNew(found)),
                (_, Entry::Format(found)) => format = format.max(found),
                (_, Entry::SigningKey(key)) => signatures.restore_key(&key),
                (node, Entry::SignedCommand(signed)) => signatures.restore_command(&node, &signed),
                (node, entry) => states.entry(node).or_default().apply(&entry),
            }
        }
        let journal = Arc::new(Journal {
            world: world.clone(),
            log,
            history,
            recordings: RecordingStore::open(world).await,
            neighbours: NeighbourStore::open(world).await?,
            waiting: Mutex::default(),
            signatures: Mutex::new(signatures),
            wake: Notify::new(),
            members: Mutex::new(
                states.into_iter().map(|(node, state)| (node, Member::Inactive(Arc::new(state)))).collect(),
            ),
            failure: Mutex::default(),
            healthy: Semaphore::new(0),
            cell_format: Mutex::new(format),
            format: watch::Sender::new(format),
        });
        world.spawn("agent journal", Arc::clone(&journal).write());
        Ok(journal)
    }

    /// The nodes that the log knows.
    pub fn nodes(&self) -> Vec<String> {
        self.members.lock().keys().cloned().collect()
    }

    /// Records that the cell has this format level. A lower level than before changes nothing.
    pub fn raise_format(&self, format: Format) {
        let mut cell_format = self.cell_format.lock();
        *cell_format = format.max(*cell_format);
        self.wake.notify_one();
    }

    /// The format level that is durable in the log.
    pub fn format(&self) -> watch::Receiver<Format> {
        self.format.subscribe()
    }

    /// Whether commands must be signed: from the moment that this process or an earlier one has seen format 3.
    pub(crate) fn requires_signatures(&self) -> bool {
        *self.cell_format.lock() >= Format::V3
    }

    /// Queues the signatures of a verified command. They share the sync of the next append, so they are durable before the
    /// command's action begins.
    pub(crate) fn record_signatures(&self, node: &str, signed: SignedCommand) {
        let mut signatures = self.signatures.lock();
        signatures.add(node, signed);
        if signatures.is_due() {
            self.wake.notify_one();
        }
    }

    /// Completes when the disk has failed: the outcome of the last write is unknown, so the process must restart.
    pub async fn failed(&self) -> DiskError {
        let _closed = self.healthy.acquire().await;
        let failure = self.failure.lock().clone();
        failure.unwrap_or(DiskError::Failed { log: LOG.into(), reason: "the log was closed".into() })
    }

    /// A copy of the logged state of `node`, for its start. A compaction needs the original until the node has joined.
    pub(crate) fn logged_state(&self, node: &str) -> State {
        match self.members.lock().get(node) {
            Some(Member::Inactive(state)) => State::clone(state),
            Some(Member::Active(_)) | None => State::default(),
        }
    }

    pub(crate) fn join(&self, name: &str, node: &Arc<Node>) {
        self.members.lock().insert(name.to_owned(), Member::Active(Arc::downgrade(node)));
    }

    /// Queues `entries` for writing. Never blocks: the cores' admission limits bound the queue.
    pub(crate) fn append(&self, node: &Arc<Node>, id: AppendId, entries: &[Entry], span: Option<Span>) {
        let records = entries.iter().map(|entry| agent_core::encode(node.name(), entry)).collect();
        self.waiting.lock().push(Write { node: Arc::clone(node), id, records, span });
        self.wake.notify_one();
    }

    async fn write(self: Arc<Self>) {
        // The size of the compacted log, as last measured or estimated; 0: not known yet.
        let mut live_bytes = 0;
        let mut not_before: Option<Mono> = None;
        loop {
            if let Err(error) = self.write_format().await {
                return self.fail(error);
            }
            if self.waiting.lock().is_empty() && !self.signatures.lock().is_due() {
                self.wake.notified().await;
                continue;
            }
            if let Some(when) = not_before.take().filter(|when| *when > self.world.now()) {
                self.world.sleep_until(when).await;
                continue;
            }
            let batch = std::mem::take(&mut *self.waiting.lock());
            let interval = INTERVAL_PER_APPEND.saturating_mul(batch.len() as u32).min(INTERVAL_MAX);
            not_before = (batch.len() >= BUSY_APPENDS).then(|| self.world.now() + interval);
            if !self.write_batch(batch).await {
                return;
            }
            // A log that has grown with the guests holds little that is outdated.
            if agent_core::rewrite_due(self.log.bytes(), live_bytes) {
                live_bytes = live_bytes.max(self.estimated_bytes());
            }
            if agent_core::rewrite_due(self.log.bytes(), live_bytes) {
                let Some(records) = self.live() else { continue };
                match self.log.rewrite_from(Box::new(records)).await {
                    Ok(()) => {}
                    // On a full disk the old log remains; compaction is retried once it has doubled again.
                    Err(DiskError::Full { .. }) => self.signatures.lock().write_failed(),
                    Err(error @ DiskError::Failed { .. }) => return self.fail(error),
                }
                live_bytes = self.log.bytes();
            }
        }
    }

    /// Appends the format level if it has risen.
    async fn write_format(&self) -> Result<(), DiskError> {
        let format = *self.cell_format.lock();
        if format <= *self.format.borrow() {
            return Ok(());
        }
        match self.log.append(vec![format_record(format)]).await {
            Ok(()) => self.format.send_modify(|durable| *durable = format),
            // It is retried before the next batch.
            Err(DiskError::Full { .. }) => {}
            Err(error @ DiskError::Failed { .. }) => return Err(error),
        }
        Ok(())
    }

    /// Returns whether the log is still usable.
    async fn write_batch(&self, batch: Vec<Write>) -> bool {
        let mut records = self.signatures.lock().take_unwritten();
        let signature_count = records.len();
        records.reserve(batch.len());
        let mut waiters = Vec::with_capacity(batch.len());
        for mut write in batch {
            records.append(&mut write.records);
            waiters.push((write.node, write.id, write.span));
        }
        if planted::is(Bug::ActsBeforeTheLog) {
            for (node, id, _) in waiters.drain(..) {
                node.feed(Input::Appended(id));
            }
        }
        let entries = records[signature_count..].to_vec();
        let result = self.log.append(records).await;
        let input: fn(AppendId) -> Input = match result {
            Ok(()) => {
                self.history.lock().extend(entries, self.world.wall());
                Input::Appended
            }
            Err(DiskError::Full { .. }) => {
                self.signatures.lock().write_failed();
                Input::AppendFull
            }
            Err(error @ DiskError::Failed { .. }) => {
                self.fail(error);
                return false;
            }
        };
        for (node, id, span) in waiters {
            drop(span);
            node.feed(input(id));
        }
        true
    }

    fn fail(&self, error: DiskError) {
        tracing::error!(%error, "the agent's log has failed; this process must restart");
        *self.failure.lock() = Some(error);
        self.healthy.close();
    }

    /// The states of all members. `None`: a node is gone, because the process is shutting down.
    fn states(&self) -> Option<Vec<(String, MemberState)>> {
        let state = |member: &Member| match member {
            Member::Inactive(state) => Some(MemberState::Logged(Arc::clone(state))),
            Member::Active(node) => node.upgrade().map(MemberState::Running),
        };
        self.members.lock().iter().map(|(name, member)| Some((name.clone(), state(member)?))).collect()
    }

    fn estimated_bytes(&self) -> u64 {
        self.states().iter().flatten().map(|(_, state)| state.read(State::estimated_bytes)).sum()
    }

    /// The records of the compacted log. Each node is read when its records are needed, so no append may complete meanwhile.
    /// `None`: only the present log has the state of some node.
    fn live(&self) -> Option<impl Iterator<Item = Bytes> + Send + use<>> {
        let states = self.states()?;
        let format = *self.format.borrow();
        let mut records = Vec::from_iter((format >= Format::V3).then(|| format_record(format)));
        records.append(&mut self.signatures.lock().take_retained());
        Some(records.into_iter().chain(states.into_iter().flat_map(|(name, state)| {
            state.read(State::live).into_iter().map(move |entry| agent_core::encode(&name, &entry))
        })))
    }
}

fn format_record(format: Format) -> Bytes {
    agent_core::encode("", &Entry::Format(format))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_retains_a_node_that_is_starting() {
        world_sim::run(async {
            let (world, boot) = (world_sim::world(), agent_core::encode("n1", &Entry::Boot("first".into())));
            world.disk().open_log(LOG).await.unwrap().0.append(vec![boot.clone()]).await.unwrap();
            let journal = Journal::open(&world).await.unwrap();
            assert_ne!(journal.logged_state("n1"), State::default());
            assert!(journal.live().unwrap().any(|record| record == boot));
        });
    }

    #[test]
    fn log_is_not_compacted_once_a_node_is_gone() {
        world_sim::run(async {
            let journal = Journal::open(&world_sim::world()).await.unwrap();
            assert!(journal.live().is_some());
            journal.members.lock().insert("n1".to_owned(), Member::Active(Weak::new()));
            assert!(journal.live().is_none());
        });
    }
}
