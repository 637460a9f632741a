//! Two collectors over a store in memory.

use std::sync::Arc;

use config::{ChangeRequest, Scope, Slot};
use key_manager::{ContainerType, ContentType, KeyManager, NewContainer, NewSecret, Payload};
use networks::group::{self, NewRule};
use networks::network::{self, NewNetwork};
use networks::{GroupId, NetError, Networks, Plan, Remote, Requester, RuleDirection};
use proto::compute::state::v1 as stored;
use recycle_bin::ProjectRetention;
use servers::Server;
use store::{Key, KeyRange, Txn, View};

use super::*;

const DAY: Duration = Duration::from_secs(24 * 3600);

struct Cell {
    world: World,
    view: Arc<View>,
}

impl Cell {
    async fn start() -> Cell {
        let world = world_sim::world();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), crate::indexes()).await.unwrap();
        start(&world, &view.complete().await);
        start(&world, &view.complete().await);
        Cell { world, view }
    }

    async fn create(&self, key: Key, value: impl Into<bytes::Bytes>) {
        let mut txn = Txn::new();
        txn.create(key, value);
        self.view.store().commit(txn).await.unwrap();
    }

    async fn create_counter(&self, key: Key, value: i64) {
        let mut txn = Txn::new();
        txn.absent(key.clone()).add(key, value, None);
        self.view.store().commit(txn).await.unwrap();
    }

    /// Creates a project with its default group, and a counter of each service.
    async fn create_project(&self, id: &str) -> GroupId {
        let project = Project::minimal(id.parse().unwrap(), "default".parse().unwrap(), id.to_owned());
        self.create(project.key(), project.encode()).await;
        self.create_counter(placement::quota::used_key(id, "cores"), 0).await;
        self.create_counter(Key::from(format!("{}{id}/pool", balancers::keys::USAGE)), 0).await;
        self.create_counter(Key::from(format!("{}{id}", idempotency::COUNTERS)), 0).await;
        self.decide(id, |plan| plan.default_group(&project.id)).await
    }

    async fn delete_project(&self, id: &str) {
        let mut txn = Txn::new();
        txn.exists(Project::key_of_text(id)).delete(Project::key_of_text(id));
        self.view.store().commit(txn).await.unwrap();
    }

    async fn decide<T>(&self, project: &str, change: impl Fn(&mut Plan<'_>) -> Result<T, NetError>) -> T {
        let requester = Requester { project: project.parse().unwrap(), admin: true };
        Networks::new(&self.world, Arc::clone(&self.view)).decide(&requester, change).await.unwrap()
    }

    async fn create_tombstone(&self, project: &str, age: Duration) -> String {
        let mut server = stored::Server {
            id: self.world.random::<16>().to_vec().into(),
            project: project.into(),
            user: "user".into(),
            content: Some(stored::Content::default()),
            ..stored::Server::default()
        };
        server.set_state(stored::VmState::Active);
        let terminated = Some(self.world.wall().before(age));
        let record = DeletedServer(Server { terminated, ..Server::from_stored(server).unwrap() }, Vec::new());
        self.create(record.key(), record.encode()).await;
        record.key().to_string()
    }

    /// The keys under `prefix` that the next passes leave.
    async fn list_retained(&self, prefix: &str) -> Vec<String> {
        self.world.sleep(DELETED_OWNERS.delay * 3).await;
        let range = KeyRange::prefix(prefix.as_bytes());
        self.view.read(|reader| reader.range(range.clone()).map(|(key, _)| key.to_string()).collect()).await.unwrap()
    }
}

#[test]
fn deleted_project_leaves_no_key_once_it_is_empty() {
    world_sim::run(async {
        let cell = Cell::start().await;
        let slot = Slot { key: "bin.retention_seconds".into(), scope: Scope::Cell };
        config::change(&cell.world, &cell.view, "test", &ChangeRequest::Set(slot, "0".into())).await.unwrap();
        cell.create_project("blue").await;
        let before = cell.list_retained("").await;
        assert_eq!(before.iter().filter(|key| key.contains("blue")).count(), 7, "{before:?}");

        cell.create_project("blue-2").await;
        // More than one transaction can delete.
        for number in 0..120 {
            cell.create_counter(placement::quota::used_key("blue-2", &format!("volumes_{number}")), 0).await;
        }
        let network = cell.decide("blue-2", |plan| network::create(plan, NewNetwork::default())).await.id;
        let with_project = cell.list_retained("").await.len();
        cell.delete_project("blue-2").await;
        assert_eq!(cell.list_retained("").await.len(), with_project - 1, "a resource outlives its project");

        cell.decide("blue-2", |plan| network::delete(plan, network)).await;
        assert_eq!(cell.list_retained("").await, before);
        let revision = cell.view.revision();
        cell.world.sleep(DAY).await;
        assert_eq!(cell.view.revision(), revision, "an idle cell writes nothing");
    });
}

#[test]
fn secrets_end_with_their_project_or_their_expiry() {
    world_sim::run(async {
        let cell = Cell::start().await;
        let keys = KeyManager::new(&cell.world, &cell.view, secrets::Vault::in_memory(&cell.world));
        let payload = Payload { content_type: ContentType::Text, bytes: b"a".to_vec() };
        let mut secret = NewSecret { payload: Some(payload), ..NewSecret::default() };
        let container = NewContainer { name: None, container_type: ContainerType::Generic, entries: Vec::new() };
        let member_of = |project: &str| auth::Caller::for_test("anna", project, &["member"]);
        cell.create_project("blue").await;
        keys.create_secret(&member_of("blue"), &secret).await.unwrap();
        let before = cell.list_retained("").await;

        cell.create_project("blue-2").await;
        // More than one transaction can delete.
        for _ in 0..40 {
            keys.create_secret(&member_of("blue-2"), &secret).await.unwrap();
            keys.create_container(&member_of("blue-2"), &container).await.unwrap();
        }
        secret.attributes.expires = Some(cell.world.wall() + DAY);
        keys.create_secret(&member_of("blue"), &secret).await.unwrap();
        assert_eq!(cell.list_retained("km/payload/").await.len(), 42);
        cell.world.sleep(DAY).await;
        cell.delete_project("blue-2").await;
        assert_eq!(cell.list_retained("").await, before);
    });
}

#[test]
fn customised_and_referenced_default_groups_are_retained() {
    world_sim::run(async {
        let cell = Cell::start().await;
        let customised = cell.create_project("customised").await;
        let referenced = cell.create_project("referenced").await;
        cell.create_project("unused").await;
        let rule = NewRule {
            group: customised,
            direction: RuleDirection::Ingress,
            ipv6: false,
            protocol: None,
            port_min: None,
            port_max: None,
            remote: Remote::Group(referenced),
            description: String::new(),
        };
        cell.decide("customised", |plan| group::add_rules(plan, std::slice::from_ref(&rule))).await;
        for project in ["customised", "referenced", "unused"] {
            cell.delete_project(project).await;
        }
        assert_eq!(cell.list_retained("sg-default/").await, ["sg-default/customised", "sg-default/referenced"]);
    });
}

#[test]
fn counter_of_a_deleted_server_group_outlives_members() {
    world_sim::run(async {
        let cell = Cell::start().await;
        let used = placement::quota::used_key("with-member", servers::GROUP_MEMBERS);
        cell.create_counter(used.clone(), 1).await;
        cell.create_counter(placement::quota::used_key("empty", servers::GROUP_MEMBERS), 0).await;
        assert_eq!(cell.list_retained(QUOTA_COUNTERS).await, [used.to_string()]);
    });
}

#[test]
fn only_old_image_ids_of_deleted_projects_expire() {
    world_sim::run(async {
        let cell = Cell::start().await;
        cell.create_project("blue").await;
        cell.create(Key::from("image-deleted/public"), "").await;
        for (owner, days) in [("blue", 401), ("deleted", 401), ("deleted", 399), ("other", 401)] {
            let value = format!("{owner}/{:016x}", cell.world.wall().before(DAY * days).as_micros());
            cell.create(Key::from(format!("image-deleted/{owner}-{days}")), value).await;
        }
        let expected = ["image-deleted/blue-401", "image-deleted/deleted-399", "image-deleted/public"];
        assert_eq!(cell.list_retained("image-deleted/").await, expected);
    });
}

#[test]
fn burst_of_deletions_leaves_the_newest_tombstones() {
    world_sim::run(async {
        let cell = Cell::start().await;
        let limit = ChangeRequest::Set(Slot { key: "limits.deleted_servers".into(), scope: Scope::Cell }, "2".into());
        config::change(&cell.world, &cell.view, "test", &limit).await.unwrap();
        cell.create_tombstone("expired", DAY * 63).await;
        let mut expected = vec![cell.create_tombstone("quiet", DAY * 61).await];
        for minutes in 1..=250 {
            let key = cell.create_tombstone("busy", Duration::from_secs(60 * minutes)).await;
            expected.extend((minutes <= 2).then_some(key));
        }
        expected.sort();
        assert_eq!(cell.list_retained(DeletedServer::TABLE).await, expected);

        expected.clear();
        for number in 0..10 {
            expected.push(cell.create_tombstone(&format!("project-{number}"), Duration::ZERO).await);
        }
        expected.sort();
        assert_eq!(cell.list_retained(DeletedServer::TABLE).await, expected, "the cell retains five times the limit");
    });
}

#[test]
fn bin_retention_is_deleted_with_its_project() {
    world_sim::run(async {
        let cell = Cell::start().await;
        for project in ["deleted", "live"] {
            cell.create_project(project).await;
            let own = ProjectRetention { project: project.parse().unwrap(), retention: DAY };
            cell.create(own.key(), own.encode()).await;
        }
        cell.delete_project("deleted").await;
        assert_eq!(cell.list_retained(ProjectRetention::TABLE).await, ["bin/retention/live"]);
    });
}
