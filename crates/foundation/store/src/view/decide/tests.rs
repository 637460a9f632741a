//! Decisions whose responses are lost while others change the same records.

use std::sync::Arc;

use world::World;

use super::*;
use crate::core::HISTORY_COMMITS_MAX;
use crate::double::LostAnswer;
use crate::memory;
use crate::port::{Entry, Event, Store, Value};

const NAME: Key = Key::from_static(b"name");

fn world() -> World {
    world::os::OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"))
}

#[derive(Debug, PartialEq)]
enum Error {
    Taken(String),
    Undecided(DecideError),
}

impl From<DecideError> for Error {
    fn from(undecided: DecideError) -> Error {
        Error::Undecided(undecided)
    }
}

/// Claims the name, if it is free.
fn take(reader: &Reader<'_>, txn: &mut Txn, claimant: &str) -> Result<(), Error> {
    if let Some(owner) = reader.entry(&NAME).and_then(Entry::record) {
        return Err(Error::Taken(String::from_utf8_lossy(owner).into_owned()));
    }
    txn.create(NAME, claimant.to_owned());
    Ok(())
}

fn made(key: &str, value: &str) -> Txn {
    let mut txn = Txn::new();
    txn.create(Key::from(key), value.to_owned());
    txn
}

/// Removes the name, and optionally assigns it to another owner.
fn removed(then: Option<&str>) -> Vec<Txn> {
    let mut txn = Txn::new();
    txn.exists(NAME).delete(NAME);
    std::iter::once(txn).chain(then.map(|claimant| made("name", claimant))).collect()
}

/// The result for a caller whose first response is lost, and the final owner of the name.
async fn taken(happens: bool, meanwhile: Vec<Txn>) -> (Result<(), Error>, Option<String>) {
    let (world, engine) = (world(), memory::open(&world()));
    let store: Arc<dyn Store> = Arc::new(engine);
    let losing = Arc::new(LostAnswer::new(Arc::clone(&store), happens, meanwhile));
    let view = View::open(&world, losing, Vec::new()).await.unwrap();
    let result = view.decide(|reader, txn| take(reader, txn, "anna")).await.map(|decided| decided.value);
    let owner = store.get(&NAME).await.unwrap();
    (result, owner.and_then(|entry| Some(String::from_utf8_lossy(entry.record()?).into_owned())))
}

#[tokio::test]
async fn lost_answer_is_found_in_the_history() {
    assert_eq!(taken(true, vec![made("other", "1")]).await, (Ok(()), Some("anna".into())));
    // It was applied, regardless of later changes.
    assert_eq!(taken(true, removed(Some("eve"))).await, (Ok(()), Some("eve".into())));
}

#[tokio::test]
async fn unapplied_commit_is_decided_again() {
    assert_eq!(taken(false, Vec::new()).await, (Ok(()), Some("anna".into())));
    let taken_by_another = taken(false, vec![made("name", "eve")]).await;
    assert_eq!(taken_by_another, (Err(Error::Taken("eve".into())), Some("eve".into())));
}

#[test]
fn commit_is_recognized_despite_a_shared_counter() {
    let (used, revision) = (Key::from("used"), Revision::ZERO.next());
    let mut txn = made("name", "anna");
    txn.counter_is(used.clone(), 5).add(used.clone(), 1, None);
    let event = |key, value| Event { key, entry: Some(Entry { value, created: revision, modified: revision }) };
    let batch = |owner: &'static str| {
        let events = vec![event(used.clone(), Value::Counter(7)), event(NAME, Value::Record(owner.into()))];
        Batch { revision, events }
    };
    assert!(is_of(&txn, &batch("anna")));
    assert!(!is_of(&txn, &batch("eve")));
}

#[tokio::test]
async fn compacted_history_leaves_the_outcome_unknown() {
    let mut meanwhile = removed(Some("eve"));
    meanwhile.extend((0..=HISTORY_COMMITS_MAX).map(|number| made(&format!("other/{number}"), "")));
    let (result, _) = taken(true, meanwhile).await;
    assert!(matches!(result, Err(Error::Undecided(DecideError::Unknown(_)))), "{result:?}");
}

#[tokio::test]
async fn full_counter_refuses_a_blind_add() {
    let (world, used) = (world(), Key::from("used"));
    let view = View::open(&world, Arc::new(memory::open(&world)), Vec::new()).await.unwrap();
    let mut result = Vec::new();
    for number in 0..2 {
        let decided = view.decide(|_, txn| {
            txn.create(Key::from(format!("one/{number}")), "").add(used.clone(), 1, Some(1));
            Ok::<_, DecideError>(())
        });
        result.push(decided.await.map(drop));
    }
    let full = CommitError::OverLimit { key: used, current: 1, delta: 1, limit: 1 };
    assert_eq!(result, [Ok(()), Err(DecideError::Refused(full))]);
}
