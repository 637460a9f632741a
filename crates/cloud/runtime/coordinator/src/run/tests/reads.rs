//! Tests that steps see their operation's commits through a view that lags, and counts their requests to the store.

use std::sync::atomic::{AtomicUsize, Ordering};

use store::{Batch, ReadError, Watch};

use super::*;

const WATCH_DELAY: Duration = Duration::from_millis(200);

/// A store whose watches deliver late. It counts the requests for its newest revision.
struct LaggingStore {
    world: world::World,
    real: Arc<dyn Store>,
    heads: AtomicUsize,
}

#[async_trait]
impl store::double::Double for LaggingStore {
    fn real(&self) -> &dyn Store {
        &*self.real
    }

    async fn head(&self) -> Result<Revision, ReadError> {
        self.heads.fetch_add(1, Ordering::SeqCst);
        self.real.head().await
    }

    async fn watch(&self, range: &KeyRange, after: Revision) -> Result<Box<dyn Watch>, WatchError> {
        let real = self.real.watch(range, after).await?;
        Ok(Box::new(LaggingWatch { world: self.world.clone(), real }))
    }
}

struct LaggingWatch {
    world: world::World,
    real: Box<dyn Watch>,
}

#[async_trait]
impl Watch for LaggingWatch {
    async fn next(&mut self) -> Result<Vec<Arc<Batch>>, WatchError> {
        self.world.sleep(WATCH_DELAY).await;
        self.real.next().await
    }
}

/// Counts to three, with one commit for each number, and notes the numbers that it reads.
struct Count {
    seen: Arc<Mutex<Vec<u64>>>,
    /// Another writer, which adds one after the first read.
    competitor: Option<Arc<dyn Store>>,
}

#[async_trait]
impl Step<()> for Count {
    const NAME: &'static str = "count";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _: &mut ()) -> Result<Advance, StepError> {
        let key = Key::from("count".to_owned());
        let count = cx.read_own_writes(|reader| reader.counter(&key)).await?;
        self.seen.lock().push(count);
        let mut txn = Txn::new();
        txn.counter_is(key.clone(), count).add(key, 1, None);
        if let Some(competitor) = self.competitor.as_ref().filter(|_| count == 0) {
            competitor.commit(txn.clone()).await.expect("the retry has seen the first commit");
        }
        Ok(if count == 2 { Advance::Done(txn) } else { Advance::Again(txn) })
    }
}

/// Begins [`Count`] for `owner`. Returns the number of the coordinator's requests for the newest revision.
async fn count_heads(owner: &str, has_competitor: bool) -> usize {
    let world = world_sim::world();
    let real: Arc<dyn Store> = Arc::new(store::memory::open(&world));
    let lagging = Arc::new(LaggingStore { world: world.clone(), real: Arc::clone(&real), heads: AtomicUsize::new(0) });
    let view = View::open(&world, Arc::clone(&lagging) as Arc<dyn Store>, Vec::new()).await.unwrap();
    let ring = Ring::new(&world, "test");
    let peers: Arc<dyn Peers> = Arc::new(NoPeers);
    let seen = Arc::new(Mutex::new(Vec::new()));
    let step = Count { seen: Arc::clone(&seen), competitor: has_competitor.then(|| Arc::clone(&real)) };
    let workflows = vec![Workflow::builder("test", 1).step(step).build(NoConclusion)];
    let coordinator = Coordinator::start(
        &view.try_complete().unwrap(),
        &ring,
        &peers,
        &Directory::new(),
        workflows,
        options(&world, NAME),
    );
    world.sleep(BOUND).await;

    let operation = NewOperation {
        id: OperationId::from_uuid(Uuid::from_u128(1)),
        kind: "test",
        version: 1,
        subject: "it".to_owned(),
        input: bytes::Bytes::new(),
        budget: BOUND,
        owner: owner.to_owned(),
        incarnation: coordinator.incarnation().expect("it has its name"),
        generation: store::Generation::FIRST,
        signature: None,
    };
    let mut txn = Txn::new();
    operation.begin(&Cx::root(&ring, None, world.now() + BOUND), &mut txn);
    lagging.heads.store(0, Ordering::SeqCst);
    real.commit(txn).await.unwrap();
    world.sleep(BOUND).await;

    if owner != NAME {
        assert!(seen.lock().is_empty());
        return lagging.heads.load(Ordering::SeqCst);
    }
    assert_eq!(*seen.lock(), [0, 1, 2]);
    assert_eq!(
        view.try_complete().unwrap().peek(|reader| reader.count(Operation::all()) + reader.count(JournalEntry::all())),
        0
    );
    lagging.heads.load(Ordering::SeqCst)
}

#[test]
fn reads_of_own_writes_need_no_request() {
    // One request loads the operation, and one follows the conflict.
    world_sim::run(async {
        assert_eq!(count_heads(NAME, false).await, 1);
        assert_eq!(count_heads(NAME, true).await, 2);
    });
}

#[test]
fn operation_of_another_coordinator_needs_no_request() {
    world_sim::run(async { assert_eq!(count_heads("other", false).await, 0) });
}
