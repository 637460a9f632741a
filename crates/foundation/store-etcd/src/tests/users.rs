//! The permissions of each user, checked with etcd itself.

use std::time::Duration;

use store::{CommitError, Key, KeyRange, Store, Txn};

use super::{settings, start, world};
use crate::users::{self, ROOT, Rights};
use crate::{Settings, Tls, open};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_users_write_only_their_own_tables() {
    let (etcd, world) = (start(1), world());
    let of = |user: &str| {
        let issued = etcd.certificate_named(&world, user);
        let tls = Tls::new(etcd.authority_pem(), &issued.certificate_pem, &issued.key_pem).unwrap();
        Settings { tls: Some(tls), ..settings(&etcd, "users") }
    };
    let prefix = |text: &str| KeyRange::prefix(text.as_bytes());
    let rights = |user: &str, writes: Vec<KeyRange>| Rights { user: user.into(), writes };
    let all = [rights("api", vec![prefix("srv/")]), rights("scheduler", Vec::new())];
    // The second time everything exists, and authentication is enabled.
    for _ in 0..2 {
        users::establish(&world, of(ROOT), &all).await.unwrap();
    }

    let (api, scheduler, unknown_user) =
        (open(&world, of("api")).unwrap(), open(&world, of("scheduler")).unwrap(), open(&world, of("nobody")).unwrap());
    let create = |key: &str| {
        let mut txn = Txn::new();
        txn.create(Key::from(key), "x");
        txn
    };
    let made = api.commit(create("srv/server/1")).await.unwrap();
    let mut watch = scheduler.watch(&KeyRange::all(), store::Revision::ZERO).await.unwrap();
    assert_eq!(watch.next().await.unwrap()[0].revision, made, "the scheduler follows");
    assert!(scheduler.get(&Key::from("srv/server/1")).await.unwrap().is_some(), "and reads");
    for (user_name, store, key) in
        [("api", &api, "user/1"), ("scheduler", &scheduler, "srv/server/2"), ("nobody", &unknown_user, "srv/x")]
    {
        let refused = world.timeout(Duration::from_secs(30), store.commit(create(key))).await.expect("an answer");
        assert!(matches!(refused, Err(CommitError::NotNow { .. })), "{user_name} writes {key}: {refused:?}");
    }
    unknown_user.get(&Key::from("srv/server/1")).await.expect_err("an unknown user cannot read");
    assert!(api.commit(create("srv/server/3")).await.is_ok(), "the refusals have no lasting effect");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_generation_is_raised_and_never_lowered() {
    let (etcd, world) = (start(1), world());
    let of = |generation| Settings { generation, ..settings(&etcd, "generations") };
    let number = |generation: store::Generation| generation.as_u64();
    assert_eq!(number(crate::generation(&world, of(0)).await.unwrap()), 0, "no generation is stored yet");
    for (wanted, becomes) in [(2, 2), (1, 2), (2, 2), (5, 5)] {
        assert_eq!(number(crate::raise(&world, of(wanted)).await.unwrap()), becomes);
        assert_eq!(number(crate::generation(&world, of(0)).await.unwrap()), becomes);
    }
    let store = open(&world, of(5)).unwrap();
    let (empty, state) = (store.head().await.unwrap(), store.range(&KeyRange::all(), 9).await.unwrap());
    assert_eq!((number(empty.generation()), state.revision), (5, empty), "also before the first commit");
    let mut txn = Txn::new();
    txn.create(Key::from("a"), "x");
    assert_eq!(store.commit(txn).await.unwrap().generation().as_u64(), 5);
    assert_eq!(
        store.range(&KeyRange::all(), 9).await.unwrap().entries.len(),
        1,
        "the generation key is not an entry of the cell"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocation_fences_old_writers_but_not_new_ones() {
    let (etcd, world) = (start(1), world());
    let tls = |user: &str| {
        let issued = etcd.certificate_named(&world, user);
        Tls::new(etcd.authority_pem(), &issued.certificate_pem, &issued.key_pem).unwrap()
    };
    let with = |tls: Tls| Settings { tls: Some(tls), ..settings(&etcd, "revoked") };
    let rights = |user: &str| [Rights { user: user.into(), writes: vec![KeyRange::all()] }];
    let create = |key: &str| {
        let mut txn = Txn::new();
        txn.create(Key::from(key), "x");
        txn
    };
    users::establish(&world, with(tls(ROOT)), &rights("old")).await.unwrap();
    let old = open(&world, with(tls("old"))).unwrap();
    let new = open(&world, with(tls("new").with_fallback(tls("old")))).unwrap();
    let before = old.commit(create("a")).await.unwrap();
    let watcher = open(&world, with(tls("new").with_fallback(tls("old")))).unwrap();
    let mut watch = watcher.watch(&KeyRange::all(), before).await.unwrap();
    new.commit(create("b")).await.unwrap();
    assert_eq!(watch.next().await.unwrap()[0].events[0].key, Key::from("b"), "a watch falls back too");

    users::create(&world, with(tls(ROOT)), &rights("new")).await.unwrap();
    for user in ["old", "old", "unknown"] {
        users::revoke_writes(&world, with(tls(ROOT)), user).await.unwrap();
    }
    assert!(matches!(old.commit(create("c")).await, Err(CommitError::NotNow { .. })));
    new.commit(create("d")).await.unwrap();
    assert_eq!(old.range(&KeyRange::all(), 9).await.unwrap().entries.len(), 3, "the old user still reads");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn narrower_rights_replace_earlier_ones() {
    let (etcd, world) = (start(1), world());
    let of = |user: &str| {
        let issued = etcd.certificate_named(&world, user);
        let tls = Tls::new(etcd.authority_pem(), &issued.certificate_pem, &issued.key_pem).unwrap();
        Settings { tls: Some(tls), ..settings(&etcd, "narrowed") }
    };
    let rights = |writes: KeyRange| [Rights { user: "coordinator".into(), writes: vec![writes] }];
    let store = open(&world, of("coordinator")).unwrap();
    let may_create = async |key: &str| {
        let mut txn = Txn::new();
        txn.create(Key::from(key), "x");
        store.commit(txn).await.is_ok()
    };
    users::establish(&world, of(ROOT), &rights(KeyRange::all())).await.unwrap();
    let narrow = rights(KeyRange::prefix(b"srv/"));
    users::create(&world, of(ROOT), &narrow).await.unwrap();
    assert!(may_create("user/1").await, "a grant removes no right");
    for round in ["srv/1", "srv/2"] {
        users::revoke_excess(&world, of(ROOT), &narrow[0]).await.unwrap();
        assert_eq!((may_create(round).await, may_create("user/2").await), (true, false));
    }
}
