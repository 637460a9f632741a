//! A view that is read before it is loaded gives the same results as a loaded one.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::FutureExt;
use tokio::sync::{Mutex, Semaphore};
use world::World;

use super::LARGE_PAGE_ENTRIES;
use crate::engine::Engine;
use crate::port::Snapshot;
use crate::view::pages::{RANGE_ENTRIES_MAX, RANGES_MAX};
use crate::view::{Index, Reader, View};
use crate::{Entry, Key, KeyRange, Page, ReadError, Revision, Store, Txn, Watch, WatchError, memory};

fn world() -> World {
    world::os::OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"))
}

/// A store that can be listed only when the test permits it, whose first watches are compacted, and in which tokens
/// move while a response is in transit.
struct SlowStore {
    store: Engine,
    listings: Semaphore,
    without_history: AtomicUsize,
    /// The number of the next token move, once moves have begun.
    moves: Mutex<Option<usize>>,
}

/// Tokens move between slots, each in one commit: every state has each token exactly once.
const SLOTS: usize = 12;
const TOKENS: usize = 3;

fn slot(number: usize) -> Key {
    Key::from(format!("place/{:02}", number % SLOTS))
}

impl SlowStore {
    /// Moves a token, if moves have begun. Returns the number of the move.
    async fn move_one(&self) -> usize {
        let mut moves = self.moves.lock().await;
        let Some(number) = *moves else { return 0 };
        let from = self.store.get(&slot(number)).await.unwrap().unwrap();
        let mut txn = Txn::new();
        txn.remove(slot(number), from.modified);
        txn.create(slot(number + TOKENS), from.record().unwrap().clone());
        self.store.commit(txn).await.unwrap();
        *moves = Some(number + 1);
        number
    }
}

#[async_trait]
impl crate::double::Double for SlowStore {
    fn real(&self) -> &dyn Store {
        &self.store
    }

    async fn range(&self, range: &KeyRange, limit: usize) -> Result<Page, ReadError> {
        let page = self.store.range(range, limit).await?;
        let number = self.move_one().await;
        // Followers of the store may see it first.
        for _ in 0..number % 8 {
            tokio::task::yield_now().await;
        }
        Ok(page)
    }
    async fn watch(&self, range: &KeyRange, after: Revision) -> Result<Box<dyn Watch>, WatchError> {
        let less = |count: usize| count.checked_sub(1);
        match self.without_history.try_update(Ordering::Relaxed, Ordering::Relaxed, less) {
            Ok(_) => Err(WatchError::Compacted { after }),
            Err(_) => self.store.watch(range, after).await,
        }
    }
    async fn snapshot(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        let snapshot = self.store.snapshot().await;
        // The snapshot is as old as the request by the time its entries arrive.
        self.listings.acquire().await.unwrap().forget();
        snapshot
    }
}

/// The store, and a view of it that is not loaded until the test says so.
fn opening(world: &World, without_history: usize) -> (Arc<SlowStore>, Arc<View>) {
    let store = SlowStore {
        store: memory::open(world),
        listings: Semaphore::new(0),
        without_history: without_history.into(),
        moves: Mutex::new(None),
    };
    let store = Arc::new(store);
    let view = View::opening(world, Arc::clone(&store) as Arc<dyn Store>, indexes());
    (store, view)
}

fn indexes() -> Vec<Index> {
    fn tags(_: &Key, value: &Bytes) -> Vec<String> {
        String::from_utf8_lossy(value).split_whitespace().map(str::to_owned).collect()
    }
    vec![Index::new("tag", "pet/", tags)]
}

async fn put(store: &dyn Store, name: &str, value: &str) {
    let key = Key::from(name);
    let mut txn = Txn::new();
    match store.get(&key).await.unwrap() {
        Some(entry) => txn.replace(key, entry.modified, value.to_owned()),
        None => txn.create(key, value.to_owned()),
    };
    store.commit(txn).await.unwrap();
}

fn text(reader: &Reader<'_>, name: &str) -> Option<String> {
    let entry = reader.entry(&Key::from(name))?;
    entry.record().map(|bytes| String::from_utf8_lossy(bytes).into_owned())
}

/// Follows the references from the record `name`, and returns each value.
fn chain(reader: &Reader<'_>, name: &str) -> Vec<String> {
    std::iter::successors(text(reader, name), |next| text(reader, next)).collect()
}

fn tagged(reader: &Reader<'_>, tag: &str) -> Vec<String> {
    reader.keys_by("tag", tag).map(|key| key.to_text().into_owned()).collect()
}

#[tokio::test]
async fn fetched_keys_stay_up_to_date() {
    let world = world();
    let (store, view) = opening(&world, 0);
    for (name, value) in [("a", "b"), ("b", "c"), ("c", "end"), ("pet/rex", "dog"), ("pet/tom", "cat")] {
        put(&*store, name, value).await;
    }
    assert_eq!(view.read(|reader| chain(reader, "a")).await.unwrap(), ["b", "c", "end"]);
    assert_eq!(view.read(|reader| tagged(reader, "dog")).await.unwrap(), ["pet/rex"]);
    // Known parts follow the store, and absent entries may appear: a read contains everything that was answered before it
    // began.
    assert_eq!(view.read(|reader| text(reader, "d")).await.unwrap(), None);
    put(&*store, "d", "new").await;
    put(&*store, "b", "d").await;
    put(&*store, "pet/tom", "dog").await;
    assert_eq!(view.read(|reader| chain(reader, "a")).await.unwrap(), ["b", "d", "new"]);
    assert_eq!(view.read(|reader| tagged(reader, "dog")).await.unwrap(), ["pet/rex", "pet/tom"]);
    let (shown, stale) = view.try_read_or_peek(|reader| text(reader, "d")).await.unwrap();
    assert_eq!((shown.as_deref(), stale), (Some("new"), None));

    assert!(!view.is_complete());
    assert!(view.try_complete().is_err());
    assert_eq!(view.try_peek(|reader| text(reader, "a")).unwrap().as_deref(), Some("b"));
    assert!(view.try_peek(|reader| text(reader, "never read")).is_err(), "an unknown key is not absent");
    assert_eq!(view.peek_or_fetch(|reader| text(reader, "never read")).await, Ok(None));
    assert!(view.try_peek(|reader| reader.has_unreadable()).is_err(), "that depends on all records");
    store.listings.add_permits(1);
    view.complete().await;
    assert_eq!(
        view.try_complete().unwrap().peek(|reader| chain(reader, "a")),
        ["b", "d", "new"],
        "it includes the commits made after its listing began"
    );
    assert_eq!(view.try_complete().unwrap().peek(|reader| tagged(reader, "dog")), ["pet/rex", "pet/tom"]);
    put(&*store, "d", "newer").await;
    assert_eq!(view.read(|reader| text(reader, "d")).await.unwrap().as_deref(), Some("newer"));
}

#[tokio::test]
async fn large_table_is_loaded_ahead_of_the_listing() {
    let world = world();
    let (store, _) = opening(&world, 0);
    for first in (0..=LARGE_PAGE_ENTRIES).step_by(40) {
        let mut txn = Txn::new();
        for number in first..first + 40 {
            txn.create(Key::from(format!("pet/{number}")), if number % 1000 == 7 { "dog" } else { "cat" });
        }
        store.commit(txn).await.unwrap();
    }
    put(&*store, "toy/ball", "round").await;
    let view = View::opening(&world, Arc::clone(&store) as Arc<dyn Store>, indexes());
    let dogs = |reader: &Reader<'_>| tagged(reader, "dog").len();
    assert_eq!(view.read(dogs).await, Ok(9));
    assert!(!view.is_complete());

    // The listing is older than these changes, and must not undo them.
    put(&*store, "pet/7", "cat").await;
    let mut txn = Txn::new();
    txn.exists(Key::from("pet/1007")).delete(Key::from("pet/1007")).delete(Key::from("toy/ball"));
    store.commit(txn).await.unwrap();
    assert_eq!(view.read(dogs).await, Ok(7));
    store.listings.add_permits(1);
    view.complete().await;
    assert_eq!(view.try_complete().unwrap().peek(|reader| (dogs(reader), text(reader, "toy/ball"))), (7, None));
}

/// A store whose snapshots fail after their first page.
struct CompactingStore(Engine);

struct CompactedSnapshot(Revision, Option<Vec<(Key, Entry)>>);

#[async_trait]
impl crate::double::Double for CompactingStore {
    fn real(&self) -> &dyn Store {
        &self.0
    }

    async fn snapshot(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        let mut snapshot = self.0.snapshot().await?;
        let first = snapshot.next().await?;
        Ok(Box::new(CompactedSnapshot(snapshot.revision(), Some(first))))
    }
}

#[async_trait]
impl Snapshot for CompactedSnapshot {
    fn revision(&self) -> Revision {
        self.0
    }

    async fn next(&mut self) -> Result<Vec<(Key, Entry)>, ReadError> {
        self.1.take().ok_or_else(|| ReadError { reason: "compacted".into() })
    }
}

#[tokio::test]
async fn load_completes_although_every_snapshot_is_compacted() {
    const PETS: usize = 40 * (LARGE_PAGE_ENTRIES / 32);
    let world = world();
    let store = Arc::new(CompactingStore(memory::open(&world)));
    for first in (0..PETS).step_by(40) {
        let mut txn = Txn::new();
        for number in first..first + 40 {
            txn.create(Key::from(format!("pet/{number}")), "cat");
        }
        store.commit(txn).await.unwrap();
    }
    let view = View::opening(&world, Arc::clone(&store) as Arc<dyn Store>, indexes());
    futures_util::future::join(view.complete(), put(&*store, "pet/999", "dog")).await;
    let counts = view.read(|reader| ["cat", "dog"].map(|tag| tagged(reader, tag).len())).await;
    assert_eq!((counts, view.loaded_entries()), (Ok([PETS - 1, 1]), PETS));
}

/// A store whose snapshots have one entry per page, and skip as far as they may.
struct SkippingStore(Engine);

struct SkippingSnapshot(Page);

#[async_trait]
impl crate::double::Double for SkippingStore {
    fn real(&self) -> &dyn Store {
        &self.0
    }

    async fn snapshot(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        Ok(Box::new(SkippingSnapshot(self.0.range(&KeyRange::all(), 100).await?)))
    }
}

#[async_trait]
impl Snapshot for SkippingSnapshot {
    fn revision(&self) -> Revision {
        self.0.revision
    }

    async fn next(&mut self) -> Result<Vec<(Key, Entry)>, ReadError> {
        let count = self.0.entries.len().min(1);
        Ok(self.0.entries.drain(..count).collect())
    }

    fn skip(&mut self, range: &KeyRange) {
        self.0.entries.retain(|(key, _)| !range.contains(key));
    }
}

#[tokio::test]
async fn listing_skips_a_table_that_a_read_has_loaded() {
    let world = world();
    let store = Arc::new(SkippingStore(memory::open(&world)));
    // `pet0` is the first possible key after the table.
    let names = ["a", "pet/1", "pet/2", "pet/3", "pet/4", "pet0", "toy/ball"];
    for name in names {
        put(&*store, name, "cat").await;
    }
    let view = View::opening(&world, Arc::clone(&store) as Arc<dyn Store>, indexes());
    assert_eq!(view.read(|reader| tagged(reader, "cat").len()).await, Ok(4));
    view.complete().await;
    assert_eq!(view.try_complete().unwrap().peek(|reader| reader.count(KeyRange::all())), names.len());
    assert_eq!(view.loaded_entries(), 4, "only the table's first page is transferred again");
}

/// A store whose snapshots return one entry for each permit, and that counts the requests for ranges.
struct GatedStore {
    store: Engine,
    permits: Arc<Semaphore>,
    range_requests: AtomicUsize,
}

struct GatedSnapshot(SkippingSnapshot, Arc<Semaphore>);

#[async_trait]
impl crate::double::Double for GatedStore {
    fn real(&self) -> &dyn Store {
        &self.store
    }

    async fn range(&self, range: &KeyRange, limit: usize) -> Result<Page, ReadError> {
        self.range_requests.fetch_add(1, Ordering::Relaxed);
        self.store.range(range, limit).await
    }

    async fn snapshot(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        let all = self.store.range(&KeyRange::all(), LARGE_PAGE_ENTRIES).await?;
        Ok(Box::new(GatedSnapshot(SkippingSnapshot(all), Arc::clone(&self.permits))))
    }
}

#[async_trait]
impl Snapshot for GatedSnapshot {
    fn revision(&self) -> Revision {
        self.0.revision()
    }

    async fn next(&mut self) -> Result<Vec<(Key, Entry)>, ReadError> {
        // The snapshot fails when the semaphore is closed.
        self.1.acquire().await.map_err(|error| ReadError { reason: error.to_string() })?.forget();
        self.0.next().await
    }
}

#[tokio::test]
async fn table_that_the_listing_has_reached_is_not_loaded_twice() {
    const PETS: usize = RANGE_ENTRIES_MAX + 1;
    for listing_fails in [false, true] {
        let world = world();
        let permits = Arc::new(Semaphore::new(1));
        let store = GatedStore { store: memory::open(&world), permits, range_requests: AtomicUsize::new(0) };
        let store = Arc::new(store);
        for number in 0..PETS {
            put(&*store, &format!("pet/{number}"), "cat tame cat").await;
        }
        let view = View::opening(&world, Arc::clone(&store) as Arc<dyn Store>, indexes());
        assert!(view.complete().now_or_never().is_none());
        while view.loaded_entries() == 0 {
            tokio::task::yield_now().await;
        }
        let continue_listing = async {
            while view.ask_pages(|pages| pages.is_large(&KeyRange::prefix(b"pet/"))) == Some(false) {
                tokio::task::yield_now().await;
            }
            if listing_fails { store.permits.close() } else { store.permits.add_permits(PETS) }
        };
        let read = view.read(|reader| tagged(reader, "cat").len());
        assert_eq!(futures_util::future::join(read, continue_listing).await.0, Ok(PETS));
        // One request finds that the table is large. Another continues a failed listing.
        assert_eq!(store.range_requests.load(Ordering::Relaxed), 1 + usize::from(listing_fails));
    }
}

#[tokio::test]
async fn read_of_too_many_keys_waits_for_the_load() {
    let world = world();
    let (store, view) = opening(&world, 0);
    put(&*store, "pet/7", "dog").await;
    let all = |reader: &Reader<'_>| (0..=RANGES_MAX).filter_map(|it| text(reader, &format!("pet/{it}"))).count();
    assert_eq!(view.read(|reader| text(reader, "a")).await, Ok(None));
    let mut waiting = Box::pin(view.read(all));
    assert!(waiting.as_mut().now_or_never().is_none());
    assert_eq!(view.read(|reader| text(reader, "pet/7")).await.unwrap().as_deref(), Some("dog"));
    assert!(waiting.as_mut().now_or_never().is_none());
    store.listings.add_permits(1);
    assert_eq!(waiting.await, Ok(1));
}

#[tokio::test]
async fn waiter_is_woken_only_by_its_prefixes() {
    let world = world();
    let store: Arc<dyn Store> = Arc::new(memory::open(&world));
    let view = View::open(&world, Arc::clone(&store), indexes()).await.unwrap();
    let mut waiting = Box::pin(view.changed(&["pet/", "toy/"], view.revision()));
    assert!(waiting.as_mut().now_or_never().is_none());
    put(&*store, "pen/1", "blue").await;
    let seen = view.read(|reader| reader.revision()).await.unwrap();
    assert!(waiting.as_mut().now_or_never().is_none());
    put(&*store, "toy/ball", "round").await;
    let now = waiting.await;
    assert!(now > seen);
    assert_eq!(view.changed(&["pet/", "toy/"], seen).now_or_never(), Some(now));
}

#[tokio::test]
async fn a_view_whose_history_is_gone_while_it_loads_lists_again() {
    let world = world();
    let (store, view) = opening(&world, 1);
    put(&*store, "a", "b").await;
    store.listings.add_permits(2);
    assert_eq!(view.read(|reader| text(reader, "a")).await.unwrap().as_deref(), Some("b"));
    view.complete().await;
    put(&*store, "a", "c").await;
    assert_eq!(view.read(|reader| text(reader, "a")).await.unwrap().as_deref(), Some("c"));
}

#[tokio::test]
async fn separately_fetched_ranges_are_consistent() {
    let world = world();
    let (store, _) = opening(&world, 0);
    for token in 0..TOKENS {
        put(&*store, &slot(token).to_text(), &format!("token {token}")).await;
    }
    *store.moves.lock().await = Some(0);
    let one_by_one = |reader: &Reader<'_>| (0..SLOTS).filter(|number| reader.entry(&slot(*number)).is_some()).count();
    let together = |reader: &Reader<'_>| reader.range(KeyRange::prefix(b"place/")).count();
    for round in 0..100 {
        // A new view each time, because a view does not fetch known ranges again.
        let view = View::opening(&world, Arc::clone(&store) as Arc<dyn Store>, indexes());
        let min_revision = store.head().await.unwrap();
        // Reads one slot first, so that the others come from another state.
        view.read(|reader| reader.entry(&slot(round)).is_some()).await.unwrap();
        let (found, at) = view.read(|reader| (one_by_one(reader), reader.revision())).await.unwrap();
        assert!(found == TOKENS && at >= min_revision, "{found} of {TOKENS} at {at}, asked at {min_revision}");
        assert_eq!(view.read(|reader| (together(reader), one_by_one(reader))).await.unwrap(), (TOKENS, TOKENS));
        store.listings.add_permits(1);
        view.complete().await;
        assert_eq!(view.try_complete().unwrap().peek(together), TOKENS, "the listing is consistent with the watch");
    }
}
