//! Members that hang with their connections open, as after a power failure or a partition.
//!
//! The call timeout is disabled here, so that it cannot hide a missing failover.

use std::time::Duration;

use futures_util::future::join;
use store::{Key, KeyRange, Revision, Store, Txn};
use test_servers::etcd::Etcd;

use super::{create, settings, start, world};
use crate::EtcdStore;
use crate::open::{cluster, over};
use crate::revision::Generation;

const NEVER: Duration = Duration::from_secs(3600);
const ROUNDS_MAX: u64 = 4;
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A store that has called `member`, and has no call timeout.
async fn attached(etcd: &Etcd, member: usize, name: &str) -> EtcdStore {
    let (cluster, keys) = cluster(&world(), settings(etcd, "hanging")).unwrap();
    let store = over(&world(), cluster.pinned(member, NEVER), keys, Generation(0));
    count(&store, name).await;
    store
}

/// Adds one to a counter. It is retried only if the machine stalls past the commit's deadline.
async fn count(store: &EtcdStore, name: &str) {
    let mut txn: Txn = create(name);
    txn.add(Key::from("count"), 1, None);
    let mut is_retry = false;
    while let Err(error) = store.commit(txn.clone()).await {
        if matches!(error, store::CommitError::Conflict { .. }) {
            return assert!(is_retry, "{name} conflicts with its own resend");
        }
        is_retry = true;
    }
}

async fn counted(store: &EtcdStore) -> u64 {
    loop {
        if let Ok(entry) = store.get(&Key::from("count")).await {
            return entry.unwrap().counter();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commits_leave_a_hanging_leader_and_apply_once() {
    let mut etcd = start(3);
    // On a machine that stalls, etcd's own timeout or a keepalive can end a call first. Then the round is repeated.
    for round in 1..=ROUNDS_MAX {
        let leader = etcd.await_leader();
        let direct = attached(&etcd, leader, &format!("{round}/direct/before")).await;
        let forwarded = attached(&etcd, (leader + 1) % 3, &format!("{round}/forwarded/before")).await;
        etcd.member(leader).pause();
        let names = [format!("{round}/direct"), format!("{round}/forwarded")];
        let both = join(count(&direct, &names[0]), count(&forwarded, &names[1]));
        world().timeout(TEST_TIMEOUT, both).await.expect("both commits complete");

        // The old leader still has the first attempts in its buffers.
        etcd.member(leader).resume();
        etcd.healthy();
        let after = attached(&etcd, leader, &format!("{round}/after")).await;
        assert_eq!(counted(&after).await, 5 * round);
        if direct.reader.etcd.failovers() > 0 && forwarded.reader.etcd.failovers() > 0 {
            return;
        }
    }
    panic!("the commits waited for a timeout in every round");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_and_the_watch_leave_a_hanging_follower() {
    let mut etcd = start(3);
    let leader = etcd.await_leader();
    let follower = (leader + 1) % 3;
    let store = attached(&etcd, follower, "before").await;
    let mut watch = store.watch(&KeyRange::all(), Revision::ZERO).await.unwrap();
    assert_eq!(watch.next().await.unwrap().len(), 1);
    let other = attached(&etcd, leader, "other").await;
    assert_eq!(watch.next().await.unwrap().len(), 1);

    let used = store.reader.etcd.preferred();
    etcd.member(used).pause();
    let followed = async {
        count(&other, "during").await;
        assert_eq!(counted(&store).await, 3);
        watch.next().await.unwrap()
    };
    let batches = world().timeout(TEST_TIMEOUT, followed).await.expect("the read and the watch complete");
    assert!(batches[0].events.iter().any(|event| event.key == Key::from("during")));
    assert_ne!(store.reader.etcd.preferred(), used);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_is_not_resent_while_all_members_hang() {
    let mut etcd = start(3);
    let store = attached(&etcd, etcd.await_leader(), "before").await;
    (0..3).for_each(|member| etcd.member(member).pause());
    let before = store.reader.etcd.failovers();
    let stall = async {
        world().sleep(Duration::from_millis(1200)).await;
        assert_eq!(store.reader.etcd.failovers(), before);
        (0..3).for_each(|member| etcd.member(member).resume());
    };
    world().timeout(TEST_TIMEOUT, join(count(&store, "during"), stall)).await.expect("the commit completes");
    assert_eq!(counted(&store).await, 2);
}
