//! A scheduler over a real store engine, and policy programs that hang, return invalid results or fail.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use config::{Document, Scope, Settings, Slot, StoredValue};
use names::Directory;
use placement::{Inventory, Node, Provider, ProviderId};
use proto::scheduler::policy::v1 as wire;
use proto::scheduler::policy::v1::policy_service_server::{PolicyService, PolicyServiceServer};
use recycle_bin::{BinEntry, Deletion, EntryKind, EntryState, Holding, Location};
use rpc::Wire;
use scheduler_core::Request;
use store::{Record, Txn, View};
use telemetry::{Cx, Ring};
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::{Response, Status};
use world::World;
use world::ids::uuid::Uuid;
use world::os::OsHost;

use super::*;

const SUBJECT: Bytes = Bytes::from_static(&[7; 16]);

struct Cell {
    world: World,
    view: Arc<View>,
    settings: Arc<Settings>,
    set: BTreeMap<Slot, StoredValue>,
    directory: Arc<Directory>,
    scheduler: Arc<Scheduler>,
    program: Arc<Stub>,
}

/// How the program behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(usize)]
enum Behavior {
    Honest,
    Scores,
    Hangs,
    HangsInTheMiddle,
    NamesUnknownHost,
    NamesOneTwice,
    NamesTooMany,
    TooFewScores,
    NanScores,
    RejectsAll,
    Fails,
}

const BEHAVIORS: [Behavior; 11] = [
    Behavior::Honest,
    Behavior::Scores,
    Behavior::Hangs,
    Behavior::HangsInTheMiddle,
    Behavior::NamesUnknownHost,
    Behavior::NamesOneTwice,
    Behavior::NamesTooMany,
    Behavior::TooFewScores,
    Behavior::NanScores,
    Behavior::RejectsAll,
    Behavior::Fails,
];

/// A program that prefers the last host by name, with a configurable behavior.
#[derive(Default)]
struct Stub {
    behavior: AtomicUsize,
}

struct StubService(Arc<Stub>);

#[async_trait::async_trait]
impl PolicyService for StubService {
    async fn choose(
        &self,
        request: tonic::Request<wire::ChooseRequest>,
    ) -> Result<Response<wire::ChooseResponse>, Status> {
        let mut message = request.into_inner();
        message.hosts.sort_by(|one, other| other.cmp(one));
        let (hosts, limit) = (message.hosts.clone(), message.limit as usize);
        let named = |hosts: Vec<String>| wire::ChooseResponse { hosts, ..wire::ChooseResponse::default() };
        let scored = |scores: Vec<f64>| wire::ChooseResponse { scores, ..wire::ChooseResponse::default() };
        Ok(Response::new(match BEHAVIORS[self.0.behavior.load(Ordering::Relaxed)] {
            Behavior::Honest => named(hosts.into_iter().take(limit).collect()),
            Behavior::Scores => {
                let spread = message.weighers.iter().find(|weigher| weigher.name == "spread");
                scored(
                    spread.map(|weigher| weigher.scores.iter().map(|score| 1.0 - score).collect()).unwrap_or_default(),
                )
            }
            Behavior::Hangs => std::future::pending().await,
            Behavior::HangsInTheMiddle | Behavior::NamesUnknownHost => named(vec!["n99".into()]),
            Behavior::NamesOneTwice => named(vec!["n1".into(), "n1".into()]),
            Behavior::NamesTooMany => named(hosts.iter().cycle().take(limit + 1).cloned().collect()),
            Behavior::TooFewScores => scored(vec![1.0]),
            Behavior::NanScores => scored(vec![f64::NAN; hosts.len()]),
            Behavior::RejectsAll => scored(vec![-1.0; hosts.len()]),
            Behavior::Fails => return Err(Status::internal("it is broken")),
        }))
    }
}

impl Wire for StubService {
    fn send(&self, request: http::Request<Body>) -> world::BoxFuture<'static, Result<http::Response<Body>, Status>> {
        let hangs = BEHAVIORS[self.0.behavior.load(Ordering::Relaxed)] == Behavior::HangsInTheMiddle;
        let mut server = PolicyServiceServer::new(StubService(Arc::clone(&self.0)));
        Box::pin(async move {
            let Ok(answer) = server.call(request).await;
            // The headers arrive, but the body never does.
            Ok(if hangs { answer.map(|_| Body::new(PendingBody)) } else { answer })
        })
    }
}

/// A body that never arrives.
struct PendingBody;

impl http_body::Body for PendingBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: std::pin::Pin<&mut Self>,
        _cx: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<http_body::Frame<Bytes>, Status>>> {
        std::task::Poll::Pending
    }
}

async fn cell() -> Cell {
    let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
    let view = View::open(&world, Arc::new(store::memory::open(&world)), Vec::new()).await.unwrap();
    let mut txn = Txn::new();
    for (number, vcpus) in [(1, 8), (2, 16), (3, 4)] {
        let id = ProviderId::from_uuid(Uuid::from_u128(number));
        let inventories = BTreeMap::from([
            ("VCPU".to_owned(), Inventory::plain(vcpus, 1000)),
            ("DISK_GB".to_owned(), Inventory::plain(vcpus * 10, 1000)),
        ]);
        let provider = Provider { inventories, ..Provider::new(id, format!("n{number}")) };
        let node = Node { zone: "nova".into(), ..Node::new(format!("n{number}"), id) };
        txn.create(provider.key(), provider.encode()).create(node.key(), node.encode());
    }
    let revision = view.store().commit(txn).await.unwrap();
    view.reach(revision).await.unwrap();
    let (settings, program) = (Settings::defaults(), Arc::new(Stub::default()));
    let stub = Arc::clone(&program);
    let connector: ProgramConnector = Arc::new(move |_| Arc::new(StubService(Arc::clone(&stub))));
    let directory = Directory::new();
    let scheduler = Scheduler::start(Context {
        world: world.clone(),
        view: view.complete().await,
        directory: Arc::clone(&directory),
        settings: Arc::clone(&settings),
        connector: Some(connector),
    });
    Cell { world, view, settings, set: BTreeMap::new(), directory, scheduler, program }
}

impl Cell {
    /// Sets a key, and waits until the scheduler has applied it.
    async fn set(&mut self, key: &str, text: &str) {
        let slot = Slot { key: key.into(), scope: Scope::Cell };
        self.set.insert(slot, StoredValue { schema: 1, text: text.into() });
        let revision = self.settings.revision() + 1;
        self.settings.take(Document { revision, values: self.set.clone(), ..Document::default() });
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
    }

    fn cx(&self) -> Cx {
        Cx::root(&Ring::new(&self.world, "scheduler/s"), None, self.world.now() + Duration::from_secs(60))
    }

    async fn choose(&self) -> Vec<String> {
        let request =
            Request { resources: BTreeMap::from([("VCPU".into(), 2)]), limit: 2, subject: 1, ..Request::default() };
        let decided = self.scheduler.choose(&self.cx(), &SUBJECT, &request, false).await;
        decided.choices.iter().map(|choice| choice.host.to_string()).collect()
    }
}

#[tokio::test]
async fn scheduler_follows_store_and_records_decisions() {
    let cell = cell().await;
    assert!(!cell.scheduler.is_loaded(), "its start does not wait for the load");
    assert_eq!(cell.choose().await, ["n2", "n1"], "the first decision does");
    let mut txn = Txn::new();
    let used = |number, amount, txn: &mut Txn| {
        let provider = ProviderId::from_uuid(Uuid::from_u128(number));
        txn.add(placement::provider::used_key(provider, "VCPU"), amount, Some(16));
    };
    used(2, 15, &mut txn);
    txn.create(store::Key::from("once"), "");
    let revision = cell.view.store().commit(txn).await.unwrap();
    while cell.scheduler.table.read().revision < revision {
        tokio::task::yield_now().await;
    }
    assert_eq!(cell.choose().await, ["n1", "n3"]);
    let decisions = cell.scheduler.recent.about(&SUBJECT);
    assert_eq!((decisions.len(), decisions[1].revision, decisions[1].weighed), (2, revision.as_u64(), 2));
    assert!(cell.scheduler.recent.about(b"another").is_empty());
    let nowhere = Request { host: Some("n9".into()), ..Request::default() };
    let decided = cell.scheduler.choose(&cell.cx(), &SUBJECT, &nowhere, false).await;
    assert_eq!(decided.refusals.as_ref().unwrap().by_reason.len(), 1);
}

#[tokio::test]
async fn node_is_avoided_while_its_disk_is_retained() {
    let cell = cell().await;
    let project = &"p".parse().unwrap();
    let deletion = Deletion { project, kind: EntryKind::Volume, resource: &"v", name: "", created: cell.world.wall() };
    let mut entry = cell
        .view
        .try_complete()
        .unwrap()
        .peek(|reader| BinEntry::new(&cell.world, reader, deletion, Duration::from_secs(60)));
    entry.holdings.push(Holding::from_gib(Location::Node("n2".into()), 150));
    let request = Request { resources: [("DISK_GB".into(), 11)].into(), limit: 1, ..Request::default() };
    let retained = Some(EntryState::Retained);
    let steps = [(retained, "n1"), (Some(EntryState::Restoring), "n2"), (retained, "n1"), (None, "n2")];
    for (number, (state, expected)) in steps.into_iter().enumerate() {
        let mut txn = Txn::new();
        txn.create(store::Key::from(format!("once/{number}")), "");
        match state {
            Some(state) => txn.put(entry.key(), BinEntry { state, ..entry.clone() }.encode()),
            None => txn.delete(entry.key()),
        };
        let revision = cell.view.store().commit(txn).await.unwrap();
        while cell.scheduler.table.read().revision < revision {
            tokio::task::yield_now().await;
        }
        let decided = cell.scheduler.choose(&cell.cx(), &SUBJECT, &request, false).await;
        assert_eq!(&*decided.choices[0].host, expected, "{state:?}");
    }
}

#[tokio::test]
async fn node_without_a_listing_gets_no_servers() {
    let cell = cell().await;
    let agent = |name: &str| {
        let identity = pki::Identity { cell: "c".into(), role: pki::Role::Agent, name: name.into() };
        Arc::new(names::Listing::new(identity, [pki::Role::Agent], "at:1"))
    };
    let becomes = async |expected: [&str; 2]| {
        while cell.choose().await != expected {
            tokio::task::yield_now().await;
        }
    };
    cell.directory.replace(names::Version::default(), ["n1", "n3"].map(agent));
    cell.directory.vouch(Some(cell.world.now() + Duration::from_millis(5)));
    becomes(["n1", "n3"]).await;
    cell.directory.replace(names::Version::default(), ["n1", "n2", "n3"].map(agent));
    becomes(["n2", "n1"]).await;
}

#[tokio::test]
async fn policy_program_is_ignored_once_it_hangs_or_lies() {
    let mut cell = cell().await;
    cell.set("scheduler.program", "127.0.0.1:7000").await;
    for behavior in BEHAVIORS {
        let hangs = matches!(behavior, Behavior::Hangs | Behavior::HangsInTheMiddle);
        cell.set("scheduler.program_wait_ms", if hangs { "10" } else { "1000" }).await;
        cell.program.behavior.store(behavior as usize, Ordering::Relaxed);
        let begun = cell.world.now();
        let (chosen, took) = (cell.choose().await, cell.world.now().since(begun));
        // The working programs prefer the last host by name, or the fullest.
        let expected = match behavior {
            Behavior::Honest => ["n3", "n2"],
            Behavior::Scores => ["n3", "n1"],
            Behavior::Hangs | Behavior::HangsInTheMiddle | Behavior::Fails | Behavior::RejectsAll => ["n2", "n1"],
            Behavior::NamesUnknownHost | Behavior::NamesOneTwice | Behavior::NamesTooMany => ["n2", "n1"],
            Behavior::TooFewScores | Behavior::NanScores => ["n2", "n1"],
        };
        assert_eq!(chosen, expected, "{behavior:?}");
        assert!(took < Duration::from_secs(5), "{behavior:?}: {took:?}");
        let record = cell.scheduler.program.stats().unwrap();
        let fails = !matches!(behavior, Behavior::Honest | Behavior::Scores);
        assert_eq!(record.last_error.is_empty(), !fails, "{behavior:?}");
        assert_eq!(cell.scheduler.problems(&cell.world).is_empty(), !fails, "{behavior:?}");
        // A valid response resets the failure count.
        cell.set("scheduler.program_wait_ms", "1000").await;
        cell.program.behavior.store(Behavior::Honest as usize, Ordering::Relaxed);
        assert_eq!(cell.choose().await, ["n3", "n2"], "{behavior:?}");
    }
    // A dead program is only probed occasionally, in the background.
    cell.set("scheduler.program_wait_ms", "10").await;
    cell.program.behavior.store(Behavior::Hangs as usize, Ordering::Relaxed);
    let failures = |cell: &Cell| cell.scheduler.program.stats().unwrap().failures.values().sum::<u64>();
    let (before, begun) = (failures(&cell), cell.world.now());
    for _ in 0..100 {
        assert_eq!(cell.choose().await, ["n2", "n1"]);
    }
    let (failed, rested) = (failures(&cell) - before, cell.world.now().since(begun).as_secs());
    assert!((3..=3 + rested).contains(&failed), "{failed} failures during {rested} s of backoff");
    assert!(cell.scheduler.program.stats().unwrap().backing_off);
    cell.set("scheduler.program_wait_ms", "1000").await;
    cell.program.behavior.store(Behavior::Honest as usize, Ordering::Relaxed);
    while cell.choose().await != ["n3", "n2"] {
        cell.world.sleep(Duration::from_millis(100)).await;
    }
    cell.set("scheduler.program", "").await;
    assert_eq!(cell.choose().await, ["n2", "n1"]);
    assert!(cell.scheduler.problems(&cell.world).is_empty());
}

#[tokio::test]
async fn shadow_policy_changes_nothing_and_is_compared() {
    let mut cell = cell().await;
    cell.set("scheduler.shadow", "pack=1").await;
    for _ in 0..5 {
        assert_eq!(cell.choose().await, ["n2", "n1"]);
    }
    let report = cell.scheduler.shadow.report().unwrap();
    assert_eq!((report.compared, report.agreed, report.among), (5, 0, 0));
    assert_eq!(report.differences[0], (SUBJECT, "n2".into(), "n3".into()));
    assert!(report.fullness.1 > report.fullness.0);
    // A new shadow starts with fresh results.
    cell.set("scheduler.shadow", "").await;
    cell.set("scheduler.program_wait_ms", "1000").await;
    cell.set("scheduler.shadow_program", "127.0.0.1:7000").await;
    assert_eq!(cell.choose().await, ["n2", "n1"]);
    while cell.scheduler.shadow.report().unwrap().compared == 0 {
        tokio::task::yield_now().await;
    }
    let report = cell.scheduler.shadow.report().unwrap();
    assert_eq!((report.compared, report.differences[0].2.as_ref()), (1, "n3"));
}
