//! Two API processes follow the operations of one store.

use crate::{OperationRequest, Owners};
use store::{Store, Txn};
use telemetry::{Cx, Ring};
use world::origin::{Actor, ActorType, Origin};

use super::*;

const MOMENT: Duration = Duration::from_millis(200);

async fn accept_boot(world: &World, view: &View, project: &str, subject: usize) -> OperationId {
    let signer = signing::simulated::signer(world, "spiffe://c/api/one".parse().unwrap());
    let owners = Owners::new(|| vec!["one".to_owned()]).signed_by(&signer);
    let cx = Cx::root(&Ring::new(world, "test"), None, world.now() + MOMENT);
    let actor = Actor { actor_type: ActorType::User, project_id: project.to_owned(), ..Actor::default() };
    let origin = Arc::new(Origin { actor: actor.into(), ..Origin::default() });
    let assign = |reader: &Reader<'_>| OperationRequest::new(PACED_KIND, subject, &()).assign(&cx, reader, &owners);
    let assigned = world::origin::scope(origin, view.read(assign)).await.unwrap().unwrap();
    let (id, mut txn) = (assigned.id(), Txn::new());
    assigned.begin(&cx, &mut txn);
    view.store().commit(txn).await.unwrap();
    id
}

#[test]
fn every_process_counts_the_operations_of_all() {
    world_sim::run(async {
        let world = world_sim::world();
        let store: Arc<dyn Store> = Arc::new(store::memory::open(&world));
        let open = async || View::open(&world, Arc::clone(&store), Vec::new()).await.unwrap();
        let (view, report) = (open().await, Report::default());
        let early = Backlog::start(&world, &open().await, &report);
        let mut boots = Vec::new();
        for subject in 0..early.room("busy") {
            boots.push(accept_boot(&world, &view, "busy", subject).await);
        }
        let late = Backlog::start(&world, &open().await, &report);
        world.sleep(MOMENT).await;
        assert_eq!([early.room("busy"), late.room("busy"), late.room("quiet")], [0, 0, 32]);

        let mut txn = Txn::new();
        txn.create(JournalEntry::key_at(boots[0], 0), Vec::new()).delete(Operation::key_of(&boots[1]));
        store.commit(txn).await.unwrap();
        let seen = world.timeout(MOMENT, early.changed(0)).await.expect("the change is announced");
        assert_eq!(early.room("busy"), 2);

        let mut reservation = early.reserve("busy", 3).unwrap();
        assert_eq!(early.room("busy"), 0);
        reservation.use_one();
        reservation.use_one();
        assert_eq!(early.room("busy"), 1);
        assert!(early.reserve("busy", PROJECT_MAX).is_err());
        assert_eq!(report.totals().iter().map(|total| total.refused).sum::<u64>(), 1);

        // No coordinator runs, so the rest never starts.
        let (_more, mut seen) = (early.reserve("busy", 1).unwrap(), seen);
        while early.room("busy") == 0 {
            seen = world.timeout(2 * RECHECK, early.changed(seen)).await.expect("a waiter is woken without a commit");
        }
        assert_eq!(early.room("busy"), 62);
    });
}
