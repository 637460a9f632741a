//! Background work on the local replica: fetching missing blocks, writing indexes, deleting expired files.
//!
//! It runs after each block, and on a timer only while something is wrong. It never writes to the store.

use std::sync::Arc;
use std::time::Duration;

use crate::archive::Archive;
use crate::block_set::BlockSet;
use crate::chain::Head;
use crate::problems::Topic;

const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_LAST: Duration = Duration::from_secs(30);
/// Exports wait this long for a missing block, whose only replica may be restarting.
const MISSING_WAIT: Duration = Duration::from_secs(3600);

pub(crate) async fn run(archive: Arc<Archive>) {
    let mut retry = throttle::Retry::new(RETRY_FIRST, RETRY_LAST);
    let mut directory_changes = None;
    loop {
        let is_healthy = match archive.peek_head() {
            Some(head) => {
                let changes = Some(archive.context.directory.control_changes());
                // A host that joins may bring blocks that were given up after a restore.
                let with_lost = std::mem::replace(&mut directory_changes, changes) != changes;
                let is_complete = catch_up(&archive, &head, with_lost).await;
                let is_tidy = tidy(&archive, &head).await;
                retry_replicas(&archive, &head).await && is_complete && is_tidy
            }
            None => true,
        };
        let woken = archive.wake_maintenance.notified();
        if is_healthy {
            retry.reset();
            woken.await;
            continue;
        }
        // The retries of two failing replicas wake each other, so this part of the pause cannot be cut short.
        archive.world().sleep(RETRY_FIRST).await;
        let _woken_or_due = archive.world().timeout(retry.pause(archive.world()), woken).await;
    }
}

/// Fetches missing blocks. Returns whether the replica is complete.
async fn catch_up(archive: &Archive, head: &Head, with_lost: bool) -> bool {
    if let Err(error) = archive.replica.open().await {
        return archive.note_disk::<()>(Err(error)).is_ok();
    }
    let retained = head.retained();
    let wanted = if with_lost { retained.union(&head.lost()) } else { retained.clone() };
    let all_answered = archive.fetch(&wanted).await;
    let missing = retained.without(&archive.replica.blocks());
    let now = archive.world().now();
    let knows_all_peers = archive.context.directory.complete_from().is_some_and(|from| from <= now);
    let mut unobtainable = BlockSet::default();
    if all_answered && knows_all_peers && archive.problems.age(&Topic::MissingBlocks) >= MISSING_WAIT {
        // The head may not have reached any replica yet.
        unobtainable = missing.without(&BlockSet::from(head.header.number()..=head.header.number()));
    }
    if !unobtainable.is_empty() {
        archive.wake_exports();
    }
    *archive.unobtainable.lock() = unobtainable;
    let problem = (!missing.is_empty() && !archive.problems.has(&Topic::Disk)).then(|| {
        format!(
            "this replica of the audit log lacks {missing}: start the control host that has the segment files, or copy \
             them from a backup into {} and run `mainstay audit log verify`",
            archive.context.folder.display()
        )
    });
    archive.problems.set(Topic::MissingBlocks, problem);
    missing.is_empty()
}

/// Deletes expired files and writes indexes. Returns whether that succeeded.
async fn tidy(archive: &Archive, head: &Head) -> bool {
    // The local clock must agree, so that one host with a wrong clock cannot empty every replica.
    let segments = archive.replica.segments();
    let agreed_below = archive.retention().expired(&segments).last().map_or(0, |it| it.summary.last.saturating_add(1));
    let result = match archive.replica.remove_expired(head.header.fields.expired_below.min(agreed_below)).await {
        Ok(()) => archive.replica.write_indexes().await,
        Err(error) => Err(error),
    };
    // Success says nothing about a disk that has just refused a block.
    if result.is_ok() && !archive.replica.contains(&head.header) {
        return true;
    }
    archive.note_disk(result).is_ok()
}

/// Asks the replicas that failed to store a block again, so that their problems end in an idle cell too. Returns whether
/// none is left.
async fn retry_replicas(archive: &Archive, head: &Head) -> bool {
    let mut all_recovered = true;
    for topic in archive.problems.topics() {
        let Topic::Replica(name) = &topic else { continue };
        match archive.peers.reachable().into_iter().find(|peer| peer.identity.to_string() == *name) {
            Some(peer) => {
                let result = archive.peers.replicate(&peer, head.header.number()).await;
                archive.note_replica(&peer.identity, &result);
                all_recovered &= result.is_ok();
            }
            None if *name == archive.context.own.to_string() && !archive.replica.contains(&head.header) => {
                all_recovered = false;
            }
            // The status lists unreachable processes anyway.
            None => archive.problems.set(topic.clone(), None),
        }
    }
    all_recovered
}
