//! A request happens once despite failures; only the owner of the key can read the answer; expired records are removed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use store::{CommitError, CommitHook, Key, KeyRange, Record, Revision, Store, Txn, View};
use world::{Wall, World};

use crate::{Answer, Attempt, IdempotencyRecord, Name, OLDEST, Once, Outcome, account_of};

/// The default of `limits.idempotency_kib`.
const OWNER_KIB_MAX: u64 = 100_000;

/// A store that can commit and lose the answer.
struct LossyStore {
    store: store::engine::Engine,
    armed: AtomicBool,
}

#[async_trait]
impl store::double::Double for LossyStore {
    fn real(&self) -> &dyn Store {
        &self.store
    }

    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        let done = self.store.commit(txn).await;
        let lost = self.armed.swap(false, Ordering::Relaxed);
        if lost { Err(CommitError::Unknown { reason: "the answer was lost".into() }) } else { done }
    }
}

struct Cell {
    world: World,
    view: Arc<View>,
    once: Once,
    lossy: Arc<LossyStore>,
}

async fn cell() -> Cell {
    let world = world_sim::world();
    let lossy = Arc::new(LossyStore { store: store::memory::open(&world), armed: AtomicBool::new(false) });
    let view = View::open(&world, Arc::clone(&lossy) as Arc<dyn Store>, crate::indexes()).await.unwrap();
    Cell { once: Once::new(&world, &view), world, view, lossy }
}

fn name(key: &str) -> Name {
    Name::new("blue", "someone", key.as_bytes()).unwrap()
}

/// A record as an earlier release has written it.
fn record(name: String, at: Wall) -> IdempotencyRecord {
    let nothing = Bytes::new;
    let (digest, token, answer) = (nothing(), nothing(), nothing());
    IdempotencyRecord { name, digest, at, token, created: Vec::new(), request_id: String::new(), answer, charge: 0 }
}

/// Creates a thing, as a handler would.
fn thing(name: &str) -> Txn {
    let mut txn = Txn::new();
    txn.create(Key::from(format!("thing/{name}")), Bytes::from_static(b"1"));
    txn
}

impl Cell {
    async fn attempt(&self, key: &str) -> Arc<Attempt> {
        Arc::new(Attempt::new(&self.once, &name(key), b"digest", "req-1", Some("thing/")).await.unwrap())
    }

    async fn commit(&self, attempt: &Arc<Attempt>, txn: Txn) -> Result<Revision, CommitError> {
        attempt.commit(&**self.view.store(), txn).await
    }

    async fn things(&self) -> usize {
        self.view.store().range(&KeyRange::prefix(b"thing/"), 100).await.unwrap().entries.len()
    }

    async fn count(&self) -> u64 {
        self.view.store().get(&Key::from("once/count/blue")).await.unwrap().map_or(0, |entry| entry.counter())
    }
}

#[test]
fn only_one_of_two_attempts_commits() {
    world_sim::run(async {
        let cell = cell().await;
        let first = cell.attempt("key").await;
        let second = cell.attempt("key").await;
        let mut besides = Txn::new();
        besides.create(Key::from("other/1"), Bytes::new());
        cell.commit(&first, besides).await.unwrap();
        assert_eq!(first.outcome(), Outcome::Nothing, "it does not decide");
        cell.commit(&first, thing("a")).await.unwrap();
        assert!(matches!(cell.commit(&second, thing("b")).await, Err(CommitError::NotNow { .. })));
        assert!(matches!(cell.commit(&second, thing("b")).await, Err(CommitError::NotNow { .. })));
        assert_eq!(second.outcome(), Outcome::Another);
        assert_eq!(cell.things().await, 1);
        // Another caller's key is another key.
        let name = Name::new("blue", "another user", b"key").unwrap();
        let third = Arc::new(Attempt::new(&cell.once, &name, b"digest", "req-2", Some("thing/")).await.unwrap());
        cell.commit(&third, thing("c")).await.unwrap();
        // Later creations are recorded as well.
        cell.commit(&first, thing("d")).await.unwrap();
        let (record, _) = cell.once.find(&self::name("key")).await.unwrap().unwrap();
        assert_eq!(record.created, ["thing/a", "thing/d"]);
        assert_eq!(cell.count().await, 2);
    });
}

#[test]
fn an_unknown_outcome_is_decided_by_the_next_commit() {
    world_sim::run(async {
        let cell = cell().await;
        // If it is sent again unchanged, it is found to have happened.
        let attempt = cell.attempt("again").await;
        cell.lossy.armed.store(true, Ordering::Relaxed);
        assert!(matches!(cell.commit(&attempt, thing("a")).await, Err(CommitError::Unknown { .. })));
        assert_eq!(attempt.outcome(), Outcome::Unsure);
        cell.commit(&attempt, thing("a")).await.unwrap();
        assert!(matches!(attempt.outcome(), Outcome::Happened(..)));
        // A recomputed transaction would create another thing: it is not committed, and the handler's answer is not
        // used.
        let attempt = cell.attempt("recomputed").await;
        cell.lossy.armed.store(true, Ordering::Relaxed);
        assert!(matches!(cell.commit(&attempt, thing("b")).await, Err(CommitError::Unknown { .. })));
        assert!(cell.commit(&attempt, thing("c")).await.is_err());
        assert_eq!(attempt.outcome(), Outcome::HappenedUnnoticed);
        // A commit that did not happen is not mistaken for one that did.
        let attempt = cell.attempt("not").await;
        cell.commit(&cell.attempt("other").await, thing("d")).await.unwrap();
        cell.lossy.armed.store(true, Ordering::Relaxed);
        assert!(matches!(cell.commit(&attempt, thing("d")).await, Err(CommitError::Unknown { .. })));
        assert!(matches!(cell.commit(&attempt, thing("d")).await, Err(CommitError::Conflict { .. })));
        assert_eq!(attempt.outcome(), Outcome::Nothing);
        assert_eq!((cell.things().await, cell.count().await), (3, 3));
        // The same for something that is created later.
        let attempt = cell.attempt("more").await;
        cell.commit(&attempt, thing("e")).await.unwrap();
        cell.lossy.armed.store(true, Ordering::Relaxed);
        assert!(matches!(cell.commit(&attempt, thing("f")).await, Err(CommitError::Unknown { .. })));
        cell.commit(&attempt, thing("f")).await.unwrap();
        let (record, _) = cell.once.find(&name("more")).await.unwrap().unwrap();
        assert_eq!(record.created, ["thing/e", "thing/f"]);
    });
}

#[test]
fn answer_is_readable_only_with_its_key() {
    world_sim::run(async {
        let cell = cell().await;
        let attempt = cell.attempt("key").await;
        cell.commit(&attempt, thing("a")).await.unwrap();
        let Outcome::Happened(record, revision) = attempt.outcome() else { panic!("it happened") };
        let body = Bytes::from_static(b"{\"adminPass\": \"a-password\"}");
        let answer = Answer { status: 202, headers: vec![("location".into(), Bytes::from_static(b"x"))], body };
        cell.once.store_answer(&name("key"), *record, revision, &answer).await;
        let (record, _) = cell.once.find(&name("key")).await.unwrap().unwrap();
        assert_eq!(Answer::of(&record, &name("key")), Some(answer.clone()));
        assert_eq!(Answer::of(&record, &name("other")), None);
        let stored = record.encode();
        assert!(!stored.windows(10).any(|window| window == b"a-password"), "{stored:?}");
        // An answer that is too large is not stored, but the request is recorded.
        let attempt = cell.attempt("large").await;
        cell.commit(&attempt, thing("b")).await.unwrap();
        let Outcome::Happened(record, revision) = attempt.outcome() else { panic!("it happened") };
        let large = Answer { body: vec![0; crate::ANSWER_BYTES_MAX + 1].into(), ..answer };
        cell.once.store_answer(&name("large"), *record, revision, &large).await;
        let (record, _) = cell.once.find(&name("large")).await.unwrap().unwrap();
        assert!(record.answer.is_empty());
    });
}

#[test]
fn new_answers_remove_only_expired_records() {
    world_sim::run(async {
        let cell = cell().await;
        let now = cell.world.wall();
        let day_ago = |seconds: u64| Wall::from_micros(now.as_micros() - (24 * 3600 - seconds) * 1_000_000);
        let blue = |number: u64, at: Wall| record(format!("blue/{number}"), at);
        let old = (0..6).map(|number| blue(number, Wall::from_micros(0)));
        for record in old.chain([blue(6, day_ago(60)), blue(7, now)]) {
            let mut txn = Txn::new();
            txn.create(record.key(), record.encode()).add(account_of(&record.key()).unwrap(), 1, None);
            cell.view.store().commit(txn).await.unwrap();
        }
        cell.view.read(|_| ()).await.unwrap();
        assert_eq!(cell.count().await, 8);
        let attempt = cell.attempt("key").await;
        cell.commit(&attempt, thing("a")).await.unwrap();
        let Outcome::Happened(happened, revision) = attempt.outcome() else { panic!("it happened") };
        let answer = Answer { status: 200, headers: Vec::new(), body: Bytes::new() };
        cell.once.store_answer(&name("key"), *happened, revision, &answer).await;
        cell.view.read(|_| ()).await.unwrap();
        assert_eq!(cell.count().await, 5, "four expired records were removed as one was added");
        assert_eq!(cell.once.remove_expired(&name("key")).await, 2);
        cell.view.read(|_| ()).await.unwrap();
        assert_eq!(cell.once.remove_expired(&name("key")).await, 0, "the rest have not expired");
        assert_eq!(cell.count().await, 3);
    });
}

#[test]
fn record_is_charged_by_size_and_refunded() {
    world_sim::run(async {
        let cell = cell().await;
        let attempt = cell.attempt("key").await;
        cell.commit(&attempt, thing("a")).await.unwrap();
        assert_eq!(cell.count().await, 1);
        let Outcome::Happened(record, revision) = attempt.outcome() else { panic!("it happened") };
        let answer = Answer { status: 200, headers: Vec::new(), body: vec![0; 3 * 1024].into() };
        cell.once.store_answer(&name("key"), *record, revision, &answer).await;
        assert_eq!(cell.count().await, 4);
        // An owner at its size limit is refused, however few records it has.
        let mut txn = Txn::new();
        txn.create(Key::from("thing/full"), "").add(
            Key::from("once/count/blue"),
            OWNER_KIB_MAX.cast_signed() - 4,
            None,
        );
        cell.view.store().commit(txn).await.unwrap();
        let refused = cell.attempt("one more").await;
        assert!(cell.commit(&refused, thing("b")).await.is_err());
        assert_eq!(refused.outcome(), Outcome::LimitReached);
        let (record, revision) = cell.once.find(&name("key")).await.unwrap().unwrap();
        let mut txn = Txn::new();
        let old = IdempotencyRecord { at: Wall::from_micros(0), ..record };
        txn.replace(IdempotencyRecord::key_of(&name("key")), revision, old.encode());
        cell.view.store().commit(txn).await.unwrap();
        cell.view.read(|_| ()).await.unwrap();
        assert_eq!(cell.once.remove_expired(&name("key")).await, 1);
        assert_eq!(cell.count().await, OWNER_KIB_MAX - 4);
    });
}

#[test]
fn owner_at_limit_frees_its_own_expired_records() {
    world_sim::run(async {
        let cell = cell().await;
        let many = (0..=OLDEST as u64).map(|number| (format!("green/{number}"), number));
        for (name, at) in many.chain([("blue/1".to_owned(), 1_000_000)]) {
            let (mut txn, mut record) = (Txn::new(), record(name, Wall::from_micros(at)));
            record.create(account_of(&record.key()).unwrap(), OWNER_KIB_MAX, &mut txn);
            cell.view.store().commit(txn).await.unwrap();
        }
        cell.view.read(|_| ()).await.unwrap();
        assert_eq!(cell.once.remove_expired(&name("key")).await, 1, "others have older ones");
    });
}

#[test]
fn keys_are_printable_and_bounded() {
    let is_key = |key: &[u8]| Name::new("blue", "someone", key).is_ok();
    assert!(is_key(b"8e03978e-40d5-43e8-bc93-6894a57f9324") && is_key(b"\"quoted key\"") && is_key(&[b'x'; 255]));
    assert!(!is_key(b"") && !is_key(&[b'x'; 256]) && !is_key(b"a\tb") && !is_key("\u{e9}".as_bytes()));
}
