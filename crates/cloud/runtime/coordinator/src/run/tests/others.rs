//! Two coordinators of different names over one store: one is killed or paused, and the other takes over its operation.

use std::collections::BTreeSet;

use names::{DeathEvidence, Listing, Status, Version};
use pki::{Identity, Role};
use store::Reader;
use world::{Mono, Wall, World};
use world_sim::exec::Exec;

use super::*;

/// Which process ran a step, and the step's name.
type RunLog = Arc<Mutex<Vec<(&'static str, &'static str)>>>;

/// A step that waits for its process to have a permit.
struct GatedStep {
    name: &'static str,
    by: &'static str,
    ran: RunLog,
    permits: Arc<Semaphore>,
}

#[async_trait]
impl Step<()> for GatedStep {
    const NAME: &'static str = "gated";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, _: &StepCx, _: &mut ()) -> Result<Advance, StepError> {
        // A step that is retried after a conflict counts once.
        {
            let mut ran = self.ran.lock();
            if ran.last() != Some(&(self.by, self.name)) {
                ran.push((self.by, self.name));
            }
        }
        self.permits.acquire().await.expect("it is never closed").forget();
        Ok(Advance::Done(Txn::new()))
    }
}

/// A coordinator's process.
struct Process {
    coordinator: Arc<Coordinator>,
    directory: Arc<Directory>,
    permits: Arc<Semaphore>,
    exec: Exec,
    process: world_sim::exec::Process,
}

impl Process {
    fn kill(&self) {
        self.exec.kill(self.process);
    }

    /// Sets the status of the other coordinator in its directory.
    fn set_peer_status(&self, other: &str, status: Status) {
        let identity = Identity { cell: "c".into(), role: Role::Coordinator, name: other.into() };
        let listing = Listing { status, ..Listing::new(identity, [Role::Coordinator], "nowhere:1") };
        let version = Version { instance: 1, number: self.directory.changes() };
        self.directory.replace(version, [Arc::new(listing)]);
        self.directory.vouch(Some(Mono::default()));
    }
}

struct Lab {
    world: World,
    store: Arc<dyn Store>,
    view: Arc<View>,
    ran: RunLog,
}

impl Lab {
    async fn new() -> Lab {
        let world = world_sim::world();
        let store: Arc<dyn Store> = Arc::new(store::memory::open(&world));
        let view = View::open(&world, Arc::clone(&store), Vec::new()).await.unwrap();
        Lab { world, store, view, ran: RunLog::default() }
    }

    /// Starts a coordinator, and waits until it has its name.
    async fn process(&self, by: &'static str) -> Process {
        let (exec, process, world) = world_sim::process(by);
        let (permits, directory) = (Arc::new(Semaphore::new(0)), Directory::new());
        let gated = |name| GatedStep { name, by, ran: Arc::clone(&self.ran), permits: Arc::clone(&permits) };
        let workflow = Workflow::builder("test", 1)
            .step(gated("first"))
            .step(gated("second"))
            .step(gated("third"))
            .build(NoConclusion);
        let (sender, begun) = tokio::sync::oneshot::channel();
        let (own, store, known) = (world.clone(), Arc::clone(&self.store), Arc::clone(&directory));
        world.spawn("begin", async move {
            let view = View::open(&own, store, Vec::new()).await.unwrap();
            let (ring, peers) = (Ring::new(&own, by), Arc::new(NoPeers) as Arc<dyn Peers>);
            let options = options(&own, by);
            assert!(
                sender
                    .send(Coordinator::start(
                        &view.try_complete().unwrap(),
                        &ring,
                        &peers,
                        &known,
                        vec![workflow],
                        options
                    ))
                    .is_ok()
            );
        });
        let coordinator = begun.await.unwrap();
        self.until("it has its name", |reader| name::present(reader, by) != Incarnation::default()).await;
        Process { coordinator, directory, permits, exec, process }
    }

    async fn until(&self, expectation: &str, holds: impl Fn(&Reader<'_>) -> bool + Sync) {
        let holds = async {
            loop {
                let seen = self.view.revision();
                if self.view.read(|reader| holds(reader)).await.unwrap() {
                    return;
                }
                self.view.advanced(seen).await;
            }
        };
        self.world.timeout(BOUND, holds).await.expect(expectation);
    }

    /// Assigns a new operation to `owner`.
    async fn accept(&self, number: u128, owner: &str) -> OperationId {
        let id = OperationId::from_uuid(Uuid::from_u128(number));
        let incarnation = self.view.try_complete().unwrap().peek(|reader| name::present(reader, owner));
        let (subject, input, owner) = (number.to_string(), bytes::Bytes::new(), owner.to_owned());
        let generation = store::Generation::FIRST;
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
        let ring = Ring::new(&self.world, "api");
        accept.begin(&Cx::root(&ring, None, self.world.now() + BOUND), &mut txn);
        self.store.commit(txn).await.unwrap();
        id
    }

    /// Waits until exactly these steps have run, in this order.
    async fn has_run(&self, want: &[(&'static str, &'static str)]) {
        let ran = async {
            while *self.ran.lock() != want {
                self.world.sleep(Duration::from_millis(1)).await;
            }
        };
        assert!(self.world.timeout(BOUND, ran).await.is_ok(), "{:?}, not {want:?}", self.ran.lock());
    }
}

fn dead() -> Status {
    Status::Dead { since: Wall::default(), seen: DeathEvidence::Refused, by: "liveness/one".into() }
}

fn unreachable() -> Status {
    Status::Unreachable { since: Wall::default(), by: BTreeSet::from(["liveness/one".to_owned()]) }
}

#[test]
fn killed_owners_operation_resumes_at_the_same_step() {
    world_sim::run(async {
        let lab = Lab::new().await;
        let (one, two) = (lab.process("one").await, lab.process("two").await);
        two.set_peer_status("one", Status::Alive);
        let operation = lab.accept(1, "one").await;
        one.permits.add_permits(1);
        lab.has_run(&[("one", "first"), ("one", "second")]).await;
        one.kill();
        two.permits.add_permits(2);
        two.set_peer_status("one", dead());
        lab.until("the operation ends", |reader| reader.all::<Operation>().count() == 0).await;
        lab.has_run(&[("one", "first"), ("one", "second"), ("two", "second"), ("two", "third")]).await;

        // An operation that is assigned to it later, by a process that does not know of its death yet, is taken over at
        // once.
        lab.accept(2, "one").await;
        two.permits.add_permits(3);
        lab.until("that one ends too", |reader| reader.all::<Operation>().count() == 0).await;
        let left = lab.view.try_complete().unwrap().peek(|reader| reader.range(JournalEntry::of(operation)).count());
        assert_eq!((lab.ran.lock().len(), left), (7, 0));
    });
}

#[test]
fn resumed_coordinator_drops_operations_others_took() {
    world_sim::run(async {
        let lab = Lab::new().await;
        let (one, two) = (lab.process("one").await, lab.process("two").await);
        let operation = lab.accept(1, "one").await;
        one.permits.add_permits(1);
        lab.has_run(&[("one", "first"), ("one", "second")]).await;
        // More than the first epoch, if the operation existed before its owner looked for those of earlier incarnations.
        let known =
            async || lab.view.read(|reader| reader.get::<Operation>(&operation)).await.unwrap().unwrap().unwrap().0;
        let epoch = known().await.epoch.as_u64();
        one.exec.pause(one.process);
        two.set_peer_status("one", unreachable());
        let of_two = |reader: &Reader<'_>| {
            reader
                .get::<Operation>(&operation)
                .is_ok_and(|found| found.is_some_and(|(operation, _)| operation.owner == "two"))
        };
        lab.until("it is taken over", of_two).await;
        lab.has_run(&[("one", "first"), ("one", "second"), ("two", "second")]).await;
        let taken = known().await;
        assert_eq!((taken.epoch.as_u64(), taken.taken_from.as_deref()), (epoch + 1, Some("one")));

        // It comes back in the middle of its step, with a permit to finish it: its commit is refused, and has no effect.
        one.permits.add_permits(3);
        one.exec.resume(one.process);
        let stops_driving = async {
            while one.coordinator.attempt(operation).is_some() {
                lab.world.sleep(Duration::from_millis(1)).await;
            }
        };
        lab.world.timeout(BOUND, stops_driving).await.expect("it stops driving the operation");
        let entry = lab.view.read(|reader| reader.entry(&JournalEntry::key_at(operation, 1)).cloned()).await.unwrap();
        assert_eq!(entry, None, "the second step is not done");
        two.permits.add_permits(2);
        lab.until("the operation ends", |reader| reader.all::<Operation>().count() == 0).await;
        assert!(one.coordinator.incarnation().is_some(), "it has its name still");
        two.set_peer_status("one", Status::Alive);
        one.permits.add_permits(3);
        lab.accept(2, "one").await;
        lab.until("it runs new operations", |reader| reader.all::<Operation>().count() == 0).await;
        let ran = lab.ran.lock().clone();
        assert_eq!(ran[3..], [("two", "third"), ("one", "first"), ("one", "second"), ("one", "third")]);
    });
}
