//! Comparisons of views whose watches lose commits, and of views that change meanwhile.

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::FutureExt;

use super::*;
use crate::double::LossyWatches;
use crate::memory;
use crate::port::{Snapshot, Store, Txn, WatchError};
use crate::view::ReloadCause;

/// Creates the key `marker`, and writes (`+KEY`) or deletes (`-KEY`) others in the same commit.
async fn commit(store: &dyn Store, marker: &str, changes: &[&str]) -> Revision {
    let mut txn = Txn::new();
    txn.create(Key::from(marker), "");
    for change in changes {
        match change.split_at(1) {
            ("+", key) => txn.put(Key::from(key), marker.to_owned()),
            (_, key) => txn.delete(Key::from(key)),
        };
    }
    store.commit(txn).await.unwrap()
}

/// A store with four entries, whose watches lose the commit with the marker `lost/1`.
async fn open_lossy() -> Arc<dyn Store> {
    let store = LossyWatches::losing(Arc::new(memory::open(&world_sim::world())), Key::from("lost/1"));
    commit(&store, "first", &["+role/admin", "+role/reader", "+zone/1"]).await;
    Arc::new(store)
}

async fn open_view(store: Arc<dyn Store>) -> Arc<View> {
    View::open(&world_sim::world(), store, Vec::new()).await.unwrap()
}

/// Lets a view miss one change of each kind, and checks that a comparison finds and repairs exactly those.
async fn check_repair(view: &Arc<View>) {
    commit(&**view.store(), "lost/1", &["-role/admin", "+role/reader", "-zone/1"]).await;
    let head = commit(&**view.store(), "later", &[]).await;
    view.reach(head).await.unwrap();
    let mut watch = view.store().watch(&KeyRange::all(), head).await.unwrap();
    let mut changed = Box::pin(view.changed(&["role/"], head));
    assert_eq!(changed.as_mut().now_or_never(), None);
    let incarnation = view.try_complete().unwrap().peek(|reader| reader.incarnation());

    let tables = BTreeMap::from([
        ("lost/".to_owned(), TableDifference { missing: 1, extra: 0, outdated: 0 }),
        ("role/".to_owned(), TableDifference { missing: 0, extra: 1, outdated: 1 }),
        ("zone/".to_owned(), TableDifference { missing: 0, extra: 1, outdated: 0 }),
    ]);
    assert_eq!(view.compare().await, Ok(ViewComparison { revision: head, entries: 4, tables }));
    assert_eq!(watch.next().await, Err(WatchError::Compacted { after: head }), "watchers must list again");
    assert_eq!(changed.await, head);
    assert_eq!(view.try_complete().unwrap().peek(|reader| reader.incarnation()), incarnation + 1);
    assert_eq!(view.compare().await.unwrap().tables, BTreeMap::new());
    assert_eq!(ReloadCause::ALL.map(|cause| view.reload_count(cause)), [0, 1]);
    view.reach(commit(&**view.store(), "last", &[]).await).await.unwrap();
}

#[test]
fn differences_are_counted_by_table_and_repaired() {
    world_sim::run(async {
        let view = open_view(open_lossy().await).await;
        check_repair(&view).await;
    });
}

/// A store whose second and third snapshot fail after their first entry: the comparison's, and the reload's.
struct CompactingStore {
    inner: Arc<dyn Store>,
    snapshots: parking_lot::Mutex<usize>,
}

struct CompactedSnapshot {
    revision: Revision,
    first: Option<Vec<(Key, Entry)>>,
}

#[async_trait]
impl crate::double::Double for CompactingStore {
    fn real(&self) -> &dyn Store {
        &*self.inner
    }

    async fn snapshot(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        *self.snapshots.lock() += 1;
        let number = *self.snapshots.lock();
        if !(2..=3).contains(&number) {
            return self.inner.snapshot().await;
        }
        let page = self.inner.range(&KeyRange::all(), 1).await?;
        Ok(Box::new(CompactedSnapshot { revision: page.revision, first: Some(page.entries) }))
    }
}

#[async_trait]
impl Snapshot for CompactedSnapshot {
    fn revision(&self) -> Revision {
        self.revision
    }

    async fn next(&mut self) -> Result<Vec<(Key, Entry)>, ReadError> {
        self.first.take().ok_or_else(|| ReadError { reason: "compacted".into() })
    }
}

#[test]
fn comparison_and_reload_survive_a_compaction() {
    world_sim::run(async {
        let inner = open_lossy().await;
        let view = open_view(Arc::new(CompactingStore { inner, snapshots: 0.into() })).await;
        check_repair(&view).await;
    });
}

#[test]
fn changes_after_the_snapshot_are_no_differences() {
    world_sim::run(async {
        let store = open_lossy().await;
        let view = open_view(Arc::clone(&store)).await;
        let page = store.range(&KeyRange::all(), 100).await.unwrap();
        view.reach(commit(&*store, "new", &["-role/admin", "+role/reader", "-zone/1"]).await).await.unwrap();
        // The key exists again, in a commit that is still ahead of the view.
        commit(&*store, "lost/1", &["+zone/1"]).await;
        let mut comparer = Comparer { view: &view, result: ViewComparison::default() };
        assert_eq!(comparer.compare_page(&KeyRange::all(), page).await, Ok(None));
        assert_eq!(comparer.result, ViewComparison { entries: 4, ..ViewComparison::default() });
    });
}

#[test]
fn view_that_missed_the_last_commit_is_reloaded() {
    world_sim::run(async {
        let view = open_view(open_lossy().await).await;
        let head = commit(&**view.store(), "lost/1", &[]).await;
        let error = view.compare().await.unwrap_err();
        assert!(error.reason.ends_with("it is reloading its view"), "{error}");
        view.reach(head).await.unwrap();
    });
}
