//! Two processes of one name: the first is stopped and replaced, and then continues. In [`others`] two names share a store; in
//! [`wide`] operations need more than one transaction can do.

mod others;
mod reads;
mod retry;
mod sharing;
mod signatures;
mod wide;

use async_trait::async_trait;
use rpc::{Channel, Target};
use telemetry::Cx;
use world::ids::uuid::Uuid;

use store::{Store, View};

use super::*;
use crate::name;
use crate::record::NewOperation;
use crate::workflow::{
    Advance, Conclusion, Effect, NoConclusion, Outcome, Step, StepCx, StepError, StepTime, UndoableStep,
    WorkflowBuilder,
};

const NAME: &str = "one";
const BOUND: Duration = Duration::from_secs(30);

fn options(world: &world::World, owner: &str) -> Options {
    let identity = format!("spiffe://c/coordinator/{owner}").parse().unwrap();
    let signatures = signing::simulated::signatures(world, identity);
    Options { owner: owner.to_owned(), concurrent: 8, signatures, recorder: None, foreground: None }
}

struct NoPeers;

impl Peers for NoPeers {
    fn channel(&self, target: &Target, _: &Cx) -> Channel {
        unreachable!("nothing here calls {target:?}")
    }
}

/// Records which process ran it.
struct RecordingStep {
    by: &'static str,
    ran: Arc<Mutex<Vec<&'static str>>>,
}

#[async_trait]
impl Step<()> for RecordingStep {
    const NAME: &'static str = "noted";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, _: &StepCx, _: &mut ()) -> Result<Advance, StepError> {
        self.ran.lock().push(self.by);
        Ok(Advance::Done(Txn::new()))
    }
}

#[test]
fn only_the_later_incarnation_drives_operations() {
    world_sim::run(async {
        let world = world_sim::world();
        let store: Arc<dyn Store> = Arc::new(store::memory::open(&world));
        let view = View::open(&world, Arc::clone(&store), Vec::new()).await.unwrap();
        let (ring, peers) = (Ring::new(&world, "test"), Arc::new(NoPeers) as Arc<dyn Peers>);
        let ran = Arc::new(Mutex::new(Vec::new()));
        let start = |by| {
            let step = RecordingStep { by, ran: Arc::clone(&ran) };
            let options = options(&world, NAME);
            let workflows = vec![Workflow::builder("test", 1).step(step).build(NoConclusion)];
            Coordinator::start(&view.try_complete().unwrap(), &ring, &peers, &Directory::new(), workflows, options)
        };
        let until = async |expectation: &str, holds: &(dyn Fn(&store::Reader<'_>) -> bool + Sync)| {
            let holds = async {
                loop {
                    let seen = view.revision();
                    if view.read(|reader| holds(reader)).await.unwrap() {
                        return;
                    }
                    view.advanced(seen).await;
                }
            };
            world.timeout(BOUND, holds).await.expect(expectation);
        };
        let accept = async |number: u128, incarnation: Incarnation| {
            let id = OperationId::from_uuid(Uuid::from_u128(number));
            let (subject, owner) = (number.to_string(), NAME.to_owned());
            let (input, generation) = (bytes::Bytes::new(), store::Generation::FIRST);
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
        };
        let first = start("first");
        until("the first takes the name", &|reader| name::present(reader, NAME) != Incarnation::default()).await;
        let early = view.try_complete().unwrap().peek(|reader| name::present(reader, NAME));
        let runs = |version| view.try_complete().unwrap().peek(|reader| name::runs(reader, NAME, "test", version));
        assert_eq!((runs(1), runs(2)), (true, false), "it lists the workflows that it can run");
        let second = start("second");
        until("the second takes it over", &|reader| name::present(reader, NAME) != early).await;
        let late = view.try_complete().unwrap().peek(|reader| name::present(reader, NAME));

        // The first does not know yet that it was replaced: it fails to take operations that were not assigned to it.
        for number in 1..=20 {
            accept(number, late).await;
        }
        until("all operations end", &|reader| reader.all::<Operation>().count() == 0).await;
        assert_eq!(*ran.lock(), vec!["second"; 20]);
        assert_eq!((first.incarnation(), second.incarnation()), (None, Some(late)), "the first has found out");
        // An operation that the API assigned to an ended incarnation is taken over.
        accept(21, early).await;
        until("that one ends too", &|reader| reader.all::<Operation>().count() == 0).await;
        assert_eq!(ran.lock().last(), Some(&"second"));
    });
}
