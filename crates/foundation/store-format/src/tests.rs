//! The guard against a store whose level changes.

use std::sync::Arc;

use proto::release::Format;
use store::port::LIMITS;
use store::{CommitError, Generation, Key, Record, Store, Txn, TxnError};
use world::Wall;

use crate::{Guard, Mark, NotACell, mark};

fn guarded() -> (Arc<dyn Store>, Guard) {
    let store: Arc<dyn Store> = Arc::new(store::memory::open(&world_sim::world()));
    let required = |_: &[u8], value: &[u8]| if value == b"new" { Format::CURRENT } else { Format::V2 };
    (Arc::clone(&store), Guard::new(store, required))
}

fn create(key: &str, value: &'static str) -> Txn {
    let mut txn = Txn::new();
    txn.create(Key::from(key), value);
    txn
}

async fn set_level(store: &dyn Store, format: Format) {
    let mark = Mark { format, ..Mark::of_new_cell(Generation::FIRST, Wall::from_micros(1)) };
    let mut txn = Txn::new();
    txn.require(mark::precondition(store, format).await.unwrap().0).put(Mark::KEY, mark.encode());
    store.commit(txn).await.unwrap();
}

#[test]
fn new_format_is_refused_until_the_level_is_raised() {
    world_sim::run(async {
        let (store, guard) = guarded();
        guard.commit(create("a", "old")).await.unwrap();
        set_level(&*store, Format::PREVIOUS).await;
        let Err(CommitError::Invalid(error)) = guard.commit(create("b", "new")).await else { panic!("it was stored") };
        assert_eq!(error, TxnError::NeedsFormat { key: Key::from("b"), format: Format::CURRENT.number() });
        assert!(error.refusal().contains("`mainstay upgrade finish`"), "{}", error.refusal());
        set_level(&*store, Format::CURRENT).await;
        guard.commit(create("b", "new")).await.unwrap();
    });
}

#[test]
fn callers_see_only_their_own_conflicts() {
    world_sim::run(async {
        let (store, guard) = guarded();
        guard.commit(create("a", "old")).await.unwrap();
        set_level(&*store, Format::CURRENT).await;
        assert_eq!(
            guard.commit(create("a", "old")).await,
            Err(CommitError::Conflict { index: 0, key: Key::from("a") })
        );
        guard.commit(create("b", "old")).await.unwrap();
    });
}

#[test]
fn paused_writer_commits_nothing_at_a_newer_level() {
    world_sim::run(async {
        let (store, guard) = guarded();
        guard.commit(create("a", "old")).await.unwrap();
        set_level(&*store, Format::new(Format::CURRENT.number() + 1)).await;
        assert!(matches!(guard.commit(create("b", "old")).await, Err(CommitError::NotNow { .. })));
        assert_eq!(store.get(&Key::from("b")).await, Ok(None));
        assert!(matches!(mark::check(&*store).await, Err(NotACell::TooNew { .. })));
    });
}

#[test]
fn precondition_does_not_count_against_the_limits() {
    world_sim::run(async {
        let (store, guard) = guarded();
        set_level(&*store, Format::CURRENT).await;
        let mut txn = Txn::new();
        for number in 0..LIMITS.operations / 2 {
            txn.create(Key::from(format!("k{number}")), "old");
        }
        guard.commit(txn).await.unwrap();
    });
}

#[test]
fn only_a_mark_of_the_new_format_stops_older_releases() {
    let new = Mark::of_new_cell(Generation::FIRST, Wall::from_micros(1));
    let old = Mark { format: Format::V2, ..new.clone() };
    assert_eq!((old.encode()[0], new.encode()[0]), (1, 2));
    for mark in [old, new] {
        assert_eq!(Mark::decode(&mark.encode()), Ok(mark));
    }
}
