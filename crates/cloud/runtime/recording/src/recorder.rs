//! The recordings of one process: those of running operations, the latest finished ones, and those on disk.
//!
//! Recordings in memory hold records and messages as they are. Everything that leaves this module, for the disk or for a
//! caller, is redacted first.

mod buffer;
mod files;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use proto::recording::v1::{self as wire, Outcome};
use redact::Redactor;
use tokio::sync::{Notify, OnceCell};
use world::{Wall, World};

use crate::log::EventLog;
use crate::tape::Tape;
use buffer::RecordingBuffer;
use files::{Files, file_name};

/// The memory of all running operations' recordings. Beyond it, new operations are not recorded.
const RUNNING_BYTES_MAX: usize = 256 << 20;
/// The number of finished recordings in memory, and their size.
const RECENT_MAX: usize = 256;
const RECENT_BYTES_MAX: usize = 32 << 20;
/// The most event logs of evicted recordings that wait to be used again.
const SPARE_LOGS_MAX: usize = 256;
/// The most recordings that wait to be written. In a mass failure, further ones stay in memory only.
const UNSAVED_MAX: usize = 256;
/// The pause after each write.
const WRITE_PAUSE: Duration = Duration::from_millis(25);

/// Returns the name of the subject with this id, if the transition has read it.
pub type SubjectName = fn(&str, &wire::Transition) -> Option<String>;

/// Returns the ids in a recording's summary, and its operation, from the operation's stored record. It is called only for a
/// recording that is read.
pub type DescribeOperation = fn(&[u8]) -> (wire::Summary, Bytes);

/// A selection of recordings.
#[derive(Clone, Debug, Default)]
pub struct Query {
    /// The id of an operation, subject, request or trace, or the name of a subject.
    pub text: Option<String>,
    /// The earliest time at which a recording may have ended.
    pub since: Option<Wall>,
}

impl Query {
    /// Whether it selects the recording with this summary.
    pub fn matches(&self, summary: &wire::Summary) -> bool {
        let ids = [&summary.operation, &summary.subject, &summary.request_id, &summary.trace];
        let names = |text: &String| *text == summary.subject_name || ids.iter().any(|id| id.eq_ignore_ascii_case(text));
        self.text.as_ref().is_none_or(names) && self.since.is_none_or(|since| summary.updated_us >= since.as_micros())
    }
}

type SharedBuffer = Arc<Mutex<RecordingBuffer>>;

/// Records operations.
pub struct Recorder {
    world: World,
    subject_name: SubjectName,
    redactor: &'static Redactor,
    is_enabled: AtomicBool,
    running_bytes: AtomicUsize,
    memory: Mutex<Memory>,
    spare_logs: Mutex<Vec<EventLog>>,
    folder: Option<PathBuf>,
    /// `None` if there is no usable folder.
    files: OnceCell<Option<Files>>,
    write_due: Notify,
}

#[derive(Default)]
struct Memory {
    next_number: u64,
    running: BTreeMap<u64, SharedBuffer>,
    /// Oldest first, each with its size.
    recent: VecDeque<(SharedBuffer, usize)>,
    recent_bytes: usize,
    unsaved: BTreeMap<u64, SharedBuffer>,
}

impl Recorder {
    /// Starts a recorder that saves the recordings of operations with failures in `folder`, if there is one.
    pub fn start(
        world: &World,
        folder: Option<PathBuf>,
        subject_name: SubjectName,
        redactor: &'static Redactor,
    ) -> Arc<Recorder> {
        let recorder = Arc::new(Recorder::new(world, folder, subject_name, redactor));
        if recorder.folder.is_some() {
            world.spawn("recordings", Arc::clone(&recorder).save_forever());
        }
        recorder
    }

    /// Reads the recordings that a process has saved in `folder`, without locking or changing it. Its reads block.
    pub fn read_only(world: &World, folder: &Path, redactor: &'static Redactor) -> Arc<Recorder> {
        let files = OnceCell::new_with(Some(Some(Files::read_only(folder))));
        Arc::new(Recorder { files, ..Recorder::new(world, None, |_, _| None, redactor) })
    }

    fn new(world: &World, folder: Option<PathBuf>, subject_name: SubjectName, redactor: &'static Redactor) -> Recorder {
        Recorder {
            world: world.clone(),
            subject_name,
            redactor,
            is_enabled: AtomicBool::new(true),
            running_bytes: AtomicUsize::new(0),
            memory: Mutex::default(),
            spare_logs: Mutex::default(),
            folder,
            files: OnceCell::new(),
            write_due: Notify::new(),
        }
    }

    /// Switches the recording of further operations on or off.
    pub fn set_enabled(&self, is_enabled: bool) {
        self.is_enabled.store(is_enabled, Ordering::Relaxed);
    }

    /// The memory of recent recordings and of spare event logs, with their unused capacity.
    pub fn retained_bytes(&self) -> usize {
        let spare: usize = self.spare_logs.lock().iter().map(EventLog::bytes).sum();
        spare + self.memory.lock().recent_bytes
    }

    /// Begins a recording, unless recording is off or has no memory left.
    pub fn begin(
        self: &Arc<Self>,
        record: Bytes,
        has_predecessor: bool,
        describe: DescribeOperation,
    ) -> Option<OperationRecording> {
        if !self.is_enabled.load(Ordering::Relaxed) || !self.has_memory() {
            return None;
        }
        let shared = Arc::new(Mutex::new(RecordingBuffer::new(record, has_predecessor, describe, self.world.wall())));
        let mut memory = self.memory.lock();
        memory.next_number += 1;
        let number = memory.next_number;
        memory.running.insert(number, Arc::clone(&shared));
        Some(OperationRecording { recorder: Arc::clone(self), number, shared, bytes: 0, has_failed: false })
    }

    /// The summaries of the selected recordings, newest first.
    pub async fn summaries(&self, query: &Query) -> Vec<wire::Summary> {
        self.select(query).await.into_iter().map(|(summary, _)| summary).collect()
    }

    /// The selected recordings, up to `bytes_max`, and the number of those omitted. Operations that have not succeeded come
    /// first, then newer ones.
    pub async fn recordings(&self, query: &Query, bytes_max: usize) -> (Vec<wire::Recording>, usize) {
        let mut selected = self.select(query).await;
        selected.sort_by_key(|(summary, _)| (summary.outcome() == Outcome::Succeeded, summary.error.is_empty()));
        let (count, mut bytes, mut found) = (selected.len(), 0, Vec::new());
        for (summary, shared) in selected {
            let recording = match (shared, self.files().await) {
                (Some(shared), _) => Some(self.redacted(&shared)),
                (None, Some(files)) => files.read(&file_name(&summary)).await,
                (None, None) => None,
            };
            bytes += recording.as_ref().map_or(0, Message::encoded_len);
            if bytes > bytes_max {
                break;
            }
            found.extend(recording);
            tokio::task::yield_now().await;
        }
        let omitted = count - found.len();
        (found, omitted)
    }

    /// The selected summaries, newest first, each with its recording if that is in memory.
    async fn select(&self, query: &Query) -> Vec<(wire::Summary, Option<SharedBuffer>)> {
        let saved = self.files().await.map(Files::summaries).unwrap_or_default();
        let in_memory: Vec<SharedBuffer> = {
            let Memory { running, recent, unsaved, .. } = &*self.memory.lock();
            running.values().chain(unsaved.values()).chain(recent.iter().map(|(shared, _)| shared)).cloned().collect()
        };
        let now = self.world.wall();
        let in_memory = in_memory.into_iter().map(|shared| {
            let summary = shared.lock().summary(self.subject_name, now);
            (summary, Some(shared))
        });
        let all = saved.into_iter().map(|summary| (summary, None)).chain(in_memory);
        let newest: BTreeMap<_, _> = all.map(|found| (Reverse(file_name(&found.0)), found)).collect();
        newest.into_values().filter(|(summary, _)| query.matches(summary)).collect()
    }

    fn redacted(&self, shared: &SharedBuffer) -> wire::Recording {
        let recording = shared.lock().snapshot(self.subject_name, self.world.wall());
        self.redactor.typed(&recording)
    }

    /// Retains the event logs of an evicted recording for further transitions, unless it is still being read or saved.
    fn recycle(&self, evicted: SharedBuffer) {
        let Some(buffer) = Arc::into_inner(evicted) else { return };
        let logs = buffer.into_inner().into_logs();
        let mut spare = self.spare_logs.lock();
        let space = SPARE_LOGS_MAX - spare.len();
        spare.extend(logs.into_iter().filter(EventLog::has_usual_size).take(space));
    }

    fn has_memory(&self) -> bool {
        self.running_bytes.load(Ordering::Relaxed) < RUNNING_BYTES_MAX
    }

    async fn files(&self) -> Option<&Files> {
        self.files.get_or_init(|| async { Files::open(&self.world, self.folder.as_deref()?).await }).await.as_ref()
    }

    async fn save_forever(self: Arc<Self>) {
        loop {
            let next = self.memory.lock().unsaved.pop_first();
            let Some((_, shared)) = next else {
                self.write_due.notified().await;
                continue;
            };
            if let Some(files) = self.files().await {
                files.write(&self.redacted(&shared)).await;
            }
            self.world.sleep(WRITE_PAUSE).await;
        }
    }
}

/// The recording of a running operation. Dropping it ends the recording.
pub struct OperationRecording {
    recorder: Arc<Recorder>,
    number: u64,
    shared: SharedBuffer,
    /// Its share of [`Recorder::running_bytes`].
    bytes: usize,
    has_failed: bool,
}

impl OperationRecording {
    /// Begins a transition, and returns its tape.
    pub fn begin_transition(&self, before: wire::Position) -> Arc<Tape> {
        let mut log = self.recorder.spare_logs.lock().pop().unwrap_or_default();
        log.restart(before, self.recorder.world.wall().as_micros());
        let tape = Tape::recording(log);
        self.shared.lock().current = Some(Arc::clone(&tape));
        tape
    }

    /// Ends the transition.
    pub fn end_transition(&mut self, after: wire::Position) {
        self.retain(Some(after));
    }

    /// Saves the recording soon, and again when it ends.
    pub fn save(&mut self) {
        self.has_failed = true;
        let mut memory = self.recorder.memory.lock();
        if self.recorder.folder.is_some() && memory.unsaved.len() < UNSAVED_MAX {
            memory.unsaved.insert(self.number, Arc::clone(&self.shared));
            self.recorder.write_due.notify_one();
        }
    }

    /// Sets the result of the operation.
    pub fn set_outcome(&self, outcome: Outcome) {
        self.shared.lock().set_outcome(outcome);
    }

    fn retain(&mut self, after: Option<wire::Position>) {
        let Recorder { world, running_bytes, .. } = &*self.recorder;
        let bytes = self.shared.lock().end_transition(after, world.wall(), self.recorder.has_memory());
        running_bytes.fetch_add(bytes, Ordering::Relaxed);
        running_bytes.fetch_sub(std::mem::replace(&mut self.bytes, bytes), Ordering::Relaxed);
    }
}

impl Drop for OperationRecording {
    fn drop(&mut self) {
        self.retain(None);
        if self.has_failed || std::thread::panicking() {
            self.save();
        }
        self.recorder.running_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        let mut evicted = Vec::new();
        let mut memory = self.recorder.memory.lock();
        memory.running.remove(&self.number);
        memory.recent.push_back((Arc::clone(&self.shared), self.bytes));
        memory.recent_bytes += self.bytes;
        while (memory.recent.len() > RECENT_MAX || memory.recent_bytes > RECENT_BYTES_MAX)
            && let Some((oldest, bytes)) = memory.recent.pop_front()
        {
            memory.recent_bytes -= bytes;
            evicted.push(oldest);
        }
        drop(memory);
        evicted.into_iter().for_each(|oldest| self.recorder.recycle(oldest));
    }
}
