//! A committer with many callers: nested commits, and reads of the head that commits answer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::{join, join_all};
use store::{Key, KeyRange, Revision, Store, View};

use super::{create, start, store, world};
use crate::EtcdStore;

async fn attach_view(store: &EtcdStore) -> Arc<View> {
    store.commit(create("first")).await.unwrap();
    let view = View::open(&world(), Arc::new(store.clone()), Vec::new()).await.unwrap();
    store.attach(&view);
    view
}

// One thread, so that all transactions are queued before the committer runs.
#[tokio::test]
async fn nested_commit_is_one_complete_revision() {
    let etcd = start(1);
    let store = store(&etcd, "nested");
    store.allow_nesting();
    let view = attach_view(&store).await;
    let mut watch = store.watch(&KeyRange::all(), view.revision()).await.unwrap();
    // Each round has the most comparisons that fit beside nested changes, and deletes the keys of the round before.
    for round in 0..20 {
        let commits = (0..2).map(|caller| {
            let mut txn = store::Txn::new();
            for part in 0..20 {
                txn.absent(Key::from(format!("{round}/{caller}/{part}")));
            }
            for part in 0..59 {
                txn.put(Key::from(format!("{round}/{caller}/{part}")), "");
            }
            for part in 0..20 {
                txn.delete(Key::from(format!("{}/{caller}/{part}", round - 1)));
            }
            store.commit(txn)
        });
        let revisions: Vec<Revision> = join_all(commits).await.into_iter().map(Result::unwrap).collect();
        let batches = watch.next().await.unwrap();
        assert_eq!(revisions, [batches[0].revision; 2]);
        assert_eq!(batches[0].events.len(), if round == 0 { 118 } else { 158 });
    }
}

#[tokio::test]
async fn heads_of_a_busy_store_include_other_writers() {
    let etcd = start(3);
    let [busy, other] = [(); 2].map(|()| store(&etcd, "busy"));
    let _view = attach_view(&busy).await;
    let is_done = AtomicBool::new(false);
    let write = async |caller: usize| {
        let mut commits = 0;
        while !is_done.load(Ordering::Relaxed) {
            let mut txn = create(&format!("{caller}/{commits}"));
            txn.add(Key::from("counter"), 1, None);
            busy.commit(txn).await.unwrap();
            commits += 1;
        }
        commits
    };
    let read = async {
        let mut answered_by_commits = 0;
        for round in 0..2000 {
            let written = other.commit(create(&format!("other/{round}"))).await.unwrap();
            let (head, of_commit) = join(busy.head(), busy.shared.head_waiters.wait(&world())).await;
            assert!(head.unwrap() >= written);
            assert!(of_commit.is_none_or(|revision| revision > written));
            answered_by_commits += usize::from(of_commit.is_some());
            if answered_by_commits == 50 {
                break;
            }
        }
        is_done.store(true, Ordering::Relaxed);
        answered_by_commits
    };
    let (commits, answered_by_commits) = join(join_all((0..16).map(write)), Box::pin(read)).await;
    assert_eq!(answered_by_commits, 50);
    let counter = other.get(&Key::from("counter")).await.unwrap().unwrap();
    assert_eq!(counter.counter(), commits.iter().sum::<u64>());
    assert_eq!(busy.head().await, other.head().await, "without further commits, the head is read from etcd");
}
