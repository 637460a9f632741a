//! The search for a cell's level in a store that is too large to list.

use async_trait::async_trait;
use store::port::{Snapshot, Watch, WatchError};
use store::{CommitError, Entry, Generation, Key, KeyRange, Page, ReadError, Record, Revision, Store, Txn};
use store_format::Mark;
use world::os::OsHost;

use super::refuse_old_level;

/// A store whose ranges time out, as one of all keys does in a large etcd.
struct LargeStore(Box<dyn Store>);

#[async_trait]
impl Store for LargeStore {
    async fn get(&self, key: &Key) -> Result<Option<Entry>, ReadError> {
        self.0.get(key).await
    }

    async fn range(&self, _range: &KeyRange, _limit: usize) -> Result<Page, ReadError> {
        Err(ReadError { reason: "the range timed out".into() })
    }

    async fn watch(&self, range: &KeyRange, after: Revision) -> Result<Box<dyn Watch>, WatchError> {
        self.0.watch(range, after).await
    }

    async fn snapshot(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        self.0.snapshot().await
    }

    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        self.0.commit(txn).await
    }
}

#[tokio::test]
async fn level_of_a_marked_cell_is_found_without_a_range() {
    let world = OsHost::world(tokio::runtime::Handle::current(), &std::env::temp_dir());
    let store = LargeStore(Box::new(store::memory::open(&world)));
    refuse_old_level(&store).await.expect_err("a store without a mark is listed");
    let mut txn = Txn::new();
    txn.create(Mark::KEY, Mark::of_new_cell(Generation::FIRST, world.wall()).encode());
    store.commit(txn).await.unwrap();
    refuse_old_level(&store).await.unwrap();
}
