//! Operations that need an impossible transaction, or many transactions: each of them ends.

use store::port::LIMITS;
use store::{Key, Reader};

use super::*;

/// The transaction that a step writes each time it is run or undone.
type Write = fn(&Reader<'_>) -> Advance;

/// A store step.
struct Writes {
    run: Write,
    undo: Write,
}

#[async_trait]
impl UndoableStep<()> for Writes {
    const NAME: &'static str = "writes";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _: &mut ()) -> Result<Advance, StepError> {
        Ok(cx.view.read(|reader| (self.run)(reader)).await?)
    }

    async fn undo(&self, cx: &StepCx, _: &mut ()) -> Result<Advance, StepError> {
        Ok(cx.view.read(|reader| (self.undo)(reader)).await?)
    }
}

/// Records how operations ended.
struct OutcomeLog(Arc<Mutex<Vec<Outcome>>>);

#[async_trait]
impl Conclusion<()> for OutcomeLog {
    async fn ended(&self, _: &StepCx, _: &(), outcome: &Outcome, _: &[StepTime]) -> Result<Txn, StepError> {
        self.0.lock().push(outcome.clone());
        Ok(Txn::new())
    }
}

/// The number of keys that steps create and delete.
const KEYS: usize = 300;

fn test_key(number: usize) -> Key {
    Key::from(format!("x/{number}"))
}

fn test_keys() -> store::KeyRange {
    store::KeyRange::prefix(b"x/")
}

fn nothing(_: &Reader<'_>) -> Advance {
    Advance::nothing()
}

/// Creates one more key with each transaction.
fn creates(reader: &Reader<'_>) -> Advance {
    let count = reader.range(test_keys()).count();
    let mut txn = Txn::new();
    if count == KEYS {
        return Advance::Done(txn);
    }
    txn.create(test_key(count), "thing");
    Advance::Again(txn)
}

fn removes(reader: &Reader<'_>) -> Advance {
    let mut txn = Txn::new();
    match reader.range(test_keys()).next() {
        None => Advance::Done(txn),
        Some((key, entry)) => {
            txn.remove(key.clone(), entry.modified);
            Advance::Again(txn)
        }
    }
}

fn fails(_: &Reader<'_>) -> Advance {
    let mut txn = Txn::new();
    txn.put(test_key(0), "one").put(test_key(0), "another");
    Advance::Done(txn)
}

/// Runs one operation with these steps to its end, starting with a journal of `journal` entries. Returns how it ended and how
/// much else is left in the store.
async fn ends(steps: Vec<Writes>, journal: u32) -> (Outcome, usize) {
    let world = world_sim::world();
    let store: Arc<dyn Store> = Arc::new(store::memory::open(&world));
    let view = View::open(&world, Arc::clone(&store), Vec::new()).await.unwrap();
    let (ring, peers) = (Ring::new(&world, "test"), Arc::new(NoPeers) as Arc<dyn Peers>);
    let id = OperationId::from_uuid(Uuid::from_u128(1));
    for number in 0..journal {
        let (event, state) = (record::Event::Progress, bytes::Bytes::new());
        let entry =
            JournalEntry { operation: id, number, event, step: 0, state, left_ms: 60_000, at: world.wall(), epoch: 1 };
        let mut txn = Txn::new();
        txn.create(JournalEntry::key_at(id, number), entry.encode());
        store.commit(txn).await.unwrap();
    }
    let generation = store::Generation::FIRST;
    let (subject, owner, incarnation) = ("it".to_owned(), NAME.to_owned(), Incarnation::default());
    let input = bytes::Bytes::new();
    let accept = NewOperation {
        id,
        kind: "test",
        version: 1,
        subject,
        input,
        budget: BOUND,
        owner,
        incarnation,
        generation,
        signature: None,
    };
    let mut txn = Txn::new();
    accept.begin(&Cx::root(&ring, None, world.now() + BOUND), &mut txn);
    store.commit(txn).await.unwrap();

    let outcomes = Arc::new(Mutex::new(Vec::new()));
    let workflow = steps.into_iter().fold(Workflow::builder("test", 1), WorkflowBuilder::undoable);
    let workflow = workflow.build(OutcomeLog(Arc::clone(&outcomes)));
    let options = options(&world, NAME);
    let _coordinator =
        Coordinator::start(&view.try_complete().unwrap(), &ring, &peers, &Directory::new(), vec![workflow], options);
    let ended = async {
        loop {
            let seen = view.revision();
            if view.read(|reader| reader.range(store::KeyRange::prefix(b"w/")).next().is_none()).await.unwrap() {
                return;
            }
            view.advanced(seen).await;
        }
    };
    world.timeout(BOUND, ended).await.expect("the operation ends");
    let left = view.try_complete().unwrap().peek(|reader| reader.range(test_keys()).count());
    let outcome = outcomes.lock().last().cloned().unwrap();
    (outcome, left)
}

#[test]
fn impossible_transaction_fails_the_operation_with_its_reason() {
    world_sim::run(async {
        let too_many: Write = |_| {
            let mut txn = Txn::new();
            for number in 0..LIMITS.operations {
                txn.put(test_key(number), "thing");
            }
            Advance::Done(txn)
        };
        let too_large: Write = |_| {
            let mut txn = Txn::new();
            txn.put(test_key(0), vec![0; LIMITS.value_bytes + 1]);
            Advance::Done(txn)
        };
        let bad_key: Write = |_| {
            let mut txn = Txn::new();
            txn.put(Key::from("x".repeat(LIMITS.key_bytes + 1)), "thing");
            Advance::Done(txn)
        };
        let cases = [
            (too_many, "changes at once, and 100 are possible"),
            (too_large, "a record of it would have 262145 bytes, and 262144 are possible"),
            (bad_key, "a name in it is empty or too long"),
            (fails, "it changes the same thing twice"),
        ];
        for (run, why) in cases {
            // In the last step, and before it.
            for after in [None, Some(Writes { run: nothing, undo: nothing })] {
                let steps = [Writes { run, undo: nothing }].into_iter().chain(after).collect();
                let (outcome, left) = ends(steps, 0).await;
                assert!(matches!(&outcome, Outcome::Failed(reason) if reason.ends_with(why)), "{outcome:?}");
                assert_eq!(left, 0);
            }
        }
    });
}

#[test]
fn steps_of_many_transactions_end_forward_and_back() {
    world_sim::run(async {
        let creates = || Writes { run: creates, undo: removes };
        assert_eq!(ends(vec![creates()], 0).await, (Outcome::Succeeded, KEYS));
        let (outcome, left) = ends(vec![creates(), Writes { run: fails, undo: nothing }], 0).await;
        assert!(matches!(outcome, Outcome::Failed(_)) && left == 0, "{outcome:?}, {left} left");
    });
}

#[test]
fn operation_with_a_long_journal_ends() {
    world_sim::run(async {
        // Earlier releases added an entry with each part of a step.
        assert_eq!(ends(vec![Writes { run: nothing, undo: nothing }], 250).await, (Outcome::Succeeded, 0));
    });
}
