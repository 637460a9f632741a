//! Tests that an operator's retry skips the backoff of a failing step.

use super::*;

struct Failing;

#[async_trait]
impl Step<()> for Failing {
    const NAME: &'static str = "failing";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, _: &StepCx, _: &mut ()) -> Result<Advance, StepError> {
        Err(StepError::Retry { reason: "not yet".into(), unknown: false })
    }
}

#[test]
fn retry_ends_the_pause_between_two_attempts() {
    const MOMENT: Duration = Duration::from_millis(10);
    world_sim::run(async {
        let world = world_sim::world();
        let store: Arc<dyn Store> = Arc::new(store::memory::open(&world));
        let view = View::open(&world, Arc::clone(&store), Vec::new()).await.unwrap();
        let (ring, peers) = (Ring::new(&world, "test"), Arc::new(NoPeers) as Arc<dyn Peers>);
        let workflows = vec![Workflow::builder("test", 1).step(Failing).build(NoConclusion)];
        let options = options(&world, NAME);
        let coordinator =
            Coordinator::start(&view.try_complete().unwrap(), &ring, &peers, &Directory::new(), workflows, options);
        world.sleep(BOUND).await;

        let (id, incarnation) =
            (OperationId::from_uuid(Uuid::from_u128(1)), coordinator.incarnation().expect("it has its name"));
        let (subject, owner) = ("it".to_owned(), NAME.to_owned());
        let (input, generation, budget) = (bytes::Bytes::new(), store::Generation::FIRST, BOUND * 10);
        let accept = NewOperation {
            id,
            kind: "test",
            version: 1,
            subject,
            input,
            budget,
            owner,
            incarnation,
            generation,
            signature: None,
        };
        let mut txn = Txn::new();
        accept.begin(&Cx::root(&ring, None, world.now() + BOUND), &mut txn);
        store.commit(txn).await.unwrap();
        world.sleep(BOUND).await;

        let failures = || coordinator.attempt(id).expect("it is under way").failures;
        let before = failures() + 1;
        while failures() < before {
            world.sleep(MOMENT).await;
        }
        world.sleep(MOMENT * 10).await;
        assert_eq!(failures(), before, "the backoff is seconds long by now");
        for retries in 1..=10 {
            coordinator.retry(id);
            world.sleep(MOMENT).await;
            assert_eq!(failures(), before + retries);
        }
    });
}
