//! Retains the recordings of the nodes of one process.
//!
//! Successful commands stay in memory, unencoded, until newer ones displace them. Failed ones are also appended to a log
//! of their own, which the compaction of the agent's log does not affect. No reply waits for that write, and the agent
//! works without it.

use std::collections::VecDeque;
use std::sync::Arc;

use agent_core::recording::{self, RawRecording, Recording};
use agent_core::{OperationId, SubjectId};
use bytes::Bytes;
use node_spec::message::id;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::Notify;
use world::{DiskError, Log, Wall, World};

/// The log of failed commands.
pub(crate) const LOG: &str = "recordings.wal";
const SUCCESSFUL_MAX: usize = 512;
const FAILED_MAX: usize = 1024;
const FAILED_BYTES_MAX: usize = 4 << 20;
/// A larger recording is dropped, because it would displace many others.
const RECORDING_BYTES_MAX: usize = 1 << 20;
/// A successful command is stored too if its operation is among this many newest failures: it is part of the undo.
const UNDO_WINDOW: usize = 64;

/// The origin of a node's recordings.
pub(crate) struct Source {
    pub(crate) node: String,
    pub(crate) release: String,
}

/// The recordings of the process.
pub(crate) struct RecordingStore {
    retained: Mutex<Recordings>,
    changed: Notify,
}

#[derive(Default)]
struct Recordings {
    successful: VecDeque<(Arc<Source>, Wall, RawRecording)>,
    failed: FailedRecordings,
}

/// The recordings that belong in the log, oldest first.
#[derive(Default)]
pub(crate) struct FailedRecordings {
    stored: VecDeque<StoredRecording>,
    bytes: usize,
}

struct StoredRecording {
    node: String,
    subject: Option<SubjectId>,
    /// The distinct steps of its commands.
    steps: Vec<(OperationId, u32)>,
    encoded: Bytes,
    is_written: bool,
}

impl FailedRecordings {
    /// Restores them from the records of the log. Undecodable records are skipped.
    pub(crate) fn from_log(records: Vec<Bytes>) -> FailedRecordings {
        let mut failed = FailedRecordings::default();
        records.into_iter().filter_map(|record| Recording::decode(record).ok()).for_each(|it| failed.add(&it));
        failed.stored.iter_mut().for_each(|stored| stored.is_written = true);
        failed
    }

    /// Adds `new` in place of an earlier copy of it. A repetition of a stored failure adds nothing.
    fn add(&mut self, new: &Recording) {
        let subject = id(&new.subject).ok().map(SubjectId::from_uuid);
        let steps = recording::commands(new).filter_map(|it| Some((id(&it.operation).ok()?, it.step)));
        let mut steps: Vec<_> = steps.map(|(operation, step)| (OperationId::from_uuid(operation), step)).collect();
        steps.sort_unstable();
        steps.dedup();
        if new.encoded_len() > RECORDING_BYTES_MAX {
            tracing::warn!(node = new.node, ?subject, "the recording of a failed command is too large to retain");
            return;
        }
        let latest = self.stored.iter().rposition(|stored| stored.subject == subject && stored.node == new.node);
        if let Some(index) = latest
            && let Ok(old) = Recording::decode(self.stored[index].encoded.clone())
        {
            if new.events.starts_with(&old.events) {
                self.remove(index);
            } else if !steps.is_empty() && self.stored[index].steps == steps && old.error == new.error {
                return;
            }
        }
        let encoded = Bytes::from(new.encode_to_vec());
        self.bytes += encoded.len();
        self.stored.push_back(StoredRecording { node: new.node.clone(), subject, steps, encoded, is_written: false });
        while self.stored.len() > FAILED_MAX || self.bytes > FAILED_BYTES_MAX {
            self.remove(0);
        }
    }

    fn remove(&mut self, index: usize) {
        self.bytes -= self.stored.remove(index).map_or(0, |removed| removed.encoded.len());
    }

    fn has_operation(&self, operation: OperationId) -> bool {
        let mut steps = self.stored.iter().rev().take(UNDO_WINDOW).flat_map(|stored| &stored.steps);
        steps.any(|(of, _)| *of == operation)
    }

    /// The encoded recordings of `node`, or of all nodes.
    pub(crate) fn encoded(&self, node: Option<&str>) -> Vec<Bytes> {
        let stored = self.stored.iter().filter(|stored| node.is_none_or(|node| stored.node == node));
        stored.map(|stored| stored.encoded.clone()).collect()
    }

    /// The records to write: all of them, or only the new ones.
    fn take_records(&mut self, all: bool) -> Vec<Bytes> {
        let mut records = Vec::new();
        for stored in self.stored.iter_mut().filter(|stored| all || !stored.is_written) {
            stored.is_written = true;
            records.push(stored.encoded.clone());
        }
        records
    }
}

impl RecordingStore {
    pub(crate) async fn open(world: &World) -> Arc<RecordingStore> {
        let opened = world.disk().open_log(LOG).await;
        let opened = opened.inspect_err(|error| tracing::warn!(%error, "failed commands are recorded only in memory"));
        let (log, records) = opened.ok().unzip();
        let failed = FailedRecordings::from_log(records.unwrap_or_default());
        let retained = Mutex::new(Recordings { failed, ..Recordings::default() });
        let store = Arc::new(RecordingStore { retained, changed: Notify::new() });
        if let Some(log) = log {
            world.spawn("agent recordings", write(Arc::clone(&store), log));
        }
        store
    }

    pub(crate) fn add(&self, source: &Arc<Source>, now: Wall, raw: RawRecording) {
        let mut retained = self.retained.lock();
        if raw.has_failed() || raw.operations().any(|operation| retained.failed.has_operation(operation)) {
            drop(retained);
            let encoded = raw.encode(&source.node, &source.release, now);
            self.retained.lock().failed.add(&encoded);
            return self.changed.notify_one();
        }
        retained.successful.push_back((Arc::clone(source), now, raw));
        if retained.successful.len() > SUCCESSFUL_MAX {
            let oldest = retained.successful.pop_front();
            // It is freed outside the lock, which all nodes share.
            drop(retained);
            drop(oldest);
        }
    }

    /// The retained recordings of `node`.
    pub(crate) fn of_node(&self, node: &str) -> Vec<Recording> {
        let (failed, successful): (_, Vec<_>) = {
            let retained = self.retained.lock();
            let successful = retained.successful.iter().filter(|(source, ..)| source.node == node);
            (retained.failed.encoded(Some(node)), successful.cloned().collect())
        };
        let successful = successful.iter().map(|(source, time, raw)| raw.encode(node, &source.release, *time));
        failed.into_iter().filter_map(|encoded| Recording::decode(encoded).ok()).chain(successful).collect()
    }
}

/// Appends new failures to `log`, and rewrites it when it is twice as large as the limit.
async fn write(store: Arc<RecordingStore>, log: Arc<dyn Log>) {
    let mut has_gap = false;
    loop {
        store.changed.notified().await;
        let rewrites = has_gap || log.bytes() > 2 * FAILED_BYTES_MAX as u64;
        let records = store.retained.lock().failed.take_records(rewrites);
        if records.is_empty() {
            continue;
        }
        match if rewrites { log.rewrite(records).await } else { log.append(records).await } {
            Ok(()) => has_gap = false,
            // The next failure writes the missing ones too.
            Err(DiskError::Full { .. }) => has_gap = true,
            Err(error @ DiskError::Failed { .. }) => {
                tracing::warn!(%error, "failed commands are recorded only in memory");
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::agent::recording::v1::{Command, Event, event};
    use proto::agent::state::v1::ActionBegun;

    use super::*;

    /// A recording of `events` resends of one command. `start` distinguishes recordings of the same command.
    fn failure(number: u128, start: u64, events: usize, error: &str) -> Recording {
        let id = Bytes::copy_from_slice(&number.to_be_bytes());
        let command = Some(ActionBegun { operation: id.clone(), ..ActionBegun::default() });
        let event = Some(event::Event::Command(Command { command, state: Vec::new() }));
        let events = vec![Event { elapsed_us: start, counters: None, event }; events];
        Recording { node: "n1".into(), subject: id, error: error.into(), events, ..Recording::default() }
    }

    fn event_counts(failed: &FailedRecordings) -> Vec<usize> {
        failed.encoded(None).into_iter().map(|encoded| Recording::decode(encoded).unwrap().events.len()).collect()
    }

    #[test]
    fn continuation_replaces_and_repetition_adds_nothing() {
        let mut failed = FailedRecordings::default();
        let mut log = Vec::new();
        for recording in [failure(1, 0, 1, "a"), failure(1, 0, 3, "a"), failure(1, 7, 1, "a"), failure(1, 8, 2, "b")] {
            failed.add(&recording);
            log.extend(failed.take_records(false));
        }
        assert_eq!((event_counts(&failed), log.len()), (vec![3, 2], 3));
        log.push(Bytes::from_static(b"\xff not a recording"));
        let mut restored = FailedRecordings::from_log(log);
        assert_eq!((event_counts(&restored), restored.take_records(false).len()), (vec![3, 2], 0));
    }

    #[test]
    fn failures_are_bounded_by_count_and_size() {
        let mut failed = FailedRecordings::default();
        (0..=FAILED_MAX as u128).for_each(|number| failed.add(&failure(number, 0, 1, "a")));
        assert_eq!((failed.stored.len(), failed.stored[0].steps[0].0.as_uuid().as_u128()), (FAILED_MAX, 1));
        failed.add(&failure(5000, 0, 1, &"x".repeat(RECORDING_BYTES_MAX)));
        assert_eq!(failed.stored.len(), FAILED_MAX, "an oversized recording displaces nothing");
        (6000..6010).for_each(|number| failed.add(&failure(number, 0, 1, &"x".repeat(RECORDING_BYTES_MAX / 2))));
        assert_eq!(failed.stored.len(), 7);
    }
}
