//! Projects share a coordinator whose steps compete for two simulated cores.

use bytes::Bytes;
use prost::Message;
use signing::operation::{OperationClaims, SignedOperation};
use world::{Mono, World};

use super::*;

/// The CPU time of a step that changes the store.
const STEP_COST: Duration = Duration::from_millis(2);
const CORES: u32 = 2;
const BUILD_TIME: Duration = Duration::from_millis(5);
const SLOW_BUILD_TIME: Duration = Duration::from_secs(20);
const PROMPT: Duration = Duration::from_millis(250);

/// Uses a core.
struct Compute(Arc<Semaphore>);

#[async_trait]
impl Step<()> for Compute {
    const NAME: &'static str = "compute";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _: &mut ()) -> Result<Advance, StepError> {
        let _core = self.0.acquire().await.unwrap();
        cx.cx.world().sleep(STEP_COST).await;
        Ok(Advance::nothing())
    }
}

/// Sends a command to the node that the input names.
struct Command;

#[async_trait]
impl Step<()> for Command {
    const NAME: &'static str = "command";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _: &mut ()) -> Result<Advance, StepError> {
        let (node, world) = (std::str::from_utf8(&cx.input).unwrap(), cx.cx.world());
        let _slot = cx.command_slot(node).await;
        match node {
            "hanging" => std::future::pending().await,
            "slow" => world.sleep(SLOW_BUILD_TIME).await,
            "flaky" if !cx.maybe_sent => return Err(StepError::Retry { reason: "lost".into(), unknown: true }),
            _ => world.sleep(BUILD_TIME).await,
        }
        Ok(Advance::nothing())
    }
}

/// Waits until its operation is the only one.
struct AwaitOthers;

#[async_trait]
impl Step<()> for AwaitOthers {
    const NAME: &'static str = "await others";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _: &mut ()) -> Result<Advance, StepError> {
        cx.end_turn();
        loop {
            let (seen, count) = cx.view.peek(|reader| (reader.revision(), reader.range(Operation::all()).count()));
            if count == 1 {
                return Ok(Advance::nothing());
            }
            cx.view.advanced(seen).await;
        }
    }
}

/// How each operation ended, by subject.
#[derive(Clone, Default)]
struct Ends(Arc<Mutex<BTreeMap<String, Outcome>>>);

#[async_trait]
impl Conclusion<()> for Ends {
    async fn ended(&self, cx: &StepCx, _: &(), outcome: &Outcome, _: &[StepTime]) -> Result<Txn, StepError> {
        self.0.lock().insert(cx.subject.clone(), outcome.clone());
        Ok(Txn::new())
    }
}

struct Cell {
    world: World,
    view: Arc<View>,
    ring: Arc<Ring>,
    ends: Ends,
}

impl Cell {
    async fn new() -> Cell {
        let world = world_sim::world();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), Vec::new()).await.unwrap();
        Cell { ring: Ring::new(&world, "test"), world, view, ends: Ends::default() }
    }

    async fn start(&self, concurrent: usize, directory: &Arc<Directory>) -> Arc<Coordinator> {
        let cores = Arc::new(Semaphore::new(CORES as usize));
        let compute = || Compute(Arc::clone(&cores));
        let workflows = vec![
            Workflow::builder("boot", 1).step(compute()).step(Command).step(compute()).build(self.ends.clone()),
            Workflow::builder("delete", 1).no_return().step(Command).step(compute()).build(self.ends.clone()),
            Workflow::builder("drain", 1).step(AwaitOthers).build(self.ends.clone()),
        ];
        let (peers, options) = (Arc::new(NoPeers) as Arc<dyn Peers>, options(&self.world, NAME));
        let options = Options { concurrent, ..options };
        let coordinator =
            Coordinator::start(&self.view.try_complete().unwrap(), &self.ring, &peers, directory, workflows, options);
        while coordinator.incarnation().is_none() {
            self.world.sleep(STEP_COST).await;
        }
        coordinator
    }

    async fn accept(&self, kind: &'static str, project: &str, count: usize, node: &'static str) {
        self.accept_for(NAME, kind, project, count, node).await;
    }

    /// Accepts operations on the subjects `PROJECT/KIND/NUMBER`.
    async fn accept_for(&self, owner: &str, kind: &'static str, project: &str, count: usize, node: &'static str) {
        let claims = OperationClaims { project: project.to_owned(), is_user: true, ..OperationClaims::default() };
        let signature = Arc::new(SignedOperation { claims: claims.encode_to_vec().into(), signature: None });
        let commits = (0..count).map(|number| {
            let operation = NewOperation {
                id: OperationId::random(&self.world),
                kind,
                version: 1,
                subject: format!("{project}/{kind}/{number}"),
                input: Bytes::from_static(node.as_bytes()),
                budget: SLOW_BUILD_TIME / 2,
                owner: owner.to_owned(),
                incarnation: self.view.try_complete().unwrap().peek(|reader| name::present(reader, owner)),
                generation: store::Generation::FIRST,
                signature: Some(Arc::clone(&signature)),
            };
            let mut txn = Txn::new();
            operation.begin(&Cx::root(&self.ring, None, self.world.now() + BOUND), &mut txn);
            self.view.store().commit(txn)
        });
        futures_util::future::try_join_all(commits).await.unwrap();
    }

    /// The operations that have succeeded, of those whose subjects begin with `prefix`.
    fn succeeded(&self, prefix: &str) -> usize {
        let ends = self.ends.0.lock();
        ends.iter().filter(|(subject, outcome)| subject.starts_with(prefix) && **outcome == Outcome::Succeeded).count()
    }
}

#[test]
fn backlog_does_not_delay_another_project() {
    world_sim::run(async {
        let (cell, report) = (Cell::new().await, Report::default());
        let coordinator = cell.start(1024, &Directory::new()).await;
        coordinator.report_to(&report);
        cell.accept("boot", "busy", 800, "fast").await;
        cell.world.sleep(PROMPT * 2).await;
        cell.accept("boot", "quiet", 1, "fast").await;
        cell.world.sleep(PROMPT / 2).await;
        assert_eq!(cell.succeeded("quiet"), 1);

        // Operations that are accepted together queue in any order.
        let running = |number: usize| {
            cell.view.try_complete().unwrap().peek(|reader| record::running(reader, &format!("busy/boot/{number}")))
        };
        let awaits_first_turn = |id| coordinator.attempt(id).is_some_and(|it| it.queued && it.step.is_empty());
        let (last, revision) = (0..800).filter_map(running).find(|found| awaits_first_turn(found.0.id)).unwrap();
        let limited: Vec<String> = report.recent(cell.world.now(), 9).iter().map(|it| it.who.to_string()).collect();
        assert_eq!(limited, ["project busy"]);

        let mut txn = Txn::new();
        txn.replace(last.key(), revision, Operation { abort: Some("deleted".into()), ..last.clone() }.encode());
        cell.view.store().commit(txn).await.unwrap();
        cell.world.sleep(PROMPT / 2).await;
        assert_eq!(cell.ends.0.lock()[&last.subject], Outcome::Failed("deleted".into()), "an abort overtakes");
        assert!(cell.succeeded("busy") < 500);
    });
}

#[test]
fn busy_projects_share_the_full_capacity_equally() {
    world_sim::run(async {
        let cell = Cell::new().await;
        cell.start(1024, &Directory::new()).await;
        for (project, count) in [("a", 600), ("b", 250), ("c", 250)] {
            cell.accept("boot", project, count, "fast").await;
        }
        cell.world.sleep(PROMPT).await;
        let before = ["a", "b", "c"].map(|project| (project, cell.succeeded(project)));
        cell.world.sleep(STEP_COST * 2 * 450 / CORES).await;
        let shares = before.map(|(project, before)| cell.succeeded(project) - before);
        assert!(shares.iter().all(|share| (140..=160).contains(share)), "{shares:?}");
    });
}

#[test]
fn inherited_backlog_begins_with_deletes_and_is_fair() {
    for owner in [NAME, "dead"] {
        world_sim::run(async move {
            let cell = Cell::new().await;
            cell.accept_for(owner, "boot", "busy", 500, "fast").await;
            cell.accept_for(owner, "delete", "busy", 20, "fast").await;
            cell.accept_for(owner, "boot", "quiet", 1, "fast").await;
            let directory = Directory::new();
            directory.vouch(Some(Mono::default()));
            cell.start(1024, &directory).await;
            while cell.succeeded("busy/boot") < 100 {
                cell.world.sleep(BUILD_TIME).await;
            }
            assert_eq!([cell.succeeded("busy/delete"), cell.succeeded("quiet")], [20, 1], "from {owner}");
        });
    }
}

#[test]
fn hanging_node_does_not_occupy_the_coordinator() {
    world_sim::run(async {
        let cell = Cell::new().await;
        cell.start(16, &Directory::new()).await;
        cell.accept("boot", "a", 40, "hanging").await;
        cell.accept("boot", "b", 40, "hanging").await;
        cell.world.sleep(BOUND).await;
        cell.accept("delete", "a", 1, "fast").await;
        cell.accept("boot", "quiet", 1, "fast").await;
        cell.world.sleep(PROMPT).await;
        assert_eq!([cell.succeeded("a"), cell.succeeded("quiet")], [1, 1]);
    });
}

#[test]
fn slow_commands_run_with_high_concurrency() {
    world_sim::run(async {
        let cell = Cell::new().await;
        cell.start(1024, &Directory::new()).await;
        cell.accept("boot", "a", 300, "slow").await;
        cell.world.sleep(SLOW_BUILD_TIME + PROMPT * 8).await;
        assert_eq!(cell.succeeded("a"), 300);
    });
}

#[test]
fn waiting_neither_deadlocks_nor_times_out() {
    world_sim::run(async {
        let cell = Cell::new().await;
        cell.start(1, &Directory::new()).await;
        cell.accept("boot", "a", 2, "slow").await;
        cell.accept("drain", "b", 1, "").await;
        cell.world.sleep(PROMPT).await;
        // Its first command fails after a wait of several times its budget.
        cell.accept("boot", "c", 1, "flaky").await;
        cell.world.sleep(SLOW_BUILD_TIME * 3).await;
        assert_eq!(["a", "b", "c"].map(|project| cell.succeeded(project)), [2, 1, 1]);
    });
}
