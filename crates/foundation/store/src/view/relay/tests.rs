//! Watches that share one.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::FutureExt;
use world::World;

use super::*;
use crate::conformance::{self, Subject};
use crate::memory;
use crate::port::{Key, Txn};
use crate::view::View;

fn world() -> World {
    world::os::OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"))
}

/// A store that counts its watches.
struct CountingStore(Arc<dyn Store>, AtomicUsize);

impl CountingStore {
    fn new() -> Arc<CountingStore> {
        Arc::new(CountingStore(Arc::new(memory::open(&world())), AtomicUsize::new(0)))
    }

    fn watches(&self) -> usize {
        self.1.load(Ordering::Relaxed)
    }
}

#[async_trait]
impl crate::double::Double for CountingStore {
    fn real(&self) -> &dyn Store {
        &*self.0
    }

    async fn watch(&self, range: &KeyRange, after: Revision) -> Result<Box<dyn Watch>, WatchError> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.watch(range, after).await
    }
}

async fn create(store: &dyn Store, keys: &[&str]) -> Revision {
    let mut txn = Txn::new();
    for name in keys {
        txn.create(Key::from(*name), "");
    }
    store.commit(txn).await.unwrap()
}

fn keys_of(batches: &[Arc<Batch>]) -> Vec<String> {
    batches.iter().flat_map(|batch| &batch.events).map(|event| event.key.to_text().into_owned()).collect()
}

#[tokio::test]
async fn watches_of_a_process_share_one_and_match_the_view() {
    let store = CountingStore::new();
    let view = View::open(&world(), store.clone(), Vec::new()).await.unwrap();
    let start = view.revision();
    let (a, b) = (KeyRange::prefix(b"a/"), KeyRange::prefix(b"b/"));
    let mut of_a = view.store().watch(&a, start).await.unwrap();
    let mut of_b = view.store().watch(&b, start).await.unwrap();
    let mut of_all = view.store().watch(&KeyRange::all(), start).await.unwrap();
    let first = create(view.store().as_ref(), &["a/1", "b/1"]).await;
    create(view.store().as_ref(), &["b/2"]).await;

    assert_eq!(keys_of(&of_a.next().await.unwrap()), ["a/1"]);
    assert!(view.try_complete().unwrap().peek(|reader| reader.entry(&Key::from("a/1")).is_some()), "the view has it");
    assert!(of_a.next().now_or_never().is_none(), "nothing else is in this range");
    let mut all = Vec::new();
    while all.len() < 3 {
        all.extend(keys_of(&of_all.next().await.unwrap()));
    }
    assert_eq!(all, ["a/1", "b/1", "b/2"]);
    assert_eq!(keys_of(&of_b.next().await.unwrap()), ["b/1", "b/2"]);
    // A watch that begins slightly in the past gets the batches that it missed.
    let mut late = view.store().watch(&KeyRange::all(), first).await.unwrap();
    assert_eq!(keys_of(&late.next().await.unwrap()), ["b/2"]);
    assert_eq!(store.watches(), 1);
}

#[tokio::test]
async fn late_watcher_uses_its_own_watch_to_catch_up() {
    let store = CountingStore::new();
    let view = View::open(&world(), store.clone(), Vec::new()).await.unwrap();
    let start = view.revision();
    let mut slow = view.store().watch(&KeyRange::all(), start).await.unwrap();
    for number in 0..=BATCHES_MAX {
        create(view.store().as_ref(), &[&format!("a/{number}")]).await;
    }
    view.reach(store.head().await.unwrap()).await.unwrap();
    assert_eq!(store.watches(), 1);
    let mut all = Vec::new();
    while all.len() <= BATCHES_MAX {
        all.extend(keys_of(&slow.next().await.unwrap()));
    }
    let expected: Vec<String> = (0..=BATCHES_MAX).map(|number| format!("a/{number}")).collect();
    assert_eq!(all, expected, "each once and in order");
    assert_eq!(store.watches(), 2);
    create(view.store().as_ref(), &["b"]).await;
    assert_eq!(keys_of(&slow.next().await.unwrap()), ["b"], "also after it has rejoined the shared watch");
}

#[tokio::test]
async fn watches_outlive_the_view_and_go_on_without_it() {
    let store = CountingStore::new();
    let view = View::open(&world(), store.clone(), Vec::new()).await.unwrap();
    let (start, shared) = (view.revision(), Arc::clone(view.store()));
    let mut watch = shared.watch(&KeyRange::all(), start).await.unwrap();
    drop(view);
    assert!(watch.next().now_or_never().is_none());
    create(shared.as_ref(), &["a"]).await;
    assert_eq!(keys_of(&watch.next().await.unwrap()), ["a"]);
}

/// The store as it is seen through a view. The views live as long as it does.
#[derive(Default)]
struct ViewSubject(Mutex<Vec<Arc<View>>>);

#[async_trait]
impl Subject for ViewSubject {
    fn world(&self) -> World {
        world()
    }

    async fn open_empty(&self) -> Arc<dyn Store> {
        let store: Arc<dyn Store> = Arc::new(memory::open(&world()));
        let view = View::open(&world(), store, Vec::new()).await.unwrap();
        let behind = Arc::clone(view.store());
        self.0.lock().push(view);
        behind
    }

    async fn forget_history(&self, store: &Arc<dyn Store>) {
        conformance::fill_history(store).await;
        let head = store.head().await.unwrap();
        let behind = self.0.lock().iter().find(|view| Arc::ptr_eq(view.store(), store)).cloned();
        let view = behind.unwrap();
        view.reach(head).await.unwrap();
        // Watches receive it a moment after the view shows it.
        while view.relay.reaches_back_to(Revision::ZERO) {
            tokio::task::yield_now().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_behind_a_view_is_the_same_store() {
    conformance::run(&ViewSubject::default()).await;
}
