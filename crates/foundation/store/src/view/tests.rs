//! The view over real engines: indexes, linearizable reads, and catching up when the history is gone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;
use world::World;

use super::{DecideError, Derived, Index, Reader, View};
use crate::engine::Engine;
use crate::memory;
use crate::port::{
    CommitError, Entry, Key, KeyRange, Page, ReadError, Revision, Snapshot, Store, Txn, Watch, WatchError,
};

fn world() -> World {
    world::os::OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"))
}

/// A pet's value is its tags, separated by blanks.
fn tags(_: &Key, value: &Bytes) -> Vec<String> {
    String::from_utf8_lossy(value).split_whitespace().map(str::to_owned).collect()
}

fn indexes() -> Vec<Index> {
    vec![Index::new("tag", "pet/", tags)]
}

async fn put(store: &dyn Store, name: &str, value: &str) -> Revision {
    let key = Key::from(name);
    let before = store.get(&key).await.unwrap();
    let mut txn = Txn::new();
    match before {
        Some(entry) => txn.replace(key, entry.modified, value.to_owned()),
        None => txn.create(key, value.to_owned()),
    };
    store.commit(txn).await.unwrap()
}

async fn remove(store: &dyn Store, name: &str) {
    let key = Key::from(name);
    let revision = store.get(&key).await.unwrap().unwrap().modified;
    let mut txn = Txn::new();
    txn.remove(key, revision);
    store.commit(txn).await.unwrap();
}

fn tagged(reader: &Reader<'_>, tag: &str) -> Vec<String> {
    reader.keys_by("tag", tag).map(|key| key.to_text().into_owned()).collect()
}

async fn check(view: &View, tag: &str, expected: &[&str]) {
    let found = view.read(|reader| tagged(reader, tag)).await.unwrap();
    assert_eq!(found, expected, "tagged {tag}");
}

#[tokio::test]
async fn counts_equal_the_lengths_of_lists() {
    let (world, store) = (world(), Arc::new(memory::open(&world())));
    let name = |number: usize| format!("pet/{number:03}");
    for number in 0..700 {
        put(&*store, &name(number), if number == 5 { "cat" } else { "dog" }).await;
    }
    let view = View::open(&world, store, indexes()).await.unwrap();
    view.try_complete().unwrap().peek(|reader| {
        assert_eq!(["dog", "cat", "eel"].map(|tag| reader.count_by("tag", tag)), [699, 1, 0]);
        for from in [0, 1, 127, 128, 129, 256, 699, 700] {
            for to in [0, 128, 129, 400, 700] {
                let range = KeyRange { start: Key::from(name(from)), end: Some(Key::from(name(to))) };
                assert_eq!(reader.count(range), to.saturating_sub(from), "{from}..{to}");
            }
        }
    });
}

#[tokio::test]
async fn end_of_the_load_counts_as_a_change() {
    let (world, store) = (world(), Arc::new(memory::open(&world())));
    let revision = put(&*store, "pet/rex", "dog").await;
    let view = View::opening(&world, store, indexes());
    view.reach(revision).await.unwrap();
    let seen = [Revision::ZERO, view.revision()];
    let mut waiting = seen.map(|seen| Box::pin(view.changed(&["pet/"], seen)));
    assert_eq!(waiting.each_mut().map(FutureExt::now_or_never), [None, None]);
    view.complete().await;
    assert_eq!(waiting.map(FutureExt::now_or_never), [Some(revision); 2]);
}

#[tokio::test]
async fn indexes_follow_the_records() {
    let (world, store) = (world(), Arc::new(memory::open(&world())));
    put(&*store, "pet/rex", "big dog").await;
    let view = View::open(&world, Arc::clone(&store) as Arc<dyn Store>, indexes()).await.unwrap();
    check(&view, "dog", &["pet/rex"]).await;

    put(&*store, "pet/ada", "dog").await;
    put(&*store, "toy/ball", "dog").await;
    check(&view, "dog", &["pet/ada", "pet/rex"]).await;
    check(&view, "do", &[]).await;
    put(&*store, "pet/rex", "big cat").await;
    check(&view, "dog", &["pet/ada"]).await;
    check(&view, "cat", &["pet/rex"]).await;
    check(&view, "big", &["pet/rex"]).await;
    remove(&*store, "pet/rex").await;
    for tag in ["cat", "big"] {
        check(&view, tag, &[]).await;
    }
    // A tag that occurs twice in one record is found once, and disappears with it.
    put(&*store, "pet/eve", "cat cat").await;
    check(&view, "cat", &["pet/eve"]).await;
    put(&*store, "pet/eve", "").await;
    check(&view, "cat", &[]).await;
}

#[tokio::test]
async fn an_index_is_read_in_order_and_from_anywhere() {
    let (world, store) = (world(), Arc::new(memory::open(&world())));
    for (name, tags) in [("pet/a", "d/3"), ("pet/b", "d/1 c/9"), ("pet/c", "d/2"), ("pet/d", "d/2 e/0")] {
        put(&*store, name, tags).await;
    }
    let view = View::open(&world, Arc::clone(&store) as Arc<dyn Store>, indexes()).await.unwrap();
    let under = |prefix: &str, between: (Option<&str>, Option<&str>)| {
        let text = |(_, key): (&str, &Key)| key.to_text().into_owned();
        view.try_complete()
            .unwrap()
            .peek(|reader| reader.terms_under("tag", prefix, between).map(text).collect::<Vec<_>>())
    };
    assert_eq!(under("d/", (None, None)), ["pet/b", "pet/c", "pet/d", "pet/a"]);
    assert_eq!(under("d/", (Some("d/1"), None)), ["pet/c", "pet/d", "pet/a"]);
    assert_eq!(under("d/", (Some("d/1"), Some("d/3"))), ["pet/c", "pet/d"]);
    assert_eq!(under("d/", (Some("d/3"), None)), Vec::<String>::new());
    assert_eq!(under("x/", (None, None)), Vec::<String>::new());
}

/// How many letters all pets have.
#[derive(Default)]
struct Letters {
    lengths: BTreeMap<Key, usize>,
    sum: usize,
}

impl Derived for Letters {
    fn set_entry(&mut self, key: &Key, entry: Option<&Entry>) {
        match entry.and_then(Entry::record) {
            Some(value) => self.lengths.insert(key.clone(), value.len()),
            None => self.lengths.remove(key),
        };
    }

    fn settle(&mut self) {
        self.sum = self.lengths.values().sum();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn derived_data_matches_the_entries() {
    let (world, store) = (world(), Arc::new(memory::open(&world())));
    put(&*store, "pet/rex", "big dog").await;
    let indexes = || vec![Index::derived("letters", "pet/", || Box::new(Letters::default()))];
    let open = View::open(&world, Arc::clone(&store) as Arc<dyn Store>, indexes()).await.unwrap();
    let opening = View::opening(&world, Arc::clone(&store) as Arc<dyn Store>, indexes());
    for round in 0..100 {
        match round % 3 {
            0 => drop(put(&*store, "pet/ada", &"x".repeat(round)).await),
            1 => drop(put(&*store, "toy/ball", "round").await),
            _ => remove(&*store, "pet/ada").await,
        }
        for view in [&open, &opening] {
            let read = view.read(|reader| {
                let pets = reader.range(KeyRange::prefix(b"pet/")).filter_map(|(_, entry)| entry.record());
                (reader.derived::<Letters>("letters").sum, pets.map(Bytes::len).sum::<usize>())
            });
            let (derived, counted) = read.await.unwrap();
            assert_eq!((derived, counted), (counted, if round % 3 == 2 { 7 } else { 7 + round - round % 3 }));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn view_shows_writes_of_other_processes() {
    let (world, store) = (world(), Arc::new(memory::open(&world())));
    let open = || View::open(&world, Arc::clone(&store) as Arc<dyn Store>, indexes());
    let (one, other) = (open().await.unwrap(), open().await.unwrap());
    for round in 0..200 {
        let (writer, reader) = if round % 2 == 0 { (&one, &other) } else { (&other, &one) };
        let name = format!("pet/{round}");
        let revision = put(&**writer.store(), &name, "new").await;
        let (found, seen) =
            reader.read(|reader| (reader.entry(&Key::from(name.as_str())).cloned(), reader.revision())).await.unwrap();
        assert_eq!(found.map(|entry| entry.modified), Some(revision));
        assert!(seen >= revision);
    }
}

#[tokio::test]
async fn ranges_of_a_reader_have_edges_too() {
    let (world, store) = (world(), Arc::new(memory::open(&world())));
    put(&*store, "a", "").await;
    put(&*store, "b", "").await;
    let view = View::open(&world, store, indexes()).await.unwrap();
    let count = |start: &str, end: Option<&str>| {
        let range = KeyRange { start: Key::from(start), end: end.map(Key::from) };
        view.try_complete().unwrap().peek(|reader| reader.range(range).count())
    };
    assert_eq!([count("", None), count("a", Some("b")), count("b", Some("a")), count("b", Some("b"))], [2, 1, 0, 0]);
}

#[tokio::test]
async fn wait_ends_with_the_next_commit() {
    let (world, store) = (world(), Arc::new(memory::open(&world())));
    let view = View::open(&world, Arc::clone(&store) as Arc<dyn Store>, indexes()).await.unwrap();
    let seen = view.revision();
    let mut dropped = Box::pin(view.advanced(seen));
    assert!(dropped.as_mut().now_or_never().is_none());
    drop(dropped);
    let waiting = view.advanced(seen);
    let revision = put(&*store, "a", "").await;
    assert_eq!(waiting.await, revision);
    assert_eq!(view.advanced(seen).await, revision, "an applied commit needs no wait");
    view.reach(revision).await.unwrap();
}

/// A store whose watches can be made to break, or to report that their history is gone.
struct FlakyStore {
    store: Mutex<Engine>,
    /// How the next poll of every watch ends.
    breaking: Mutex<Option<WatchError>>,
    broken: tokio::sync::Notify,
    deaf: AtomicBool,
    snapshots: AtomicUsize,
    /// Errors that the next commits return instead of their result, the last first.
    answers: Mutex<Vec<CommitError>>,
}

impl FlakyStore {
    fn new(store: Engine) -> Arc<FlakyStore> {
        Arc::new(FlakyStore {
            store: Mutex::new(store),
            breaking: Mutex::new(None),
            broken: tokio::sync::Notify::new(),
            deaf: AtomicBool::new(false),
            snapshots: AtomicUsize::new(0),
            answers: Mutex::default(),
        })
    }

    fn engine(&self) -> Engine {
        self.store.lock().clone()
    }
}

struct FlakyWatch {
    store: Arc<FlakyStore>,
    watch: Box<dyn Watch>,
}

#[async_trait]
impl Watch for FlakyWatch {
    async fn next(&mut self) -> Result<Vec<Arc<crate::port::Batch>>, WatchError> {
        loop {
            if let Some(error) = self.store.breaking.lock().take() {
                return Err(error);
            }
            let broken = std::pin::pin!(self.store.broken.notified());
            if self.store.deaf.load(Ordering::Relaxed) {
                broken.await;
            } else if let futures_util::future::Either::Left((batches, _)) =
                futures_util::future::select(self.watch.next(), broken).await
            {
                return batches;
            }
        }
    }
}

struct SharedStore(Arc<FlakyStore>);

#[async_trait]
impl Store for SharedStore {
    async fn get(&self, key: &Key) -> Result<Option<Entry>, ReadError> {
        self.0.engine().get(key).await
    }
    async fn range(&self, range: &KeyRange, limit: usize) -> Result<Page, ReadError> {
        self.0.engine().range(range, limit).await
    }
    async fn watch(&self, range: &KeyRange, after: Revision) -> Result<Box<dyn Watch>, WatchError> {
        let watch = self.0.engine().watch(range, after).await?;
        Ok(Box::new(FlakyWatch { store: Arc::clone(&self.0), watch }))
    }
    async fn snapshot(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        self.0.snapshots.fetch_add(1, Ordering::Relaxed);
        self.0.engine().snapshot().await
    }
    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        let done = self.0.engine().commit(txn).await;
        self.0.answers.lock().pop().map_or(done, Err)
    }
}

/// The watch reports nothing, commits happen, and then it ends with `error`: the view must reach the same state.
async fn catches_up(error: WatchError) -> usize {
    let world = world();
    let flaky = FlakyStore::new(memory::open(&world));
    let store: Arc<dyn Store> = Arc::new(SharedStore(Arc::clone(&flaky)));
    put(&*store, "pet/old", "dog").await;
    put(&*store, "pet/rex", "dog").await;
    let view = View::open(&world, Arc::clone(&store), indexes()).await.unwrap();
    check(&view, "dog", &["pet/old", "pet/rex"]).await;

    flaky.deaf.store(true, Ordering::Relaxed);
    flaky.broken.notify_waiters();
    remove(&*store, "pet/old").await;
    put(&*store, "pet/rex", "cat").await;
    put(&*store, "pet/new", "dog").await;
    *flaky.breaking.lock() = Some(error);
    flaky.deaf.store(false, Ordering::Relaxed);
    flaky.broken.notify_waiters();
    check(&view, "dog", &["pet/new"]).await;
    check(&view, "cat", &["pet/rex"]).await;
    assert_eq!(view.try_complete().unwrap().peek(|reader| reader.range(KeyRange::all()).count()), 2);
    // The view keeps following.
    put(&*store, "pet/eve", "cat").await;
    check(&view, "cat", &["pet/eve", "pet/rex"]).await;
    flaky.snapshots.load(Ordering::Relaxed)
}

#[tokio::test]
async fn catches_up_when_the_history_is_gone() {
    let snapshots = catches_up(WatchError::Compacted { after: Revision::ZERO }).await;
    assert_eq!(snapshots, 2, "it listed again");
}

#[tokio::test]
async fn catches_up_when_the_watch_breaks() {
    let snapshots = catches_up(WatchError::Closed { reason: "on request".into() }).await;
    assert_eq!(snapshots, 1, "it had no need to list again");
}

#[tokio::test]
async fn read_without_the_store_reports_staleness() {
    let (world, store) = (world(), memory::open(&world()));
    put(&store, "pet/rex", "dog").await;
    let view = View::open(&world, Arc::new(store.clone()), indexes()).await.unwrap();
    let (found, stale) = view.complete().await.read_or_peek(|reader| tagged(reader, "dog")).await;
    assert_eq!((found, stale), (vec!["pet/rex".to_owned()], None), "the store answers");

    store.close().await;
    assert!(view.read(|_| ()).await.is_err(), "a linearizable read fails without the store");
    let (found, stale) = view.complete().await.read_or_peek(|reader| tagged(reader, "dog")).await;
    assert_eq!(found, ["pet/rex"]);
    let stale = stale.expect("the state may be outdated");
    assert!(!world.wall().is_before(stale.as_of) && stale.as_of.as_secs() > 0 && !stale.reason.is_empty(), "{stale:?}");
}

#[tokio::test]
async fn emptied_store_is_refused() {
    let world = world();
    let flaky = FlakyStore::new(memory::open(&world));
    let store: Arc<dyn Store> = Arc::new(SharedStore(Arc::clone(&flaky)));
    put(&*store, "pet/old", "dog").await;
    put(&*store, "pet/rex", "dog").await;
    let view = View::open(&world, Arc::clone(&store), indexes()).await.unwrap();
    *flaky.store.lock() = memory::open(&world);
    put(&*store, "pet/eve", "dog").await;
    let refused = view.read(|reader| tagged(reader, "dog")).await.unwrap_err();
    assert!(refused.reason.contains("emptied or set back"), "{refused}");
    let (found, stale) = view.complete().await.read_or_peek(|reader| tagged(reader, "dog")).await;
    assert_eq!((found.len(), stale.is_some()), (2, true));
    assert!(view.list().await.is_err(), "listing again fails too");
}

#[tokio::test]
async fn unknown_outcome_is_not_settled_by_not_now() {
    let world = world();
    let flaky = FlakyStore::new(memory::open(&world));
    let view = View::open(&world, Arc::new(SharedStore(Arc::clone(&flaky))), indexes()).await.unwrap();
    let reason = || "on request".to_owned();
    *flaky.answers.lock() = vec![CommitError::NotNow { reason: reason() }, CommitError::Unknown { reason: reason() }];
    let decided = view.decide(|_, txn| {
        txn.create(Key::from("pet/rex"), "dog");
        Ok::<_, DecideError>(())
    });
    let there = async || view.read(|reader| reader.entry(&Key::from("pet/rex")).map(|entry| entry.modified)).await;
    assert_eq!(decided.await.unwrap().revision, there().await.unwrap());
}

#[tokio::test]
async fn dropped_view_releases_its_store() {
    let (world, store) = (world(), Arc::new(memory::open(&world())));
    let view = View::open(&world, Arc::clone(&store) as Arc<dyn Store>, indexes()).await.unwrap();
    let mut watch = store.watch(&KeyRange::all(), Revision::ZERO).await.unwrap();
    drop(view);
    drop(store);
    // The last handle is gone, so the committer ends, and with it every watch.
    assert!(matches!(watch.next().await, Err(WatchError::Closed { .. })));
}
