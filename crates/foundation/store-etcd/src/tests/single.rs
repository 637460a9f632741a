//! One member: which clients it accepts, its limits, and its compaction.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join3};
use futures_util::{StreamExt, stream};
use pki::{Authority, Identity, Role};
use store::{CommitError, Key, KeyRange, Revision, Store, WatchError};
use test_servers::etcd::{Etcd, Options};

use super::{create, settings, start, store, world};
use crate::cluster::CallError;
use crate::wire::pb;
use crate::{OpenError, Settings, Tls, User, open};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn untrusted_certificates_are_refused() {
    let etcd = start(1);
    let other = Authority::create(&world(), "other.test").unwrap();
    let own =
        other.issue(&world(), &Identity { cell: "other.test".into(), role: Role::Store, name: "x".into() }).unwrap();
    let mut wanted = settings(&etcd, "outsider");
    wanted.tls = Some(Tls::new(etcd.authority_pem(), &own.certificate_pem, &own.key_pem).unwrap());
    let untrusted = open(&world(), wanted.clone()).unwrap();

    // Conversely, nothing is sent to a server with a certificate of another CA.
    let certificate = etcd.client_certificate(&world());
    wanted.tls = Some(Tls::new(&other.certificate_pem, &certificate.certificate_pem, &certificate.key_pem).unwrap());
    let careful = open(&world(), wanted.clone()).unwrap();

    // Nor does anything go out in plain text unless that was asked for.
    wanted.tls = None;
    assert!(matches!(open(&world(), wanted.clone()), Err(OpenError::NoCertificate(_))));
    wanted.endpoints = wanted.endpoints.iter().map(|endpoint| endpoint.replace("https", "http")).collect();
    let plain = open(&world(), wanted).unwrap();

    // Concurrently, because each retries for seconds.
    let key = Key::from("a");
    let commits = join(untrusted.commit(create("a")), plain.commit(create("a")));
    let reads = join3(untrusted.get(&key), careful.head(), plain.head());
    let ((first, second), (get, head, plainly)) = join(commits, reads).await;
    for refused in [first, second] {
        assert!(matches!(refused, Err(CommitError::NotNow { .. } | CommitError::Unknown { .. })), "{refused:?}");
    }
    for read in [get.map(|_| ()), head.map(|_| ()), plainly.map(|_| ())] {
        read.expect_err("a read");
    }
    assert_eq!(store(&etcd, "outsider").head().await, Ok(Revision::ZERO), "nothing was written");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_is_replaced_while_the_store_is_open() {
    let mut etcd = start(1);
    let other = Authority::create(&world(), "other.test").unwrap();
    let identity = Identity { cell: "other.test".into(), role: Role::Store, name: "x".into() };
    let (right, wrong) = (etcd.client_certificate(&world()), other.issue(&world(), &identity).unwrap());
    let wanted = settings(&etcd, "replaced");
    let tls = wanted.tls.clone().unwrap();
    let store = open(&world(), wanted).unwrap();
    store.commit(create("a")).await.unwrap();

    // The open connection is unaffected; an invalid certificate takes effect with the next one.
    assert_eq!(tls.replace(&wrong.certificate_pem, &wrong.key_pem), Ok(true));
    store.get(&Key::from("a")).await.expect("the connection stays open");
    etcd.member(0).kill();
    etcd.member(0).restart();
    etcd.healthy();
    store.get(&Key::from("a")).await.expect_err("a certificate of another CA is refused");
    assert_eq!(tls.replace(&right.certificate_pem, &right.key_pem), Ok(true));
    assert_eq!(tls.replace(&right.certificate_pem, &right.key_pem), Ok(false));
    assert!(tls.replace("nonsense", &right.key_pem).is_err(), "an unreadable certificate replaces nothing");
    let world = world();
    let read = world.timeout(Duration::from_secs(30), async {
        while store.get(&Key::from("a")).await.is_err() {
            world.sleep(Duration::from_millis(50)).await;
        }
    });
    assert!(read.await.is_ok(), "the store recovers without being reopened");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_etcd_names_the_fix_and_stays_readable() {
    let etcd = Etcd::start(&world(), &Options::members(1).plain().quota_bytes(8 * 1024 * 1024));
    let plain = Settings { endpoints: etcd.endpoints(), tls: None, prefix: "/full/".into(), generation: 0, user: None };
    let store = open(&world(), plain).unwrap();
    let value = Bytes::from(vec![7; 250 * 1024]);
    let large = |number: u32| {
        let mut txn = create(&format!("once/{number}"));
        txn.put(Key::from("large"), value.clone());
        txn
    };
    assert!(store.space().await.unwrap().alarms.is_empty());
    let mut full = None;
    let mut last = Revision::ZERO;
    for number in 0..200 {
        match store.commit(large(number)).await {
            Ok(revision) => last = revision,
            Err(error) => {
                full = Some(error);
                break;
            }
        }
    }
    let Some(CommitError::NotNow { reason }) = full else { panic!("it is not full: {full:?}") };
    assert!(reason.contains("defrag") && reason.contains("alarm disarm"), "{reason}");
    assert!(store.space().await.unwrap().alarms.concat().contains("NOSPACE"));
    assert_eq!(store.get(&Key::from("large")).await.unwrap().unwrap().modified, last, "it can be read");
    assert_eq!(store.range(&KeyRange::prefix(b"large"), 10).await.unwrap().entries.len(), 1);
    assert_eq!(store.head().await, Ok(last));

    // The fix in the message works.
    etcd.administer("/v3/kv/compaction", &format!("{{\"revision\": {last}, \"physical\": true}}"));
    etcd.administer("/v3/maintenance/defragment", "{}");
    let alarms = etcd.administer("/v3/maintenance/alarm", "{\"action\": \"GET\"}");
    let member = alarms.split("\"memberID\":\"").nth(1).and_then(|rest| rest.split('"').next()).unwrap();
    let disarm = format!("{{\"action\": \"DEACTIVATE\", \"alarm\": \"NOSPACE\", \"memberID\": \"{member}\"}}");
    etcd.administer("/v3/maintenance/alarm", &disarm);
    store.commit(create("after")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_logs_in_again_after_an_invalid_token() {
    let etcd = Etcd::start(&world(), &Options::members(1).plain());
    etcd.administer("/v3/auth/user/add", "{\"name\": \"root\", \"password\": \"secret\"}");
    etcd.administer("/v3/auth/role/add", "{\"name\": \"root\"}");
    etcd.administer("/v3/auth/user/grant", "{\"user\": \"root\", \"role\": \"root\"}");
    etcd.administer("/v3/auth/enable", "{}");
    let as_user = |user: Option<(&str, &str)>| {
        let user = user.map(|(name, password)| User { name: name.into(), password: password.into() });
        let prefix = "/user/".into();
        open(&world(), Settings { endpoints: etcd.endpoints(), tls: None, prefix, generation: 0, user }).unwrap()
    };
    let store = as_user(Some(("root", "secret")));
    store.commit(create("a")).await.unwrap();
    let mut watch = store.watch(&KeyRange::all(), Revision::ZERO).await.unwrap();
    assert_eq!(watch.next().await.unwrap().len(), 1);
    store.reader.etcd.forge_token("nonsense.1");
    store.commit(create("b")).await.unwrap();

    for untrusted in [as_user(None), as_user(Some(("root", "wrong")))] {
        let refused = untrusted.commit(create("c")).await;
        assert!(matches!(refused, Err(CommitError::NotNow { .. })), "{refused:?}");
        untrusted.head().await.expect_err("a read");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bulk_read_continues_with_a_bounded_page() {
    const LIMIT: usize = 4200;
    const KEYS: usize = 18_000;
    let etcd = start(1);
    let store = store(&etcd, "bulk");
    let name = |number: usize| format!("table/{number:06}");
    for first in (0..KEYS).step_by(90) {
        let mut txn = create(&name(first));
        for number in first + 1..first + 90 {
            txn.put(Key::from(name(number)), "");
        }
        store.commit(txn).await.unwrap();
    }
    let (mut range, mut read) = (KeyRange::prefix(b"table/"), Vec::new());
    for (limit, has_more) in [(LIMIT, true), (LIMIT, true), (KEYS, false)] {
        let page = store.range(&range, limit).await.unwrap();
        range = range.after(&page.entries.last().unwrap().0);
        read.extend(page.entries.iter().map(|(key, _)| key.to_string()));
        let rest = store.reader.bounds(&range);
        let walk = store.reader.hints.lock().unfinished.clone();
        let is_bounded = walk.is_some_and(|(walk, _)| walk.is_of(&rest) && walk.page().1 < rest.end);
        assert_eq!((page.more, is_bounded), (has_more, has_more));
    }
    assert!(read.into_iter().eq((0..KEYS).map(name)));

    let mut snapshot = store.snapshot().await.unwrap();
    snapshot.next().await.unwrap();
    snapshot.skip(&KeyRange::all().between(None, Some(&Key::from(name(KEYS - 2)))));
    snapshot.skip(&KeyRange::all().between(None, Some(&Key::from(name(0)))));
    let mut rest = Vec::new();
    while let page @ [_, ..] = &snapshot.next().await.unwrap()[..] {
        rest.extend(page.iter().map(|(key, _)| key.to_string()));
    }
    assert_eq!(rest, [name(KEYS - 2), name(KEYS - 1)], "a snapshot skips only forwards");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn divided_table_is_read_completely_at_one_revision() {
    let etcd = start(1);
    let store = store(&etcd, "slices");
    store.set_tables(["empty/", "ids/"]);
    let ids = (0..3000_u64).map(|number| number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let mut keys = Vec::from_iter(ids.map(|id| Key::from(format!("ids/{id:016x}"))));
    // These exceed the limit of their slice.
    keys.extend((0..1000).map(|number| Key::from(format!("ids/5555/{number}"))));
    keys.extend(["a", "ids/", "ids/8000", "ids/z", "ids0", "z"].map(Key::from));
    keys.sort();
    for chunk in keys.chunks(90) {
        let mut txn = create(&chunk[0].to_string());
        for key in &chunk[1..] {
            txn.put(key.clone(), vec![0; 4000]);
        }
        store.commit(txn).await.unwrap();
    }
    let mut whole = store.snapshot().await.unwrap();
    let mut skipping = store.snapshot().await.unwrap();
    let known = KeyRange { start: Key::from("ids/"), end: Some(Key::from("ids/c")) };
    skipping.skip(&known);
    for limit in [1, 1500, keys.len() - 1, keys.len()] {
        let page = store.range(&KeyRange::all(), limit).await.unwrap();
        assert!(page.entries.iter().map(|(key, _)| key).eq(&keys[..limit]));
        assert_eq!(page.more, limit < keys.len());
    }
    store.commit(create("ids/f-later")).await.unwrap();

    let pages = read_pages(&mut *whole).await;
    assert!((8..=12).contains(&pages.len()), "{} pages", pages.len());
    assert_eq!(pages.concat(), keys);
    keys.retain(|key| !known.contains(key));
    assert_eq!(read_pages(&mut *skipping).await.concat(), keys);
}

async fn read_pages(snapshot: &mut dyn store::port::Snapshot) -> Vec<Vec<Key>> {
    let mut pages = Vec::new();
    while let page @ [_, ..] = &snapshot.next().await.unwrap()[..] {
        pages.push(page.iter().map(|(key, _)| key.clone()).collect());
    }
    pages
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_fails_if_compacted_while_read() {
    let etcd = start(1);
    let store = store(&etcd, "slow");
    for part in 0..10 {
        let mut txn = create(&format!("{part}"));
        for number in 0..50 {
            txn.put(Key::from(format!("{part}/{number}")), vec![0; 10_000]);
            txn.absent(Key::from(format!("{part}/{number}")));
        }
        txn.preconditions.truncate(40);
        store.commit(txn).await.unwrap();
    }
    let mut watch = store.watch(&KeyRange::prefix(b"0"), Revision::ZERO).await.unwrap();
    assert_eq!(watch.next().await.unwrap()[0].events.len(), 51);
    let mut snapshot = store.snapshot().await.unwrap();
    assert!(!snapshot.next().await.unwrap().is_empty());
    let newest = store.commit(create("new")).await.unwrap();
    store.reader.etcd.compact(newest.as_u64()).await.unwrap();
    let error = loop {
        match snapshot.next().await {
            Ok(page) => assert!(!page.is_empty(), "a compacted snapshot ended without an error"),
            Err(error) => break error,
        }
    };
    assert!(error.reason.contains("compacted"), "{error}");
    // A new watch from a compacted revision fails; a running one is unaffected, for any range.
    let late = store.watch(&KeyRange::all(), Revision::ZERO).await.unwrap().next().await;
    assert_eq!(late, Err(WatchError::Compacted { after: Revision::ZERO }));
    store.commit(create("0/new")).await.unwrap();
    let batches = world().timeout(Duration::from_secs(10), watch.next()).await.expect("the watch continues").unwrap();
    assert_eq!(batches[0].events[0].key, Key::from("0/new"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quiet_cell_misses_nothing_after_compaction() {
    let etcd = start(1);
    let (quiet, other) = (store(&etcd, "quiet"), store(&etcd, "other"));
    let seen = quiet.commit(create("a")).await.unwrap();
    other.commit(create("a")).await.unwrap();
    let newest = other.commit(create("b")).await.unwrap();
    quiet.reader.etcd.compact(newest.as_u64()).await.unwrap();
    let mut watch = quiet.watch(&KeyRange::all(), seen).await.unwrap();
    let next = quiet.commit(create("b")).await.unwrap();
    let batches =
        world().timeout(Duration::from_secs(10), watch.next()).await.expect("the event is delivered").unwrap();
    assert_eq!((batches[0].revision, &batches[0].events[0].key), (next, &Key::from("b")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn emptied_etcd_gets_no_commits_from_old_clients() {
    let mut etcd = start(1);
    let store = store(&etcd, "emptied");
    for name in ["a", "b", "c"] {
        store.commit(create(name)).await.unwrap();
    }
    etcd.member(0).kill();
    std::fs::remove_dir_all(etcd.dir().join("m0")).unwrap();
    etcd.member(0).restart();
    etcd.healthy();
    // The committer's last error may still be a timeout.
    let refused = loop {
        match store.commit(create("d")).await.unwrap_err().to_string() {
            late if late.ends_with("did not answer in time") => {}
            refused => break refused,
        }
    };
    assert!(refused.contains("emptied or set back"), "{refused}");
    assert!(super::store(&etcd, "emptied").range(&KeyRange::all(), 1).await.unwrap().entries.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn committers_remove_their_fences() {
    let etcd = start(1);
    let store = store(&etcd, "fences");
    let first = store.commit(create("a")).await.unwrap();
    let brief = open(&world(), settings(&etcd, "fences")).unwrap();
    brief.commit(create("b")).await.unwrap();
    assert_eq!(store.fences().await, 2);
    drop(brief);
    world()
        .timeout(Duration::from_secs(10), async {
            while Box::pin(store.fences()).await > 1 {
                tokio::task::yield_now().await;
            }
        })
        .await
        .expect("a committer removes its fence when it ends");

    let restored = open(&world(), Settings { generation: 1, ..settings(&etcd, "fences") }).unwrap();
    assert!(restored.head().await.unwrap() > first.next().next().next());
    let past = restored.watch(&KeyRange::all(), first).await.map(drop);
    assert_eq!(past, Err(WatchError::Compacted { after: first }));
    let mut replace = store::Txn::new();
    replace.replace(Key::from("a"), first, "x");
    let stale = restored.commit(replace).await;
    assert_eq!(
        stale,
        Err(CommitError::Conflict { index: 0, key: Key::from("a") }),
        "a revision of an earlier generation"
    );
    assert!(
        store.watch(&KeyRange::all(), restored.head().await.unwrap()).await.is_err(),
        "a revision of a later generation"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_history_is_compacted_automatically() {
    const HISTORY: u64 = 10_100;
    let etcd = start(1);
    let store = store(&etcd, "history");
    let first = store.commit(create("first")).await.unwrap();
    let mut watch = store.watch(&KeyRange::all(), Revision::ZERO).await.unwrap();
    assert_eq!(watch.next().await.unwrap()[0].revision, first);
    // Writes of another application, since etcd has one history for all.
    let write = async |number: u64| {
        let key = Bytes::from(format!("/other/{}", number % 100));
        let put = pb::PutRequest { key, value: Bytes::new() };
        let put = pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) };
        let request = pb::TxnRequest { success: vec![put], ..pb::TxnRequest::default() };
        // Retry until it succeeds: a busy disk may exceed the call timeout.
        while let Err(error) = store.reader.etcd.change(request.clone()).await {
            assert!(!matches!(error, CallError::Refused(_)), "{error}");
        }
    };
    let writes = stream::iter(0..HISTORY).for_each_concurrent(256, write);
    world().timeout(Duration::from_secs(300), writes).await.expect("etcd accepts writes");
    let second = store.commit(create("second")).await.unwrap();
    assert!(second.as_u64() > HISTORY);
    assert_eq!(watch.next().await.unwrap()[0].revision, second, "an existing watch continues");
    let forgotten = async {
        loop {
            // Until the compaction, the first commit is delivered again.
            match store.watch(&KeyRange::all(), Revision::ZERO).await.unwrap().next().await {
                Ok(batches) => assert_eq!(batches[0].revision, first),
                Err(error) => break error,
            }
        }
    };
    let forgotten = world().timeout(Duration::from_secs(10), forgotten).await.expect("it is never compacted");
    assert_eq!(forgotten, WatchError::Compacted { after: Revision::ZERO });
    // The retained history suffices for a watcher that is a few seconds behind.
    let late = store.watch(&KeyRange::all(), Revision::from_u64(second.as_u64() - 4_000)).await.unwrap().next().await;
    assert_eq!(late.unwrap()[0].revision, second);
}
