//! Three members, some of which die, hang or restart.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all, join3};
use store::{Batch, CommitError, Key, KeyRange, Revision, Store, Txn, Watch, WatchError};
use tokio::sync::Notify;

use super::{create, start, store, world};
use crate::EtcdStore;

/// The upper bound for any response, under any fault.
const ANSWER_WITHIN: Duration = Duration::from_secs(15);

/// Claims one unit of a capacity of `limit`. Each name can be claimed once.
fn claim(name: &str, limit: u64) -> Txn {
    let mut txn = create(name);
    txn.add(Key::from("capacity"), 1, Some(limit));
    txn
}

/// Whether a claim succeeded; retries until the outcome is known.
async fn claimed(store: &EtcdStore, name: &str, limit: u64) -> bool {
    let mut doubtful = false;
    loop {
        let answer = world().timeout(ANSWER_WITHIN, store.commit(claim(name, limit))).await.expect("it hangs");
        match answer {
            Ok(_) => return true,
            Err(CommitError::OverLimit { current, limit: bound, .. }) => {
                assert_eq!((current, bound), (limit, limit), "refused although there was capacity");
                return false;
            }
            Err(CommitError::Conflict { .. }) => {
                assert!(doubtful, "{name} conflicts without an earlier attempt");
                return true;
            }
            Err(CommitError::Unknown { .. }) => doubtful = true,
            Err(CommitError::NotNow { .. }) => {}
            Err(error @ CommitError::Invalid(_)) => panic!("{error}"),
        }
    }
}

/// Creates an entry, retrying through elections.
async fn made(store: &EtcdStore, name: &str) -> Revision {
    loop {
        match world().timeout(ANSWER_WITHIN, store.commit(create(name))).await.expect("it hangs") {
            Ok(revision) => return revision,
            Err(CommitError::Conflict { .. }) => {
                return store.get(&Key::from(name)).await.unwrap().unwrap().modified;
            }
            Err(CommitError::NotNow { .. } | CommitError::Unknown { .. }) => {}
            Err(error) => panic!("{error}"),
        }
    }
}

/// A watch of all keys that resumes where it closed, as every watcher must: a long election closes it.
struct ResumingWatch<'a> {
    store: &'a EtcdStore,
    watch: Box<dyn Watch>,
    seen: Revision,
}

impl ResumingWatch<'_> {
    async fn after(store: &EtcdStore, seen: Revision) -> ResumingWatch<'_> {
        ResumingWatch { store, watch: store.watch(&KeyRange::all(), seen).await.unwrap(), seen }
    }

    async fn next(&mut self) -> Vec<Arc<Batch>> {
        loop {
            match world().timeout(ANSWER_WITHIN, self.watch.next()).await.expect("it hangs") {
                Ok(batches) => {
                    self.seen = batches.last().unwrap().revision;
                    return batches;
                }
                Err(WatchError::Closed { .. }) => {
                    self.watch = self.store.watch(&KeyRange::all(), self.seen).await.unwrap();
                }
                Err(gone) => panic!("{gone}"),
            }
        }
    }
}

/// Claims concurrently through all committers, and injects `fault` when a third has been claimed. Returns the
/// successful claims.
async fn race(stores: &[EtcdStore], limit: u64, fault: impl Future<Output = ()>) -> BTreeSet<String> {
    let (done, third) = (AtomicUsize::new(0), Notify::new());
    let one = async |store: &EtcdStore, worker: usize| {
        let mut mine = Vec::new();
        for number in 0.. {
            let name = format!("claim/{worker}/{number}");
            if !claimed(store, &name, limit).await {
                return mine;
            }
            mine.push(name);
            if done.fetch_add(1, Ordering::Relaxed) as u64 == limit / 3 {
                third.notify_one();
            }
        }
        mine
    };
    let workers = (0..24).map(|worker| one(&stores[worker % stores.len()], worker));
    let injecting = async {
        third.notified().await;
        fault.await;
    };
    let (mine, ()) = join(join_all(workers), injecting).await;
    mine.into_iter().flatten().collect()
}

/// Exactly the acknowledged claims exist, and their number matches the counter.
async fn check(store: &EtcdStore, claims: &BTreeSet<String>, limit: u64) {
    let page = store.range(&KeyRange::prefix(b"claim/"), usize::MAX).await.unwrap();
    let found: BTreeSet<String> = page.entries.iter().map(|(key, _)| key.to_text().into_owned()).collect();
    assert!(found == *claims, "acknowledged and stored: {} and {}", claims.len(), found.len());
    assert_eq!(found.len() as u64, limit);
    let counter = store.get(&Key::from("capacity")).await.unwrap().unwrap().counter();
    assert_eq!(counter, limit);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_loses_nothing_and_doubles_nothing() {
    const LIMIT: u64 = 1500;
    let mut etcd = start(3);
    let stores: Vec<_> = (0..3).map(|_| store(&etcd, "race")).collect();
    let mut watch = ResumingWatch::after(&stores[0], Revision::ZERO).await;
    let leader = etcd.await_leader();
    let claims = race(&stores, LIMIT, async { etcd.member(leader).kill() }).await;
    check(&stores[0], &claims, LIMIT).await;
    // And the watch has seen each of them once.
    let mut received = Vec::new();
    while received.len() < claims.len() {
        let batches = watch.next().await;
        let keys = batches.iter().flat_map(|batch| &batch.events).map(|event| event.key.to_text().into_owned());
        received.extend(keys.filter(|key| key.starts_with("claim/")));
    }
    assert!(received.len() == claims.len() && received.into_iter().collect::<BTreeSet<_>>() == claims);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_leader_delays_but_applies_nothing_late() {
    const LIMIT: u64 = 600;
    let mut etcd = start(3);
    let stores: Vec<_> = (0..3).map(|_| store(&etcd, "held")).collect();
    let leader = etcd.await_leader();
    let claims = race(&stores, LIMIT, async { etcd.member(leader).pause() }).await;
    check(&stores[1], &claims, LIMIT).await;
    etcd.member(leader).resume();
    etcd.healthy();
    made(&stores[2], "after").await;
    check(&stores[2], &claims, LIMIT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_fails_over_without_loss_or_repetition() {
    let mut etcd = start(3);
    let store = store(&etcd, "watch");
    let mut watch = ResumingWatch::after(&store, Revision::ZERO).await;
    let mut all = vec![made(&store, "first").await];
    let mut received: Vec<Revision> = watch.next().await.iter().map(|batch| batch.revision).collect();
    for round in 0..3 {
        etcd.member(round).kill();
        for number in 0..10 {
            all.push(made(&store, &format!("{round}/{number}")).await);
        }
        etcd.member(round).restart();
        etcd.healthy();
    }
    while received.last() != all.last() {
        received.extend(watch.next().await.iter().map(|batch| batch.revision));
    }
    assert_eq!(received, all);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_fail_without_quorum_and_recover_with_it() {
    let mut etcd = start(3);
    let store = Arc::new(store(&etcd, "quorum"));
    let first = made(&store, "first").await;
    etcd.member(0).kill();
    etcd.member(1).kill();
    let within = world();
    let all = KeyRange::all();
    let asked = join3(store.commit(create("lost")), store.head(), store.range(&all, 1));
    let (commit, head, range) = within.timeout(ANSWER_WITHIN, asked).await.expect("it hangs");
    assert!(matches!(commit, Err(CommitError::NotNow { .. } | CommitError::Unknown { .. })), "{commit:?}");
    let head = head.expect_err("the head is unknown without a quorum");
    assert!(head.reason.contains("etcd"), "{head}");
    range.expect_err("ranges need a quorum too");
    let mut watch = ResumingWatch::after(&store, first).await;

    etcd.member(0).restart();
    etcd.healthy();
    let there = made(&store, "lost").await;
    assert_eq!(watch.next().await[0].revision, there);
}
