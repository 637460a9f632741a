//! Moves entries from the store into the replicas: chain, replicate, delete.
//!
//! Every coordinator runs this task. The first by name acts at once, and the others only if the head stops advancing.
//! That merely avoids conflicts: every commit has the head's revision as its precondition.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use audit_log::StoredEntry;
use futures_util::future::join_all;
use pki::Identity;
use store::port::LIMITS;
use store::{DecideError, Key, Reader, Record, Revision};
use tokio::sync::mpsc;
use world::Mono;

use crate::archive::Archive;
use crate::chain::{Head, Pending, Proposal, Snapshot};
use crate::peers::STORE_WAIT_MAX;
use crate::problems::Topic;
use crate::replica::Segment;

/// The pause between batches. An entry stays in the store at least this long, so a writer that resends its commit
/// after a lost response still finds it.
const BATCH_DELAY: Duration = Duration::from_secs(2);
/// How long the head may stand still before the next coordinator in rank acts.
const TAKEOVER_DELAY: Duration = Duration::from_secs(8);
/// More entries than fit into a block.
const CANDIDATES_MAX: usize = 4096;

/// Why a step did not complete. The next batch repeats it.
enum Stall {
    /// The store is unavailable or contended, which the status reports by itself.
    Store(String),
    /// An operator must act.
    Problem(String),
}

impl From<DecideError> for Stall {
    fn from(error: DecideError) -> Stall {
        Stall::Store(error.to_string())
    }
}

struct Archiver {
    archive: Arc<Archive>,
    /// The head for which nothing is left to do.
    finished: Option<Revision>,
    /// The newest head that this process committed.
    own: Option<Revision>,
    /// The head at which work is waiting, and since when.
    waiting: Option<(Option<Revision>, Mono)>,
}

fn head_revision(reader: &Reader<'_>) -> Option<Revision> {
    reader.entry(&Head::key_of(Head::ID)).map(|entry| entry.modified)
}

pub(crate) async fn run(archive: Arc<Archive>) {
    let view = archive.context.view.clone();
    let world = archive.world().clone();
    let mut archiver = Archiver { archive, finished: None, own: None, waiting: None };
    loop {
        let seen = view.revision();
        let has_entries = view.peek(|reader| reader.range(StoredEntry::all()).next().is_some());
        if !has_entries && view.peek(head_revision) == archiver.finished {
            archiver.archive.problems.set(Topic::Chain, None);
            archiver.waiting = None;
            view.changed(&[StoredEntry::TABLE, Head::TABLE], seen).await;
            continue;
        }
        world.sleep(BATCH_DELAY).await;
        let problem = loop {
            match archiver.step(seen).await {
                Ok(true) => {}
                Ok(false) => break None,
                Err(Stall::Store(error)) => {
                    tracing::debug!(error, "the audit log waits for the store");
                    break None;
                }
                Err(Stall::Problem(problem)) => break Some(problem),
            }
        };
        archiver.archive.problems.set(Topic::Chain, problem);
    }
}

impl Archiver {
    /// Advances the entries that were committed up to `through` by one step. Returns whether another may follow.
    async fn step(&mut self, through: Revision) -> Result<bool, Stall> {
        let archive = Arc::clone(&self.archive);
        // A hanging or failing disk must not stop the other replicas.
        let _reported_by_maintenance = archive.world().timeout(STORE_WAIT_MAX, Box::pin(archive.replica.open())).await;
        let segments = archive.replica.segments();
        let view = &archive.context.view;
        let read = view.read_skipping_unreadable(|reader| Snapshot::read(reader, through, CANDIDATES_MAX)).await;
        let snapshot = Arc::new(read.map_err(DecideError::from)?.map_err(|error| {
            Stall::Problem(format!("the audit log cannot be archived, and its entries stay in the store: {error}"))
        })?);
        let revision = snapshot.head.as_ref().map(|(_, revision)| *revision);
        let has_work = !snapshot.chained.is_empty() || !snapshot.unchained.is_empty() || snapshot.is_restored();
        if !has_work || !self.may_act(revision) {
            if !has_work {
                (self.finished, self.waiting) = (revision, None);
            }
            let _reported_by_maintenance = store_locally(&archive, &snapshot).await;
            archive.wake_maintenance.notify_one();
            return Ok(false);
        }
        if snapshot.chained.is_empty() {
            return self.chain(&snapshot, &snapshot.unchained, segments).await;
        }
        match replicate(&archive, &snapshot).await {
            Ok(()) => {}
            // The replica that confirmed the block is down now.
            Err(_) if snapshot.is_partly_deleted() && !snapshot.is_restored() => {}
            // The block cannot be built any more. Its remaining entries go into the next one.
            Err(_) if snapshot.head_block().is_none() => {
                return self.chain(&snapshot, &snapshot.chained, segments).await;
            }
            Err(error) => {
                return Err(Stall::Problem(format!(
                    "no replica stores the audit log ({error}), so its entries accumulate in the store: free space on \
                     a control host"
                )));
            }
        }
        delete(&archive, revision, &snapshot.chained).await?;
        Ok(true)
    }

    /// Whether it is this process's turn, given that work is waiting at this head.
    fn may_act(&mut self, head: Option<Revision>) -> bool {
        let now = self.archive.world().now();
        let since = self.waiting.filter(|(waiting, _)| *waiting == head).map_or(now, |(_, since)| since);
        self.waiting = Some((head, since));
        let rank = u32::try_from(self.archive.peers.rank()).unwrap_or(u32::MAX);
        (head.is_some() && head == self.own) || now - since >= TAKEOVER_DELAY * rank
    }

    /// Commits the next head.
    async fn chain(
        &mut self,
        snapshot: &Snapshot,
        entries: &[Pending],
        mut segments: Vec<Segment>,
    ) -> Result<bool, Stall> {
        let archive = &self.archive;
        if let Some(head) = snapshot.head().filter(|_| snapshot.is_restored()) {
            // Only blocks that no replica has are recorded as lost.
            archive.note_disk(archive.replica.open().await).map_err(Stall::Store)?;
            archive.fetch(&head.retained()).await;
            segments = archive.replica.segments();
        }
        let retention = archive.retention();
        let now_us = retention.time.estimate().as_micros();
        let is_head_forged =
            snapshot.head().is_some_and(|it| it.header.check_signature(&archive.context.verifier).is_err());
        let proposal = Proposal { snapshot, entries, segments: &segments, is_head_forged, now_us, retention };
        let head = proposal.sign(&archive.context.signer);
        let (before, value) = (snapshot.head.as_ref().map(|(_, revision)| *revision), head.encode());
        let decided = archive.context.view.decide(|reader, txn| {
            reader.skip_unreadable();
            match before {
                _ if head_revision(reader) != before => {}
                Some(revision) => _ = txn.replace(head.key(), revision, value.clone()),
                None => _ = txn.create(head.key(), value.clone()),
            }
            Ok::<(), DecideError>(())
        });
        self.own = decided.await?.revision;
        Ok(self.own.is_some())
    }
}

async fn store_locally(archive: &Archive, snapshot: &Snapshot) -> Result<(), String> {
    let stored = archive.world().timeout(STORE_WAIT_MAX, Box::pin(archive.store_head(snapshot))).await;
    stored.unwrap_or_else(|_| Err("its disk does not respond".to_owned()))
}

/// Asks all reachable replicas to store the head. Waits for those that stored the block before it, and for at least
/// one success: so a hanging replica delays one batch, and not every batch.
async fn replicate(archive: &Arc<Archive>, snapshot: &Arc<Snapshot>) -> Result<(), String> {
    let block = snapshot.head().map_or(0, |head| head.header.number());
    let (sender, mut results) = mpsc::unbounded_channel();
    let mut awaited: BTreeSet<Identity> = BTreeSet::new();
    for peer in archive.peers.reachable().into_iter().map(Some).chain([None]) {
        let replica = peer.as_ref().map_or(&archive.context.own, |peer| &peer.identity).clone();
        if !archive.problems.has(&Topic::Replica(replica.to_string())) {
            awaited.insert(replica.clone());
        }
        let (shared, snapshot, sender) = (Arc::clone(archive), Arc::clone(snapshot), sender.clone());
        archive.world().spawn("audit replication", async move {
            let result = match peer {
                Some(peer) => shared.peers.replicate(&peer, block).await,
                None => store_locally(&shared, &snapshot).await,
            };
            shared.note_replica(&replica, &result);
            shared.wake_maintenance.notify_one();
            let _not_awaited = sender.send((replica, result));
        });
    }
    drop(sender);
    let mut outcome = Err(String::new());
    while let Some((replica, result)) = results.recv().await {
        awaited.remove(&replica);
        outcome = outcome.or(result);
        if outcome.is_ok() && awaited.is_empty() {
            break;
        }
    }
    outcome
}

/// Deletes the entries of the head at `revision`, in concurrent transactions that can share a disk write.
async fn delete(archive: &Archive, revision: Option<Revision>, entries: &[Pending]) -> Result<(), DecideError> {
    let Some(revision) = revision else { return Ok(()) };
    // Two operations are preconditions.
    let deletions: Vec<_> =
        entries.chunks(LIMITS.operations - 2).map(|it| delete_some(archive, revision, it)).collect();
    join_all(deletions).await.into_iter().collect()
}

async fn delete_some(archive: &Archive, revision: Revision, entries: &[Pending]) -> Result<(), DecideError> {
    let decided = archive.context.view.decide(|reader, txn| {
        reader.skip_unreadable();
        let keys: Vec<&Key> =
            entries.iter().map(|entry| &entry.key).filter(|key| reader.entry(key).is_some()).collect();
        if let Some(first) = keys.first().filter(|_| head_revision(reader) == Some(revision)) {
            txn.unchanged(Head::key_of(Head::ID), revision).exists(Key::clone(first));
            for key in &keys {
                txn.delete(Key::clone(key));
            }
        }
        Ok::<(), DecideError>(())
    });
    decided.await.map(drop)
}
