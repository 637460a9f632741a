//! Collects the commits that concern the nodes' network state, in a task of its own: a busy store retains its history
//! for less time than a round may take.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select;
use networks::affected::Tracker;
use parking_lot::Mutex;
use placement::Node;
use store::{Batch, Event, KeyRange, Record, Revision, View, WatchError};
use tokio::sync::{Notify, oneshot};
use world::World;

/// The pause between reads of the watch, so that a busy store does not wake this task for each commit.
const READ_PAUSE: Duration = Duration::from_millis(20);

#[derive(Default)]
struct CollectedCommits {
    /// The relevant commits, without their other events.
    batches: Vec<Batch>,
    /// The newest revision that was read, relevant or not.
    revision: Option<Revision>,
    /// Why the store cannot be followed any further.
    failure: Option<String>,
}

#[derive(Default)]
struct Inbox {
    collected: Mutex<CollectedCommits>,
    filled: Notify,
}

/// The commits after a revision.
pub(super) struct Feed {
    inbox: Arc<Inbox>,
    /// Dropping it ends the task.
    _stop: oneshot::Sender<()>,
}

impl Feed {
    pub(super) async fn start(world: &World, view: &Arc<View>, after: Revision) -> Feed {
        let (inbox, (stop, stopped)) = (Arc::new(Inbox::default()), oneshot::channel());
        let (filled, clock, view) = (Arc::clone(&inbox), world.clone(), Arc::clone(view));
        world.spawn("network push feed", async move {
            select(pin!(filled.fill(&clock, &view, after)), stopped).await;
        });
        // The task must run before the caller occupies this thread.
        world.sleep(Duration::from_millis(1)).await;
        Feed { inbox, _stop: stop }
    }

    /// Removes the collected commits. The last one has the newest revision, and may have no events.
    pub(super) fn take(&self) -> Result<Vec<Batch>, String> {
        let CollectedCommits { mut batches, revision, failure } = std::mem::take(&mut *self.inbox.collected.lock());
        let newer = revision.filter(|revision| batches.last().is_none_or(|last| last.revision < *revision));
        batches.extend(newer.map(|revision| Batch { revision, events: Vec::new() }));
        failure.map_or(Ok(batches), Err)
    }

    /// Waits for a relevant commit or a failure.
    pub(super) async fn filled(&self) {
        while self.inbox.is_empty() {
            self.inbox.filled.notified().await;
        }
    }
}

impl Inbox {
    fn is_empty(&self) -> bool {
        let collected = self.collected.lock();
        collected.batches.is_empty() && collected.failure.is_none()
    }

    /// Opens one watch after another, until one has a gap, or fails without any commit.
    async fn fill(&self, world: &World, view: &View, mut after: Revision) {
        loop {
            view.advanced(after).await;
            let before = after;
            if let Err(error) = self.read(world, view, &mut after).await
                && (after == before || matches!(error, WatchError::Compacted { .. }))
            {
                self.collected.lock().failure = Some(error.to_string());
                return self.filled.notify_one();
            }
        }
    }

    async fn read(&self, world: &World, view: &View, after: &mut Revision) -> Result<(), WatchError> {
        let mut watch = view.store().watch(&KeyRange::all(), *after).await?;
        loop {
            let batches = watch.next().await?;
            *after = batches.last().map_or(*after, |batch| batch.revision);
            self.add(batches, *after);
            // A watch may return its backlog in several parts.
            if *after >= view.revision() {
                world.sleep(READ_PAUSE).await;
            }
        }
    }

    fn add(&self, batches: Vec<Arc<Batch>>, revision: Revision) {
        let is_relevant = |event: &&Event| {
            Tracker::follows(&event.key)
                || event.key.as_bytes().starts_with(Node::TABLE.as_bytes())
                || changes_physnets(event)
        };
        let mut collected = self.collected.lock();
        for batch in batches {
            let events: Vec<Event> = batch.events.iter().filter(is_relevant).cloned().collect();
            if !events.is_empty() {
                collected.batches.push(Batch { revision: batch.revision, events });
            }
        }
        collected.revision = Some(revision);
        if !collected.batches.is_empty() {
            self.filled.notify_one();
        }
    }
}

/// Whether `event` changes the mapping of physical networks, at any scope.
pub(super) fn changes_physnets(event: &Event) -> bool {
    config::source::parse_scope(&event.key, config::keys::PHYSNETS.spec()).is_some()
}
