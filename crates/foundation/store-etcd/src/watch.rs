//! Watches with failover between members. Each change is delivered once and in order.
//!
//! A watch follows the whole cell, including the head, and filters its range here. A quiet range therefore costs the traffic of
//! a busy cell, but the position advances with every commit: after the loss of a member the watch continues from there, while a
//! watch of the range alone would find that the history after its last event is compacted. (etcd could send progress
//! notifications instead, but some of its releases send them too early.) Nearly every watch of a cell covers everything anyway.
//!
//! Large responses are fragmented, possibly within a revision: the last revision of a fragment is buffered until it is
//! known to be complete.
//!
//! Several releases of etcd drop events without an error, so each revision is [checked](crate::gap) before it is delivered. A
//! watch with a gap fails like one whose history is compacted, and its owner lists again.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::{Either, select};
use futures_util::{Stream, StreamExt};
use store::{Batch, Event, Key, KeyRange, Revision, Value, Watch, WatchError};
use tokio::sync::mpsc;
use tonic::Status;
use world::World;

use crate::cluster::CallError;
use crate::gap::{CommitStamp, Gap};
use crate::keys;
use crate::read::Reader;
use crate::revision::Resume;
use crate::wire::{mvccpb, pb};

/// etcd responses buffered for the watcher. Past that, backpressure makes etcd wait, and it keeps the position.
const AHEAD_MAX: usize = 16;
/// The pause before failing over to another member.
const FAILOVER_PAUSE: Duration = Duration::from_millis(20);
/// A stream that is quiet for this long is compared with the head: no later event would reveal the loss of the last one.
const QUIET_MAX: Duration = Duration::from_secs(5);
/// How long a commit may then take to arrive. The sum is below the time for which a read waits for its view.
const ARRIVAL_WAIT_MAX: Duration = Duration::from_secs(2);

type WatchResult = Result<Vec<Arc<Batch>>, WatchError>;

pub(crate) fn open(
    world: &World,
    reader: &Reader,
    range: &KeyRange,
    after: Revision,
) -> Result<Box<dyn Watch>, WatchError> {
    let start = match reader.generation.resume(after) {
        Resume::From(number) => number,
        Resume::Past => return Err(WatchError::Compacted { after }),
        Resume::Future => {
            let reason = format!("revision {after} is of a later generation than this store was opened with");
            return Err(WatchError::Closed { reason });
        }
    };
    let (sender, received) = mpsc::channel(AHEAD_MAX);
    let position = WatchPosition::new(range.clone(), start, after);
    world.spawn("etcd watch", follow(world.clone(), reader.clone(), position, sender));
    Ok(Box::new(EtcdWatch { received }))
}

struct EtcdWatch {
    received: mpsc::Receiver<WatchResult>,
}

#[async_trait]
impl Watch for EtcdWatch {
    async fn next(&mut self) -> WatchResult {
        let ended = || Err(WatchError::Closed { reason: "this process is exiting".into() });
        self.received.recv().await.unwrap_or_else(ended)
    }
}

/// The position of a watch.
struct WatchPosition {
    range: KeyRange,
    /// The next etcd revision to receive.
    start: u64,
    /// The last revision that was delivered.
    after: Revision,
    /// A revision that may be incomplete.
    partial: Option<ReceivedRevision>,
    /// The sequence number of the last commit; `None`: this stream has had no event yet.
    sequence: Option<u64>,
}

#[derive(Default)]
struct ReceivedRevision {
    number: u64,
    /// The events in the watched range.
    events: Vec<Event>,
    /// The number of events of all data keys.
    data_events: u64,
    stamp: Option<CommitStamp>,
}

impl WatchPosition {
    fn new(range: KeyRange, start: u64, after: Revision) -> WatchPosition {
        WatchPosition { range, start, after, partial: None, sequence: None }
    }

    /// Processes one response, and returns the batches that are complete and checked.
    async fn accept(&mut self, reader: &Reader, response: pb::WatchResponse) -> Result<Vec<Arc<Batch>>, StreamEnd> {
        self.check_history(reader, &response).await?;
        let mut batches = Vec::new();
        for received in self.take(reader, response).map_err(StreamEnd::closed)? {
            self.check_revision(reader, &received).await?;
            if !received.events.is_empty() {
                let revision = reader.generation.revision(received.number);
                batches.push(Arc::new(Batch { revision, events: received.events }));
            }
        }
        self.after = batches.last().map_or(self.after, |last| last.revision);
        Ok(batches)
    }

    /// Checks the start of a response that etcd may have read from its history. A compaction removes the deletions of its own
    /// revision, and etcd still serves the rest of it. They were intact if the revision before can be read afterwards.
    async fn check_history(&mut self, reader: &Reader, response: &pb::WatchResponse) -> Result<(), StreamEnd> {
        let Some(first) = self.first_new_revision(response) else { return Ok(()) };
        let is_live = response.header.is_some_and(|header| keys::number(header.revision) <= first);
        if self.partial.is_some() || (is_live && self.sequence.is_some()) {
            return Ok(());
        }
        match Box::pin(reader.last_commit(Some(first - 1))).await {
            Ok(before) if before.revision >= self.start => Err(StreamEnd::Gap(Gap::MissingCommit(first))),
            Ok(before) => {
                self.sequence = Some(before.sequence);
                Ok(())
            }
            Err(CallError::Compacted) => Err(StreamEnd::Gap(Gap::Compacted(first))),
            Err(CallError::NotSent(_) | CallError::Lost(_)) => Err(StreamEnd::Broken),
            Err(error @ (CallError::Refused(_) | CallError::Full)) => Err(StreamEnd::closed(error)),
        }
    }

    fn first_new_revision(&self, response: &pb::WatchResponse) -> Option<u64> {
        let changed = response.events.iter().filter_map(|event| event.kv.as_ref());
        changed.map(|kv| keys::number(kv.mod_revision)).find(|number| *number >= self.start)
    }

    async fn check_revision(&mut self, reader: &Reader, received: &ReceivedRevision) -> Result<(), StreamEnd> {
        if let Some(stamp) = received.stamp {
            let previous = self.sequence.replace(stamp.sequence).unwrap_or(0);
            return stamp.check(previous, received.data_events).map_err(StreamEnd::Gap);
        }
        // Either the head's event is lost, or the write is not a commit, such as a repair with etcdctl.
        let last = Box::pin(reader.last_commit(Some(received.number))).await.map_err(StreamEnd::closed)?;
        if last.revision == received.number { Err(StreamEnd::Gap(Gap::PartialCommit(received.number))) } else { Ok(()) }
    }

    /// Groups the events of a response, and returns the completed revisions.
    fn take(
        &mut self,
        reader: &Reader,
        response: pb::WatchResponse,
    ) -> Result<Vec<ReceivedRevision>, keys::ForeignValue> {
        let mut whole = Vec::new();
        for event in response.events {
            let kind = event.r#type();
            let Some(kv) = event.kv else { continue };
            let number = keys::number(kv.mod_revision);
            // Some releases repeat old events after a member has caught up by a snapshot.
            if number < self.start {
                continue;
            }
            if self.partial.as_ref().is_some_and(|partial| partial.number != number) {
                whole.extend(self.finish());
            }
            // A resumed watch begins at the start of a revision, never within one.
            let partial =
                self.partial.get_or_insert_with(|| ReceivedRevision { number, ..ReceivedRevision::default() });
            let Some(key) = reader.keys.of_data(&kv.key) else {
                if reader.keys.is_head(&kv.key) {
                    partial.stamp = Some(CommitStamp::of(&kv));
                }
                continue;
            };
            partial.data_events += 1;
            if !self.range.contains(&key) {
                continue;
            }
            let entry = match kind {
                mvccpb::event::EventType::Put => Some(keys::entry(&kv, reader.generation)?),
                mvccpb::event::EventType::Delete => None,
            };
            partial.events.push(copied(Event { key, entry }));
        }
        if !response.fragment {
            whole.extend(self.finish());
        }
        Ok(whole)
    }

    /// Completes the current revision.
    fn finish(&mut self) -> Option<ReceivedRevision> {
        let received = self.partial.take()?;
        self.start = received.number + 1;
        Some(received)
    }
}

/// `event` in memory of its own. As received, it is a slice of a buffer that a view would retain with its record.
fn copied(mut event: Event) -> Event {
    if let Some(Value::Record(bytes)) = event.entry.as_mut().map(|entry| &mut entry.value) {
        *bytes = Bytes::copy_from_slice(bytes);
    }
    Event { key: Key::new(Bytes::copy_from_slice(event.key.as_bytes())), entry: event.entry }
}

/// How a stream ended.
#[derive(Debug, PartialEq, Eq)]
enum StreamEnd {
    /// The watcher has been dropped.
    Unwatched,
    /// Changes are missing.
    Gap(Gap),
    /// etcd is unavailable, or its data is invalid.
    Closed(String),
    /// The watch can resume on another member.
    Broken,
}

impl StreamEnd {
    fn closed(reason: impl std::fmt::Display) -> StreamEnd {
        StreamEnd::Closed(reason.to_string())
    }
}

fn create_request(reader: &Reader, start: u64) -> pb::WatchCreateRequest {
    let (key, range_end) = reader.keys.watched();
    pb::WatchCreateRequest { key, range_end, start_revision: start.cast_signed(), fragment: true }
}

async fn follow(world: World, reader: Reader, mut position: WatchPosition, sender: mpsc::Sender<WatchResult>) {
    let mut stalled_at = None;
    let error = loop {
        let opening = std::pin::pin!(reader.etcd.watch(create_request(&reader, position.start)));
        let opened = match select(opening, std::pin::pin!(sender.closed())).await {
            Either::Left((opened, _)) => opened,
            Either::Right(_) => return,
        };
        let end = match opened {
            Ok((member, stream)) => listen(&world, &reader, &mut position, member, stream, &sender).await,
            Err(CallError::Compacted) => StreamEnd::Gap(Gap::Compacted(position.start)),
            Err(error) => StreamEnd::closed(error),
        };
        match end {
            StreamEnd::Unwatched => return,
            StreamEnd::Closed(reason) => break WatchError::Closed { reason },
            // The member may only be slow, and a new stream costs less than a listing.
            StreamEnd::Gap(gap @ Gap::Stalled(_)) if stalled_at != Some(position.start) => {
                tracing::warn!(%gap, "a watch of etcd has stalled; reopening it");
                stalled_at = Some(position.start);
            }
            StreamEnd::Gap(gap) => {
                tracing::warn!(%gap, "a watch of etcd has a gap");
                break WatchError::Compacted { after: position.after };
            }
            StreamEnd::Broken => {}
        }
        // A partly received revision is sent again.
        position = WatchPosition::new(position.range, position.start, position.after);
        world.sleep(reader.etcd.jitter(FAILOVER_PAUSE)).await;
    };
    let _unwatched = sender.send(Err(error)).await;
}

/// Continues after compacted history if nothing of it belonged to the cell, because others write to the same etcd. Otherwise
/// the watcher would list an unchanged cell, and fail at the same history again.
async fn skip_compacted(reader: &Reader, position: &mut WatchPosition, compacted: u64) -> StreamEnd {
    match reader.last_commit(Some(compacted)).await {
        // A last commit before the last delivered revision is not one that the watcher can continue from.
        Ok(last) if last.revision < position.start && reader.generation.revision(last.revision) >= position.after => {
            position.start = compacted + 1;
            StreamEnd::Broken
        }
        Ok(_) => StreamEnd::Gap(Gap::Compacted(compacted)),
        Err(error) => StreamEnd::closed(error),
    }
}

/// Completes when a commit at revision `start` or later should have arrived.
async fn wait_until_overdue(world: &World, reader: &Reader, start: u64) -> Gap {
    loop {
        world.sleep(QUIET_MAX).await;
        if let Ok(last) = Box::pin(reader.last_commit(None)).await
            && last.revision >= start
        {
            world.sleep(ARRIVAL_WAIT_MAX).await;
            return Gap::Stalled(last.revision);
        }
    }
}

async fn listen(
    world: &World,
    reader: &Reader,
    position: &mut WatchPosition,
    member: usize,
    mut stream: impl Stream<Item = Result<pb::WatchResponse, Status>> + Unpin,
    sender: &mpsc::Sender<WatchResult>,
) -> StreamEnd {
    let switched = std::pin::pin!(reader.etcd.switched_from(member));
    let closed = std::pin::pin!(sender.closed());
    let mut ended = select(switched, closed);
    loop {
        let message = {
            // Dropped before the next await, so that its read of etcd is not left suspended.
            let overdue = std::pin::pin!(wait_until_overdue(world, reader, position.start));
            match select(&mut ended, select(stream.next(), overdue)).await {
                Either::Left((Either::Left(_), _)) => return StreamEnd::Broken,
                Either::Left((Either::Right(_), _)) => return StreamEnd::Unwatched,
                Either::Right((Either::Left((message, _)), _)) => message,
                Either::Right((Either::Right((gap, _)), _)) => return StreamEnd::Gap(gap),
            }
        };
        let Some(Ok(response)) = message else {
            reader.etcd.avoid(member);
            return StreamEnd::Broken;
        };
        if response.compact_revision > 0 {
            return skip_compacted(reader, position, keys::number(response.compact_revision)).await;
        }
        if response.canceled {
            return StreamEnd::Closed(format!("etcd ended the watch: {}", response.cancel_reason));
        }
        let batches = match position.accept(reader, response).await {
            Ok(batches) => batches,
            Err(end) => return end,
        };
        if !batches.is_empty() && sender.send(Ok(batches)).await.is_err() {
            return StreamEnd::Unwatched;
        }
    }
}

#[cfg(test)]
mod tests;
