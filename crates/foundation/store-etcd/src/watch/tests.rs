//! Watches of a real etcd that lose events: by its own defect, or by a filter on its stream.

use store::{Store, Txn};
use world_sim::hurry::FastClock;

use super::*;
use crate::settings::Settings;
use crate::tests::{create, start, store, world};
use crate::{EtcdStore, wire};

#[tokio::test]
async fn old_events_are_not_delivered_again() {
    let world = world();
    let endpoints = vec!["http://127.0.0.1:1".to_owned()];
    let settings = Settings { endpoints, tls: None, prefix: "/old/".into(), generation: 0, user: None };
    // No call is made.
    let reader = crate::open(&world, settings).unwrap().reader.clone();
    let mut position = WatchPosition::new(KeyRange::all(), 5, Revision::ZERO);
    let removed = |mod_revision| pb::WatchResponse {
        events: vec![mvccpb::Event {
            r#type: mvccpb::event::EventType::Delete.into(),
            kv: Some(mvccpb::KeyValue { key: reader.keys.data(&Key::from("a")), mod_revision, ..Default::default() }),
        }],
        ..Default::default()
    };
    let mut received = |revision| position.take(&reader, removed(revision)).unwrap().len();
    assert_eq!([received(4), received(5), received(5), received(6)], [0, 1, 0, 1]);
}

#[tokio::test]
async fn deletion_at_the_compacted_revision_is_a_gap() {
    let etcd = start(1);
    let store = store(&etcd, "deletion");
    let seen = store.commit(create("role")).await.unwrap();
    // Without a precondition, so that the head's count does not include the deletion.
    let mut txn = create("other");
    txn.delete(Key::from("role"));
    let deleted = store.commit(txn).await.unwrap();
    store.reader.etcd.compact(deleted.as_u64()).await.unwrap();
    let mut late = store.watch(&KeyRange::all(), seen).await.unwrap();
    assert_eq!(late.next().await, Err(WatchError::Compacted { after: seen }));

    // A watcher that has listed again continues from the compacted revision.
    let mut current = store.watch(&KeyRange::all(), deleted).await.unwrap();
    let next = store.commit(create("next")).await.unwrap();
    assert_eq!(current.next().await.unwrap()[0].revision, next);
}

/// Listens from the beginning, without the events of `revision` whose keys end with `suffix`. Checks that neither that
/// revision nor a later one is delivered.
async fn listen_without(world: &World, store: &EtcdStore, revision: u64, suffix: &'static str) -> StreamEnd {
    let reader = &store.reader;
    let mut position = WatchPosition::new(KeyRange::all(), 1, Revision::ZERO);
    let (sender, _received) = mpsc::channel(AHEAD_MAX);
    loop {
        let (member, mut stream) = reader.etcd.watch(create_request(reader, position.start)).await.unwrap();
        // All commits are in the history, which etcd sends in one response.
        let Some(Ok(mut response)) = stream.next().await else { continue };
        response.events.retain(|event| {
            let kv = event.kv.as_ref().unwrap();
            keys::number(kv.mod_revision) != revision || !kv.key.ends_with(suffix.as_bytes())
        });
        let filtered = futures_util::stream::iter([Ok(response)]).chain(futures_util::stream::pending());
        let end = listen(world, reader, &mut position, member, filtered, &sender).await;
        assert!(position.after.as_u64() < revision);
        if end != StreamEnd::Broken {
            return end;
        }
    }
}

#[tokio::test]
async fn every_lost_event_is_a_gap() {
    let etcd = start(1);
    let store = store(&etcd, "lossy");
    let created = store.commit(create("deleted")).await.unwrap();
    let mut txn = create("written");
    txn.remove(Key::from("deleted"), created);
    let middle = store.commit(txn).await.unwrap().as_u64();
    let last = store.commit(create("last")).await.unwrap().as_u64();
    let (clock, world) = FastClock::new(world());
    for (revision, suffix, gap) in [
        (created.as_u64(), "", Gap::MissingCommit(middle)),
        (middle, "", Gap::MissingCommit(last)),
        (middle, "written", Gap::PartialCommit(middle)),
        (middle, "deleted", Gap::PartialCommit(middle)),
        (middle, "head", Gap::PartialCommit(middle)),
        (last, "", Gap::Stalled(last)),
    ] {
        let end = clock.while_waiting(Box::pin(listen_without(&world, &store, revision, suffix))).await;
        assert_eq!(end, StreamEnd::Gap(gap), "without {suffix:?} of revision {revision}");
    }
}

#[tokio::test]
async fn unusual_writes_are_no_gaps() {
    let etcd = start(1);
    let store = store(&etcd, "unusual");
    let names = &store.reader.keys;
    let mut watch = store.watch(&KeyRange::all(), Revision::ZERO).await.unwrap();
    let mut txn = Txn::new();
    txn.create(Key::from("first"), "").delete(Key::from("absent"));
    store.commit(txn).await.unwrap();
    let put = |name: &str| wire::put(names.data(&Key::from(name)), keys::record(&Bytes::new()));
    for success in [
        vec![put("previous release"), wire::put(names.head(), Bytes::new())],
        vec![put("etcdctl")],
        vec![wire::put("/another/application".into(), Bytes::new())],
    ] {
        store.reader.etcd.change(pb::TxnRequest { success, ..pb::TxnRequest::default() }).await.unwrap();
    }
    store.commit(create("last")).await.unwrap();
    let mut received = Vec::new();
    while received.len() < 4 {
        received.extend(watch.next().await.unwrap().iter().map(|batch| batch.events[0].key.to_string()));
    }
    assert_eq!(received, ["first", "previous release", "etcdctl", "last"]);
}
