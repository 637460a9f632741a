//! The limits of small tables whose values begin with their owner's id.

use std::time::Duration;

use config::{ChangeRequest, Scope, Slot};
use store::limit::{OwnerLocation, RESERVED_RECORDS};
use store::{DecideError, Index, Key, KeyRange, OwnerField, RecordLimit, Table, WrittenBy};

use super::*;

const KIB: usize = 1024;

const fn owner(kind: OwnerKind) -> OwnerField {
    OwnerField { kind, location: OwnerLocation::Value(|value| str::from_utf8(value).ok()?.split(' ').next()) }
}

const PROJECT: OwnerField = owner(OwnerKind::Project);

const fn table(prefix: &'static str, name: &'static str, limit: RecordLimit) -> Table {
    Table::of_keys(prefix, name, WrittenBy::Both, limit)
}

/// The first actions in the order of their keys.
fn surplus(reader: &Reader<'_>, _new: &Key, _value: &[u8], max: usize) -> Vec<Key> {
    let all: Vec<Key> = reader.range(KeyRange::prefix(b"action/")).map(|(key, _)| key.clone()).collect();
    all[..(all.len() + 1).saturating_sub(max)].to_vec()
}

static TABLES: [Table; 5] = [
    table(
        "project/",
        "project",
        RecordLimit::Owners { setting: "limits.projects", kind: OwnerKind::Project, domain: owner(OwnerKind::Domain) },
    ),
    table(
        "image/",
        "image",
        RecordLimit::Count { setting: "limits.images", owner: PROJECT, has_quota: Some(|_, id| id == "with-quota") },
    ),
    table("server/", "server", RecordLimit::Quota { name: "instances", owner: PROJECT, free_bytes: 4096 }),
    table("ticket/", "ticket", RecordLimit::Expiring { setting: "limits.console_tickets", owner: PROJECT }),
    table("action/", "action", RecordLimit::History { setting: "limits.server_actions", owner: PROJECT, surplus }),
];

/// A request's method and whether an administrator sends it; `None`: the cell's own work.
type Sender = Option<(&'static str, bool)>;

const MEMBER: Sender = Some(("POST", false));
const ADMIN: Sender = Some(("POST", true));
const CELL: Sender = None;

struct Cell {
    world: World,
    view: Arc<View>,
    limits: Arc<RecordLimits>,
}

fn list_indexes() -> Vec<Index> {
    vec![Index::of_unreadable(|key| TABLES.iter().find(|table| key.starts_with(table.prefix.as_bytes())))]
}

async fn cell(settings: &[(&str, u64)]) -> Cell {
    let world = world_sim::world();
    let view = View::open(&world, Arc::new(store::memory::open(&world)), list_indexes()).await.unwrap();
    let cell = Cell { limits: RecordLimits::install(&world, &view, Report::default()), world, view };
    for (key, value) in settings {
        cell.set(key, *value).await;
    }
    cell
}

impl Cell {
    async fn set(&self, key: &str, value: u64) {
        let request = ChangeRequest::Set(Slot { key: key.into(), scope: Scope::Cell }, value.to_string());
        config::change(&self.world, &self.view, "test", &request).await.unwrap();
    }

    async fn commit(&self, sender: Sender, changes: &[(&str, Option<String>)]) -> Result<(), String> {
        let origin = sender.map_or_else(Origin::default, |(method, is_admin)| Origin {
            action: format!("{method} /things"),
            api_caller: ApiCaller { is_admin }.into(),
            ..Origin::default()
        });
        let decided = self.view.decide(|reader, txn| {
            for (key, value) in changes {
                let key = Key::from(*key);
                match reader.entry(&key) {
                    Some(entry) => txn.unchanged(key.clone(), entry.modified),
                    None => txn.absent(key.clone()),
                };
                match value {
                    Some(value) => txn.put(key, value.clone()),
                    None => txn.delete(key),
                };
            }
            Ok::<_, DecideError>(())
        });
        world::origin::scope(Arc::new(origin), decided).await.map(drop).map_err(|error| {
            assert!(matches!(error, DecideError::RecordLimit(_)), "{error}");
            error.to_string()
        })
    }

    /// Writes a record that has `bytes` bytes with its key.
    async fn put(&self, sender: Sender, key: &str, owner: &str, bytes: usize) -> Result<(), String> {
        let padding = " ".repeat(bytes - key.len() - owner.len());
        self.commit(sender, &[(key, Some(format!("{owner}{padding}")))]).await
    }

    /// Writes `count` records as the cell.
    async fn fill(&self, prefix: &str, owner: &str, count: u64, bytes: usize) {
        for number in 0..count {
            self.put(CELL, &format!("{prefix}{owner}-{number:03}"), owner, bytes).await.unwrap();
        }
    }

    async fn keys(&self, prefix: &str) -> Vec<String> {
        let range = KeyRange::prefix(prefix.as_bytes());
        self.view.read(|reader| reader.range(range.clone()).map(|(key, _)| key.to_string()).collect()).await.unwrap()
    }
}

#[track_caller]
fn assert_names(result: Result<(), String>, setting: &str) {
    let text = result.unwrap_err();
    assert!(text.ends_with(&format!("`mainstay config set {setting} NUMBER`.")), "{text}");
}

#[test]
fn count_is_limited_per_owner_and_adjustable() {
    world_sim::run(async {
        let cell = cell(&[("limits.images", 2)]).await;
        cell.fill("image/", "blue", 2, 100).await;
        let refused = cell.put(MEMBER, "image/new", "blue", 100).await.unwrap_err();
        assert!(refused.starts_with("Quota exceeded for images: project blue may have at most 2."), "{refused}");
        assert_names(cell.put(ADMIN, "image/new", "blue", 100).await, "limits.images");
        let recent = cell.limits.report.recent(cell.world.now() + Duration::from_secs(1), 5);
        let reported: Vec<_> = recent.iter().map(|it| (it.limit, it.who.name(), it.refused)).collect();
        assert_eq!(reported, [("limits.images", "blue", 2)]);

        cell.put(MEMBER, "image/red", "red", 100).await.unwrap();
        assert_names(cell.put(MEMBER, "image/red", "blue", 100).await, "limits.images");
        let bulk = [("image/a", Some("red".into())), ("image/b", Some("red".into()))];
        assert_names(cell.commit(MEMBER, &bulk).await, "limits.images");
        cell.fill("image/", "with-quota", 2, 100).await;
        cell.put(MEMBER, "image/quota", "with-quota", 100).await.unwrap();
        cell.set("limits.images", 3).await;
        cell.put(MEMBER, "image/new", "blue", 100).await.unwrap();
    });
}

#[test]
fn owner_above_its_size_limit_can_only_shrink() {
    world_sim::run(async {
        let cell = cell(&[("limits.project_mib", 1)]).await;
        cell.fill("image/", "blue", 9, 128 * KIB).await;
        assert_names(cell.put(MEMBER, "image/new", "blue", 100).await, "limits.project_mib");
        assert_names(cell.put(MEMBER, "image/blue-000", "blue", 129 * KIB).await, "limits.project_mib");
        assert_names(cell.put(MEMBER, "server/large", "blue", 5 * KIB).await, "limits.project_mib");

        cell.put(MEMBER, "server/ordinary", "blue", 4 * KIB).await.unwrap();
        cell.put(MEMBER, "image/blue-000", "blue", 128 * KIB + 10).await.unwrap();
        cell.put(MEMBER, "image/blue-001", "blue", 127 * KIB).await.unwrap();
        cell.put(Some(("DELETE", false)), "image/blue-002", "blue", 130 * KIB).await.unwrap();
        cell.put(ADMIN, "image/admin", "blue", 100).await.unwrap();
        cell.commit(MEMBER, &[("image/blue-003", None), ("image/blue-004", None)]).await.unwrap();
        cell.put(MEMBER, "image/new", "blue", 100).await.unwrap();
    });
}

#[test]
fn small_updates_cannot_grow_records_for_ever() {
    world_sim::run(async {
        let cell = cell(&[("limits.project_mib", 1)]).await;
        cell.fill("image/", "blue", 10, 128 * KIB).await;
        assert_names(cell.put(MEMBER, "image/blue-000", "blue", 128 * KIB + 10).await, "limits.project_mib");
    });
}

#[test]
fn manager_gains_no_space_with_more_projects() {
    world_sim::run(async {
        let cell = cell(&[("limits.domain_mib", 1), ("limits.projects", 2)]).await;
        for project in ["blue", "red"] {
            cell.put(MEMBER, &format!("project/{project}"), "acme", 100).await.unwrap();
        }
        assert_names(cell.put(MEMBER, "project/green", "acme", 100).await, "limits.projects");
        cell.put(ADMIN, "project/green", "acme", 100).await.unwrap();
        cell.put(MEMBER, "project/other", "elsewhere", 100).await.unwrap();

        cell.fill("image/", "blue", 4, 128 * KIB).await;
        cell.fill("image/", "red", 4, 128 * KIB).await;
        assert_names(cell.put(MEMBER, "image/new", "green", 100).await, "limits.domain_mib");
        cell.put(MEMBER, "server/new", "green", 100).await.unwrap();
        cell.put(MEMBER, "image/new", "other", 100).await.unwrap();

        cell.set("limits.domain_mib", 4).await;
        cell.put(MEMBER, "image/more", "red", 100).await.unwrap();
        cell.commit(MEMBER, &[("project/blue", None), ("project/red", None)]).await.unwrap();
        let refused = cell.put(MEMBER, "project/next", "acme", 100).await.unwrap_err();
        assert!(refused.contains("deleted projects and users take more than 1 MiB"), "{refused}");
    });
}

#[test]
fn expiring_record_passes_if_it_replaces_another() {
    world_sim::run(async {
        let cell = cell(&[("limits.console_tickets", 20)]).await;
        cell.fill("ticket/", "blue", 20, 50).await;
        assert_names(cell.put(CELL, "ticket/new", "blue", 50).await, "limits.console_tickets");
        cell.commit(MEMBER, &[("ticket/new", Some("blue".into())), ("ticket/blue-000", None)]).await.unwrap();

        // The domain is full, and a quiet project still has its reserve.
        for number in 1..10 {
            cell.fill("ticket/", &format!("busy{number}"), 20, 50).await;
        }
        cell.fill("ticket/", "quiet", RESERVED_RECORDS, 50).await;
        assert_names(cell.put(MEMBER, "ticket/more", "quiet", 50).await, "limits.console_tickets");
    });
}

#[test]
fn history_is_trimmed_and_never_refused() {
    world_sim::run(async {
        let cell = cell(&[("limits.server_actions", 20), ("limits.history_mib", 1)]).await;
        cell.fill("action/", "blue", 30, 50).await;
        let retained = cell.keys("action/").await;
        assert_eq!((retained.len(), retained[0].as_str()), (20, "action/blue-010"));

        cell.fill("action/", "large", 12, 128 * KIB).await;
        assert_eq!(cell.keys("action/").await.len() as u64, RESERVED_RECORDS);
    });
}

#[test]
fn concurrent_commits_do_not_lengthen_a_history() {
    const CONCURRENT: usize = 20;
    world_sim::run(async {
        let cell = cell(&[("limits.server_actions", 20)]).await;
        for round in 0..30 {
            let decided = cell.view.read(|reader| {
                let decide = |number| {
                    let mut txn = Txn::new();
                    txn.create(Key::from(format!("action/{round:02}-{number:02}")), "blue");
                    cell.limits.enforce(reader, &mut txn).unwrap();
                    txn
                };
                (0..CONCURRENT).map(decide).collect::<Vec<_>>()
            });
            for txn in decided.await.unwrap() {
                cell.view.store().commit(txn).await.unwrap();
            }
        }
        let retained = cell.keys("action/").await.len();
        assert!((20..=20 + 2 * CONCURRENT).contains(&retained), "{retained} records");
    });
}

#[test]
fn large_history_does_not_shorten_those_of_others() {
    world_sim::run(async {
        let cell = cell(&[("limits.history_mib", 1)]).await;
        cell.fill("action/", "large", 12, 128 * KIB).await;
        cell.fill("action/", "small", 30, 50).await;
        assert_eq!(cell.keys("action/").await.len(), 42);
    });
}

#[test]
fn full_store_refuses_only_new_and_larger_resources() {
    struct FullStore;

    impl SpaceCheck for FullStore {
        fn refusal(&self, stored: Usage) -> Option<String> {
            (stored.records > 0).then(|| "full".to_owned())
        }
    }

    world_sim::run(async {
        let cell = cell(&[]).await;
        cell.limits.set_space_check(Arc::new(FullStore));
        cell.put(MEMBER, "server/old", "blue", 100).await.unwrap();
        assert_eq!(cell.put(MEMBER, "server/new", "blue", 100).await, Err("full".to_owned()));
        assert_eq!(cell.put(ADMIN, "server/old", "blue", 1000).await, Err("full".to_owned()));
        for key in ["server/old", "action/stop", "ticket/vnc"] {
            cell.put(MEMBER, key, "blue", 120).await.unwrap();
        }
        cell.put(CELL, "server/new", "blue", 100).await.unwrap();
        cell.commit(MEMBER, &[("server/old", None)]).await.unwrap();
    });
}

#[test]
fn limit_applies_while_the_view_loads() {
    world_sim::run(async {
        let loaded = cell(&[("limits.images", 10)]).await;
        for number in 0..10 {
            loaded.put(MEMBER, &format!("image/{number}"), "blue", 100).await.unwrap();
        }
        let world = loaded.world.clone();
        let view = View::opening(&world, Arc::clone(loaded.view.store()), list_indexes());
        let loading = Cell { limits: RecordLimits::install(&world, &view, Report::default()), world, view };
        loading.commit(Some(("DELETE", false)), &[("image/0", None)]).await.unwrap();
        assert!(!loading.view.is_complete(), "a deletion does not wait for the load");
        loaded.put(MEMBER, "image/0", "blue", 100).await.unwrap();
        assert!(loading.put(MEMBER, "image/10", "blue", 100).await.unwrap_err().contains("limits.images"));
    });
}
