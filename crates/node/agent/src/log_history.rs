//! The newest records of the agent's log, with the times that the log itself lacks. They outlast a compaction.

use std::collections::VecDeque;

use bytes::Bytes;
use prost::Message;
use proto::agent::state::v1::Record;
use world::Wall;

/// The retained size, for all nodes of the process.
const BYTES_MAX: usize = 2 << 20;

/// A record, and when it was written.
#[derive(Clone)]
pub(crate) struct TimedRecord {
    pub(crate) record: Bytes,
    pub(crate) time: Wall,
    /// Whether an earlier process wrote it, at any time before `time`.
    pub(crate) is_restored: bool,
}

/// The newest records, oldest first.
#[derive(Default)]
pub(crate) struct LogHistory {
    records: VecDeque<TimedRecord>,
    bytes: usize,
}

impl LogHistory {
    /// The end of a log that was opened at `time`.
    pub(crate) fn restored(records: &[Bytes], time: Wall) -> LogHistory {
        let mut history = LogHistory::default();
        records.iter().for_each(|record| history.push(TimedRecord { record: record.clone(), time, is_restored: true }));
        history
    }

    /// Adds records that became durable at `time`.
    pub(crate) fn extend(&mut self, records: Vec<Bytes>, time: Wall) {
        records.into_iter().for_each(|record| self.push(TimedRecord { record, time, is_restored: false }));
    }

    fn push(&mut self, timed: TimedRecord) {
        self.bytes += timed.record.len();
        self.records.push_back(timed);
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.records.pop_front()
        {
            self.bytes -= oldest.record.len();
        }
    }

    /// The records of `node`, or of all nodes, that may have been written at or after `since`.
    pub(crate) fn since(&self, node: Option<&str>, since: Wall) -> Vec<TimedRecord> {
        // A record starts with its node, so the records of other nodes need no decoding.
        let prefix = Record { node: node.unwrap_or_default().to_owned(), entry: None }.encode_to_vec();
        self.records.iter().filter(|it| !it.time.is_before(since) && it.record.starts_with(&prefix)).cloned().collect()
    }
}
