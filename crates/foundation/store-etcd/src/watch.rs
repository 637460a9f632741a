//! Watches with failover between members. Each change is delivered once and in order.
//!
//! A watch follows the whole cell, including the head, and filters its range here. A quiet range therefore costs the traffic of
//! a busy cell, but the position advances with every commit: after the loss of a member the watch continues from there, while a
//! watch of the range alone would find that the history after its last event is compacted. (etcd could send progress
//! notifications instead, but some of its releases send them too early.) Nearly every watch of a cell covers everything anyway.
//!
//! Large responses are fragmented, possibly within a revision: the last revision of a fragment is buffered until it is
//! known to be complete.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::{Either, select};
use store::{Batch, Event, Key, KeyRange, Revision, Value, Watch, WatchError};
use tokio::sync::mpsc;
use tonic::Streaming;
use world::World;

use crate::cluster::CallError;
use crate::keys;
use crate::read::Reader;
use crate::revision::{Generation, Resume};
use crate::wire::{mvccpb, pb};

/// etcd responses buffered for the watcher. Past that, backpressure makes etcd wait, and it keeps the position.
const AHEAD_MAX: usize = 16;
/// The pause before failing over to another member.
const FAILOVER_PAUSE: Duration = Duration::from_millis(20);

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
    let position = WatchPosition { generation: reader.generation, range: range.clone(), start, after, partial: None };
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
    generation: Generation,
    range: KeyRange,
    /// The next etcd revision to receive.
    start: u64,
    /// The last revision that was delivered.
    after: Revision,
    /// A revision that may be incomplete.
    partial: Option<PartialRevision>,
}

struct PartialRevision {
    number: u64,
    events: Vec<Event>,
}

impl WatchPosition {
    /// Processes one response, and returns the completed batches.
    fn take(&mut self, reader: &Reader, response: pb::WatchResponse) -> Result<Vec<Arc<Batch>>, keys::ForeignValue> {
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
            let partial = self.partial.get_or_insert_with(|| PartialRevision { number, events: Vec::new() });
            let Some(key) = reader.keys.of_data(&kv.key).filter(|key| self.range.contains(key)) else { continue };
            let entry = match kind {
                mvccpb::event::EventType::Put => Some(keys::entry(&kv, self.generation)?),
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
    fn finish(&mut self) -> Option<Arc<Batch>> {
        let PartialRevision { number, events } = self.partial.take()?;
        self.start = number + 1;
        let revision = self.generation.revision(number);
        (!events.is_empty()).then(|| Arc::new(Batch { revision, events }))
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
enum StreamEnd {
    /// The watcher has been dropped.
    Unwatched,
    /// The history is compacted or invalid.
    Failed(WatchError),
    /// The watch can resume on another member.
    Broken,
}

async fn follow(world: World, reader: Reader, mut position: WatchPosition, sender: mpsc::Sender<WatchResult>) {
    loop {
        let (key, range_end) = reader.keys.watched();
        let start_revision = position.start.cast_signed();
        let create = pb::WatchCreateRequest { key, range_end, start_revision, fragment: true };
        let opening = std::pin::pin!(reader.etcd.watch(create));
        let opened = match select(opening, std::pin::pin!(sender.closed())).await {
            Either::Left((opened, _)) => opened,
            Either::Right(_) => return,
        };
        let end = match opened {
            Ok((member, stream)) => listen(&reader, &mut position, member, stream, &sender).await,
            Err(CallError::Compacted) => StreamEnd::Failed(WatchError::Compacted { after: position.after }),
            Err(error) => StreamEnd::Failed(WatchError::Closed { reason: error.to_string() }),
        };
        match end {
            StreamEnd::Unwatched => return,
            StreamEnd::Failed(error) => {
                let _unwatched = sender.send(Err(error)).await;
                return;
            }
            // A partly received revision is sent again.
            StreamEnd::Broken => position.partial = None,
        }
        world.sleep(reader.etcd.jitter(FAILOVER_PAUSE)).await;
    }
}

/// Continues after compacted history if nothing of it belonged to the cell, because others write to the same etcd. Otherwise
/// the watcher would list an unchanged cell, and fail at the same history again.
async fn skip_compacted(reader: &Reader, position: &mut WatchPosition, compacted: u64) -> StreamEnd {
    match reader.last_write_as_of(compacted).await {
        Ok(written) if written < position.start => {
            position.start = compacted + 1;
            StreamEnd::Broken
        }
        Ok(_) => StreamEnd::Failed(WatchError::Compacted { after: position.after }),
        Err(error) => StreamEnd::Failed(WatchError::Closed { reason: error.reason }),
    }
}

async fn listen(
    reader: &Reader,
    position: &mut WatchPosition,
    member: usize,
    mut stream: Streaming<pb::WatchResponse>,
    sender: &mpsc::Sender<WatchResult>,
) -> StreamEnd {
    let (switched, closed) = (std::pin::pin!(reader.etcd.switched_from(member)), std::pin::pin!(sender.closed()));
    let mut ended = select(switched, closed);
    loop {
        let message = match select(&mut ended, std::pin::pin!(stream.message())).await {
            Either::Left((Either::Left(_), _)) => return StreamEnd::Broken,
            Either::Left((Either::Right(_), _)) => return StreamEnd::Unwatched,
            Either::Right((message, _)) => message,
        };
        let Ok(Some(response)) = message else {
            reader.etcd.avoid(member);
            return StreamEnd::Broken;
        };
        if response.compact_revision > 0 {
            return skip_compacted(reader, position, keys::number(response.compact_revision)).await;
        }
        if response.canceled {
            return StreamEnd::Failed(WatchError::Closed {
                reason: format!("etcd ended the watch: {}", response.cancel_reason),
            });
        }
        match position.take(reader, response) {
            Ok(whole) if whole.is_empty() => {}
            Ok(whole) => {
                position.after = whole.last().map_or(position.after, |last| last.revision);
                if sender.send(Ok(whole)).await.is_err() {
                    return StreamEnd::Unwatched;
                }
            }
            Err(damaged) => return StreamEnd::Failed(WatchError::Closed { reason: damaged.to_string() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use world::os::OsHost;

    use super::*;
    use crate::open;
    use crate::settings::Settings;

    #[tokio::test]
    async fn old_events_are_not_delivered_again() {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let endpoints = vec!["http://127.0.0.1:1".to_owned()];
        let settings = Settings { endpoints, tls: None, prefix: "/old/".into(), generation: 0, user: None };
        // No call is made.
        let reader = open::open(&world, settings).unwrap().reader.clone();
        let mut position = WatchPosition {
            generation: reader.generation,
            range: KeyRange::all(),
            start: 5,
            after: Revision::ZERO,
            partial: None,
        };
        let removed = |mod_revision| pb::WatchResponse {
            events: vec![mvccpb::Event {
                r#type: mvccpb::event::EventType::Delete.into(),
                kv: Some(mvccpb::KeyValue {
                    key: reader.keys.data(&Key::from("a")),
                    mod_revision,
                    ..Default::default()
                }),
            }],
            ..Default::default()
        };
        let mut received = |revision| position.take(&reader, removed(revision)).unwrap().len();
        assert_eq!([received(4), received(5), received(5), received(6)], [0, 1, 0, 1]);
    }
}
