//! The monitor and the guard over a model of etcd's space, on simulated time.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use store::tally::Usage;
use store::{Key, Store, Txn};
use throttle::{Report, Subject};
use world::World;
use world::origin::{Actor, ActorType, Origin};

use crate::space::{Backend, Capacity, Guard, Monitor, Quota};

const MIB: u64 = 1 << 20;
const QUOTA: u64 = 64 * MIB;
const LARGE: usize = 200 << 10;

#[derive(Default)]
struct Model {
    history: u64,
    file: u64,
    measurements: u32,
    compactions: u32,
    hangs: bool,
    denies_compaction: bool,
    writes: u32,
}

struct Etcd(World, Mutex<Model>);

#[async_trait]
impl Backend for Etcd {
    async fn measure(&self) -> Option<Capacity> {
        if self.1.lock().hangs {
            std::future::pending::<()>().await;
        }
        let mut model = self.1.lock();
        model.measurements += 1;
        Some(Capacity::Quota(Quota {
            limit: QUOTA,
            file: model.file,
            in_use: model.history,
            alarms: Vec::new(),
            is_compaction_denied: false,
        }))
    }

    async fn compact(&self) {
        let old = self.1.lock().history;
        self.0.sleep(Duration::from_secs(3)).await;
        let mut model = self.1.lock();
        model.compactions += 1;
        if !model.denies_compaction {
            model.history -= old;
        }
    }
}

struct Cell {
    world: World,
    etcd: Arc<Etcd>,
    monitor: Arc<Monitor>,
    store: Guard,
    report: Report,
}

fn request(actor_type: ActorType, action: &str, project: &str) -> Arc<Origin> {
    let actor = Actor { actor_type, project_id: project.into(), ..Actor::default() };
    Arc::new(Origin { action: action.into(), actor: actor.into(), ..Origin::default() })
}

fn user(action: &str, project: &str) -> Arc<Origin> {
    request(ActorType::User, action, project)
}

impl Cell {
    fn new(model: Model) -> Cell {
        let (world, report) = (world_sim::world(), Report::default());
        let etcd = Arc::new(Etcd(world.clone(), Mutex::new(model)));
        let monitor = Monitor::new(&world, Arc::clone(&etcd) as Arc<dyn Backend>, &report);
        let store = Guard::new(Arc::new(store::memory::open(&world)), &monitor);
        Cell { world, etcd, monitor, store, report }
    }

    /// Whether a rewrite of one record with `bytes` is accepted.
    async fn write(&self, origin: Arc<Origin>, bytes: usize) -> bool {
        let number = self.etcd.1.lock().writes;
        let mut txn = Txn::new();
        txn.create(Key::from(format!("once/{number}")), Vec::new()).put(Key::from("record"), vec![0; bytes]);
        let committed = world::origin::scope(origin, async {
            self.store.head().await.unwrap();
            self.store.commit(txn).await
        });
        if committed.await.is_err() {
            return false;
        }
        let mut model = self.etcd.1.lock();
        model.writes += 1;
        model.history += bytes as u64 * 5 / 4;
        model.file = model.file.max(model.history);
        true
    }
}

#[test]
fn fast_rewrites_stay_below_the_quota() {
    world_sim::run(async {
        let (cell, mut accepted) = (Cell::new(Model::default()), 0);
        for step in 0..10_000 {
            accepted += u64::from(cell.write(user("PUT /image", "loud"), LARGE).await);
            if step % 100 == 0 {
                assert!(cell.write(user("POST /servers", "quiet"), 4000).await, "step {step}");
                assert_eq!(cell.monitor.refuse_create(Usage { records: 10, bytes: MIB, ..Usage::default() }), None);
            }
            cell.world.sleep(Duration::from_millis(2)).await;
        }
        assert!(cell.etcd.1.lock().file < QUOTA * 6 / 10);
        assert!(accepted * LARGE as u64 > QUOTA, "compactions admit further writes: {accepted}");
        let limited = cell.report.recent(cell.world.now(), 10);
        let limited: Vec<_> = limited.into_iter().map(|it| (it.limit, it.who)).collect();
        assert_eq!(limited, [("store-history", Subject::Project("loud".into()))]);
    });
}

#[test]
fn only_changes_of_users_are_refused() {
    world_sim::run(async {
        let cell = Cell::new(Model { history: QUOTA * 8 / 10, denies_compaction: true, ..Model::default() });
        assert!(!cell.write(user("PUT /image", "p"), 10).await);
        assert!(cell.write(user("DELETE /image", "p"), LARGE).await);
        assert!(cell.write(request(ActorType::Operator, "SetConfig", ""), 10).await);
        assert!(cell.write(Origin::background("server.create", ""), LARGE).await);
        let login = user("POST /auth/tokens", "p");
        *login.login.lock() = Some(world::origin::Login::default());
        assert!(cell.write(login, 10).await);
    });
}

#[test]
fn removals_pass_with_any_method() {
    world_sim::run(async {
        let cell = Cell::new(Model { file: QUOTA * 97 / 100, ..Model::default() });
        for (action, is_accepted) in
            [("forceDelete", true), ("os-force_delete", true), ("os-force_detach", true), ("rebuild", false)]
        {
            let origin = user("POST /things/{id}/action", "p");
            origin.body_action.set(action.to_owned()).unwrap();
            assert_eq!(cell.write(origin, 10).await, is_accepted, "{action}");
        }
        for (route, is_accepted) in
            [("remove_router_interface", true), ("remove_extraroutes", true), ("add_extraroutes", false)]
        {
            let origin = user(&format!("PUT /routers/{{id}}/{route}"), "p");
            assert_eq!(cell.write(origin, 10).await, is_accepted, "{route}");
        }
    });
}

#[test]
fn idle_cell_is_not_measured_and_recovers() {
    world_sim::run(async {
        let cell = Cell::new(Model { history: QUOTA * 8 / 10, ..Model::default() });
        assert!(!cell.write(user("PUT /image", "p"), 10).await);
        cell.world.sleep(Duration::from_secs(3600)).await;
        world::origin::scope(user("GET /servers", "p"), cell.store.head()).await.unwrap();
        let counts = |model: &Model| (model.measurements, model.compactions);
        assert_eq!(counts(&cell.etcd.1.lock()), (1, 1));
        assert!(cell.write(user("PUT /image", "p"), LARGE).await, "the first write uses a new measurement");
    });
}

#[test]
fn useless_compaction_is_not_repeated_at_once() {
    world_sim::run(async {
        let cell = Cell::new(Model { history: QUOTA / 2, denies_compaction: true, ..Model::default() });
        for _ in 0..100 {
            assert!(cell.write(user("PUT /image", "p"), 10).await);
            cell.world.sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(cell.etcd.1.lock().compactions, 2);
    });
}

#[test]
fn writes_continue_while_measurements_hang() {
    world_sim::run(async {
        let cell = Cell::new(Model::default());
        cell.monitor.measure().await;
        cell.etcd.1.lock().hangs = true;
        for step in 0..300 {
            assert!(cell.write(user("PUT /image", "p"), LARGE).await, "step {step}");
            cell.world.sleep(Duration::from_millis(100)).await;
        }
    });
}

#[test]
fn configured_limit_refuses_creates_until_a_delete() {
    world_sim::run(async {
        let cell = Cell::new(Model::default());
        cell.monitor.set_limit(MIB);
        let refusal = cell.monitor.refuse_create(Usage { records: 10, bytes: MIB - 1000, ..Usage::default() });
        assert!(refusal.unwrap().contains("store is full"));
        assert_eq!(cell.monitor.refuse_create(Usage { records: 9, bytes: MIB - 1000, ..Usage::default() }), None);
    });
}
