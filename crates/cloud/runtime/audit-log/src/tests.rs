//! The recorder and the log over a store in memory.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use prost::Message;
use proto::compute::state::v1::{Server, ServerOperation};
use proto::identity::state::v1::{Domain, Grant, Project, Role, User};
use proto::release::Format;
use proto::signing::v1::{OperationClaims, SignedOperation};
use proto::work::state::v1::Operation;
use store::double::{ForgetfulStore, LostAnswer};
use store::port::LIMITS;
use store::{CommitError, DecideError, Key, Reader, Revision, Store, Txn, View};
use store_format::Guard;
use world::origin::Origin;

use crate::limiter::{EVENTS_MAX, EVENTS_PER_SOURCE_MAX, SOURCES_MAX};
use crate::log::WINDOW;
use crate::{ActorType, AuditLog, Entry, Outcome, Recorder, StoredEntry, Usage};

/// Only the server `billed` has usage.
fn meter(_: &Reader<'_>, txn: &Txn) -> Vec<Usage> {
    let billed = txn.ops.iter().filter(|op| op.key().as_bytes() == b"srv/server/billed");
    billed.map(|_| Usage { vcpus: 2, ..Usage::default() }).collect()
}

struct Cell {
    view: Arc<View>,
    log: AuditLog,
}

impl Cell {
    async fn new() -> Cell {
        Cell::behind(|store| store).await
    }

    /// A cell of the current format, whose commits pass through `wrap`.
    async fn behind(wrap: impl FnOnce(Arc<dyn Store>) -> Arc<dyn Store>) -> Cell {
        let store = memory();
        Cell::over(Arc::clone(&store)).await.finish_upgrade().await;
        Cell::over(wrap(store)).await
    }

    async fn over(store: Arc<dyn Store>) -> Cell {
        let world = world_sim::world();
        let recorder = Recorder::new(&world, store, "api/one", records::tables().collect(), meter);
        let guard = Guard::new(Arc::clone(&recorder) as Arc<dyn Store>, |_, _| Format::V2);
        let view = View::open(&world, Arc::new(guard), Vec::new()).await.unwrap();
        Cell { log: recorder.attach(&view), view }
    }

    async fn finish_upgrade(&self) {
        let raised = self.view.decide(|reader, txn| {
            store_format::mark::raise(reader, txn, world::Wall::default()).unwrap();
            Ok::<_, DecideError>(())
        });
        raised.await.unwrap();
    }

    /// Writes the records that have a value and deletes the others, in one commit.
    async fn write(&self, records: &[(&str, Option<Vec<u8>>)]) {
        let written = self.view.decide(|reader, txn| {
            for (key, value) in records {
                let key = Key::from(*key);
                match (reader.entry(&key), value.clone()) {
                    (None, Some(value)) => txn.create(key, value),
                    (Some(entry), Some(value)) => txn.replace(key, entry.modified, value),
                    (entry, None) => txn.remove(key, entry.unwrap().modified),
                };
            }
            Ok::<_, DecideError>(())
        });
        written.await.unwrap();
    }

    /// In the order of their commits.
    async fn entries(&self) -> Vec<Entry> {
        let read = self.view.read(|reader| reader.all::<StoredEntry>().map(Result::unwrap).collect::<Vec<_>>());
        let mut all = read.await.unwrap();
        all.sort_by_key(|(_, revision)| *revision);
        all.into_iter().map(|(entry, _)| entry.0).collect()
    }

    /// The resources of each entry, as text.
    async fn changes(&self) -> Vec<String> {
        let text = |entry: &Entry| {
            let all = entry.resources.iter().map(|it| format!("{} {} {}", it.r#type, it.name, it.detail));
            all.map(|text| text.trim().to_owned()).collect::<Vec<_>>().join("; ")
        };
        self.entries().await.iter().map(text).collect()
    }
}

fn memory() -> Arc<dyn Store> {
    Arc::new(store::memory::open(&world_sim::world()))
}

fn stored(message: impl Message) -> Option<Vec<u8>> {
    Some([vec![1], message.encode_to_vec()].concat())
}

fn server(name: &str) -> Option<Vec<u8>> {
    stored(Server { name: name.to_owned(), project: "demo".to_owned(), ..Server::default() })
}

fn request() -> Arc<Origin> {
    let actor = world::origin::Actor {
        actor_type: world::origin::ActorType::User,
        name: "alice".into(),
        ..world::origin::Actor::default()
    };
    let (request_id, client) = ("req-1".to_owned(), Some(Ipv4Addr::new(192, 0, 2, 7).into()));
    Arc::new(Origin { request_id, client, action: "POST /x".into(), actor: OnceLock::from(actor), ..Origin::default() })
}

fn failed_login(user: &str, address: u32) -> Origin {
    let actor = world::origin::Actor { name: user.to_owned(), ..world::origin::Actor::default() };
    let login = world::origin::Login { action: "login", actor, refusal: "wrong password" };
    Origin { client: Some(Ipv4Addr::from(address).into()), login: Some(login).into(), ..Origin::default() }
}

fn events(entries: &[Entry]) -> u32 {
    entries.iter().map(|entry| entry.count.max(1)).sum()
}

#[test]
fn deletion_names_actor_address_and_resource() {
    world_sim::run(async {
        let cell = Cell::new().await;
        cell.write(&[("srv/server/1", server("web"))]).await;
        assert_eq!(cell.entries().await, [], "a commit without an origin has no entry");
        world::origin::scope(request(), cell.write(&[("srv/server/1", None)])).await;
        assert_eq!(cell.changes().await, ["server web deleted"]);
        let entry = cell.entries().await.remove(0);
        let actor = entry.actor.as_ref().unwrap();
        assert_eq!((actor.r#type(), &*actor.name, entry.outcome()), (ActorType::User, "alice", Outcome::Success));
        assert_eq!([&entry.client, &entry.request_id, &entry.process], ["192.0.2.7", "req-1", "api/one"]);
        assert_eq!([&entry.resources[0].id, &entry.resources[0].project_id], ["1", "demo"]);
    });
}

#[test]
fn unknown_outcomes_leave_exactly_one_entry() {
    world_sim::run(async {
        let forgetful = Cell::behind(|store| Arc::new(ForgetfulStore::new(store))).await;
        let applied = Cell::behind(|store| Arc::new(LostAnswer::new(store, true, Vec::new()))).await;
        let lost = Cell::behind(|store| Arc::new(LostAnswer::new(store, false, Vec::new()))).await;
        for cell in [forgetful, applied, lost] {
            let two_commits = async {
                cell.write(&[("srv/server/1", server("web"))]).await;
                cell.write(&[("srv/server/1", server("finished"))]).await;
            };
            world::origin::scope(request(), two_commits).await;
            assert_eq!(cell.changes().await, ["server web created"]);
        }
    });
}

#[test]
fn refused_commit_leaves_no_entry() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let (origin, mut stale) = (request(), Txn::new());
        stale.replace(Key::from("srv/server/1"), Revision::from_u64(1), server("stale").unwrap());
        world::origin::scope(Arc::clone(&origin), cell.view.store().commit(stale)).await.unwrap_err();
        world::origin::scope(origin, cell.write(&[("srv/server/1", server("web"))])).await;
        assert_eq!(cell.changes().await, ["server web created"]);
    });
}

#[test]
fn later_commits_record_only_new_changes() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let commits = async {
            cell.write(&[("once/kept/1", Some(vec![1]))]).await;
            cell.write(&[("srv/server/1", server("one"))]).await;
            cell.write(&[("srv/server/1", server("one")), ("srv/server/2", server("two"))]).await;
            cell.write(&[("some-claim/1", Some(Vec::new()))]).await;
            cell.write(&[("srv/server/2", None)]).await;
        };
        world::origin::scope(request(), commits).await;
        assert_eq!(cell.changes().await, ["server one created", "server two created", "server two deleted"]);
    });
}

#[test]
fn full_transaction_carries_its_entry() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let keys: Vec<_> = (0..LIMITS.operations / 2).map(|number| format!("srv/server/{number}")).collect();
        let records: Vec<_> = keys.iter().map(|key| (key.as_str(), server(&"é".repeat(4000)))).collect();
        world::origin::scope(request(), cell.write(&records)).await;
        let entries = cell.entries().await;
        assert_eq!((entries.len(), entries[0].resources.len()), (1, keys.len()));
        assert_eq!(entries[0].resources[0].name, "é".repeat(127));
    });
}

#[test]
fn identity_changes_are_described_without_secrets() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let user = |hash: &str| stored(User { name: "bob".into(), password_hash: hash.into(), ..User::default() });
        let project = stored(Project { name: "demo".into(), ..Project::default() });
        let role = stored(Role { name: "admin".into(), ..Role::default() });
        cell.write(&[("user/u", user("secret-1")), ("project/p", project), ("role/r", role)]).await;
        let grant = Grant { user_id: "u".into(), project_id: "p".into(), role_id: "r".into(), ..Grant::default() };
        world::origin::scope(request(), cell.write(&[("grant/user/u/project/p/r", stored(grant))])).await;
        world::origin::scope(request(), cell.write(&[("user/u", user("secret-2"))])).await;
        let granted =
            "role assignment role admin for user bob on project demo created; user bob; project demo; role admin";
        assert_eq!(cell.changes().await, [granted, "user bob password changed"]);
        assert!(!format!("{:?}", cell.entries().await).contains("secret"));
    });
}

#[test]
fn background_work_records_only_operations_and_usage() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let operation = Operation { id: vec![7; 16].into(), subject: "1".into(), ..Operation::default() };
        let commits = async {
            cell.write(&[("srv/server/1", server("web"))]).await;
            cell.write(&[("w/work/7", stored(operation))]).await;
            cell.write(&[("srv/server/billed", server("billed"))]).await;
        };
        world::origin::scope(Origin::background("node.drain", "maintenance"), commits).await;
        assert_eq!(cell.changes().await, ["server web", ""]);
        let entries = cell.entries().await;
        assert_eq!((&entries[0].operation[..], &*entries[0].reason), (&[7; 16][..], "maintenance"));
        assert_eq!((&*entries[1].action, entries[1].usage.len()), ("usage", 1));
        assert!(entries.iter().all(|entry| entry.actor.as_ref().unwrap().id == "api/one"));
    });
}

fn operation(abort: &str) -> Option<Vec<u8>> {
    stored(Operation { id: vec![7; 16].into(), subject: "1".into(), abort: abort.to_owned(), ..Operation::default() })
}

#[test]
fn each_end_of_an_operation_is_in_its_own_commit() {
    world_sim::run(async {
        let cell = Cell::behind(|store| Arc::new(ForgetfulStore::new(store))).await;
        cell.write(&[("srv/server/1", server("web"))]).await;
        for (abort, is_rolled_back) in [("", false), ("", true), ("deleted", true), ("too late", false)] {
            cell.write(&[("w/work/7", operation(abort))]).await;
            let before = cell.view.store().head().await.unwrap();
            let end = async {
                world::origin::announce_transition([7; 16]);
                if is_rolled_back {
                    world::origin::announce_operation_failure("rolled back");
                }
                cell.write(&[("w/work/7", None)]).await;
            };
            world::origin::scope(Origin::background("server.move", ""), end).await;
            assert_eq!(cell.view.store().head().await.unwrap(), before.next());
        }
        // One is replaced while it waits, and its replacement is refused.
        cell.write(&[("w/work/7", operation(""))]).await;
        cell.write(&[("w/work/7", None), ("w/work/8", operation(""))]).await;
        cell.write(&[("w/work/8", None)]).await;

        let ended: Vec<Entry> = cell.entries().await.into_iter().flat_map(|entry| entry.ended_operations).collect();
        let outcomes: Vec<Outcome> = ended.iter().map(Entry::outcome).collect();
        assert_eq!(
            outcomes,
            [
                Outcome::Success,
                Outcome::Failure,
                Outcome::Cancelled,
                Outcome::Success,
                Outcome::Cancelled,
                Outcome::Denied
            ]
        );
        assert_eq!(ended[1].reason, "rolled back");
        assert!(ended.iter().all(|operation| operation.resources[0].name == "web"));
    });
}

#[test]
fn ended_operation_names_its_request_and_actor() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let claims = OperationClaims { actor: "u".into(), is_user: true, project: "p".into(), ..<_>::default() };
        let operation = Operation {
            id: vec![7; 16].into(),
            kind: "server.power".into(),
            input: ServerOperation { action: "reboot".into(), ..<_>::default() }.encode_to_vec().into(),
            request_id: "req-1".into(),
            owner: "c1".into(),
            accepted_us: 5,
            signature: Some(SignedOperation { claims: claims.encode_to_vec().into(), signature: None }),
            ..Operation::default()
        };
        let records = [
            ("domain/d", stored(Domain { name: "staff".into(), ..Domain::default() })),
            ("project/p", stored(Project { name: "demo".into(), ..Project::default() })),
            ("user/u", stored(User { name: "alice".into(), domain_id: "d".into(), ..User::default() })),
            ("w/work/7", stored(operation)),
        ];
        cell.write(&records).await;
        let end = async {
            world::origin::announce_transition([7; 16]);
            cell.write(&[("w/work/7", None)]).await;
        };
        world::origin::scope(Origin::background("server.power", ""), end).await;

        let ended = cell.entries().await.pop().unwrap().ended_operations.pop().unwrap();
        assert_eq!([ended.action, ended.request_id, ended.process], ["server.power reboot", "req-1", "c1"]);
        assert_eq!(ended.started_us, 5);
        let actor = ended.actor.unwrap();
        assert_eq!([actor.name, actor.domain, actor.project_name], ["alice", "staff", "demo"]);
    });
}

#[test]
fn repeated_refusals_are_counted_then_the_log_is_idle() {
    world_sim::run(async {
        let (world, cell) = (world_sim::world(), Cell::new().await);
        (0..500).for_each(|_| cell.log.report(&failed_login("eve", 1), Outcome::Denied, ""));
        world.sleep(Duration::from_secs(1)).await;
        assert_eq!(cell.entries().await.len(), 1);
        world.sleep(WINDOW).await;
        let entries = cell.entries().await;
        assert_eq!((entries.len(), events(&entries)), (2, 500));
        assert_eq!((&*entries[1].actor.as_ref().unwrap().name, &*entries[1].reason), ("eve", "wrong password"));
        let revision = cell.view.revision();
        world.sleep(WINDOW * 10).await;
        assert_eq!(cell.view.revision(), revision);
    });
}

#[test]
fn rate_limited_requests_of_a_sender_are_one_event() {
    world_sim::run(async {
        let cell = Cell::new().await;
        for route in 0..100 {
            let origin = Origin { action: format!("GET /{route}"), ..Origin::default() };
            cell.log.report_routine_refusal(&origin, "rate-limited request", "429");
        }
        cell.log.flush().await;
        let entries = cell.entries().await;
        assert_eq!((entries.len(), events(&entries)), (2, 100));
        assert!(entries.iter().all(|entry| entry.outcome() == Outcome::Denied && entry.reason == "429"));
    });
}

#[test]
fn s3_requests_of_many_users_hide_no_login() {
    let mut limiter = crate::limiter::Limiter::default();
    let mut has_entry = |user: usize, credential: &str| {
        let mut actor = crate::Actor { id: user.to_string(), credential: credential.to_owned(), ..Default::default() };
        actor.set_type(crate::ActorType::User);
        let event = crate::Entry { actor: Some(actor), outcome: Outcome::Success.into(), ..Default::default() };
        limiter.admit(event).is_some()
    };
    assert_eq!((0..1000).filter(|user| has_entry(*user, crate::S3_SIGNATURE)).count(), EVENTS_MAX);
    assert!(has_entry(1000, "password"));
}

#[test]
fn flood_is_bounded_counted_and_hides_no_login() {
    world_sim::run(async {
        let cell = Cell::new().await;
        (0..100).for_each(|user| cell.log.report(&failed_login(&user.to_string(), 0), Outcome::Denied, ""));
        world_sim::world().sleep(Duration::from_secs(1)).await;
        assert_eq!(cell.entries().await.len(), EVENTS_PER_SOURCE_MAX);
        (0..5000).for_each(|user| cell.log.report(&failed_login(&user.to_string(), user % 1000), Outcome::Denied, ""));
        cell.log.report(&request(), Outcome::Success, "");
        cell.log.flush().await;
        let entries = cell.entries().await;
        assert!(entries.len() <= 2 * EVENTS_MAX + SOURCES_MAX + 2, "{}", entries.len());
        assert_eq!(events(&entries), 5101);
        assert_eq!(entries.iter().filter(|entry| entry.request_id == "req-1").count(), 1);
    });
}

/// Refuses commits while it is full.
struct FullStore(Arc<dyn Store>, Arc<AtomicBool>);

#[async_trait::async_trait]
impl store::double::Double for FullStore {
    fn real(&self) -> &dyn Store {
        &*self.0
    }

    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        if self.1.load(Ordering::Relaxed) {
            return Err(CommitError::NotNow { reason: "no space".into() });
        }
        self.0.commit(txn).await
    }
}

#[test]
fn events_wait_in_bounded_memory_for_a_full_store() {
    world_sim::run(async {
        let (world, is_full) = (world_sim::world(), Arc::new(AtomicBool::new(true)));
        let cell = Cell::behind(|store| Arc::new(FullStore(store, Arc::clone(&is_full)))).await;
        for minute in 0..20 {
            (0..300).for_each(|host| cell.log.report(&failed_login("eve", minute * 300 + host), Outcome::Denied, ""));
            world.sleep(WINDOW).await;
        }
        is_full.store(false, Ordering::Relaxed);
        world.sleep(WINDOW * 2).await;
        let entries = cell.entries().await;
        assert!(entries.len() <= 2 * EVENTS_MAX + SOURCES_MAX + 1, "{}", entries.len());
        assert_eq!(events(&entries), 6000);
    });
}
