//! Admission, the order of victims and the transitions, over a store in memory.

use std::sync::Arc;
use std::time::Duration;

use config::{ChangeRequest, Scope, Slot};
use store::port::LIMITS;
use store::{CommitError, Key, Reader, Record, Revision, Txn, View};
use world::World;

use super::*;

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(86_400);

struct Cell {
    world: World,
    view: Arc<View>,
}

fn node() -> Location {
    Location::Node("n1".to_owned())
}

impl Cell {
    async fn open_unmarked() -> Cell {
        let world = world_sim::world();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), indexes()).await.unwrap();
        Cell { world, view }
    }

    async fn open() -> Cell {
        let cell = Cell::open_unmarked().await;
        cell.commit(|reader, txn| store_format::mark::raise(reader, txn, cell.world.wall()).unwrap()).await;
        cell
    }

    async fn commit<T>(&self, change: impl Fn(&Reader<'_>, &mut Txn) -> T) -> T {
        self.view.decide(|reader, txn| Ok::<_, String>(change(reader, txn))).await.unwrap().value
    }

    async fn configure(&self, key: &str, value: &str) {
        let request = ChangeRequest::Set(Slot { key: key.into(), scope: Scope::Cell }, value.into());
        config::change(&self.world, &self.view, "test", &request).await.unwrap();
    }

    /// Deletes the volume `name`, whose first letter is its project. Returns whether it is retained.
    async fn delete(&self, name: &str, lifetime: Duration, gib: u64) -> bool {
        let project = &name[..1].parse().unwrap();
        let created = self.world.wall().before(lifetime);
        self.commit(|reader, txn| {
            txn.create(Key::from(format!("deleted/{name}")), "");
            let deletion = Deletion { project, kind: EntryKind::Volume, resource: &name, name, created };
            new_entry(&self.world, reader, deletion).is_some_and(|mut entry| {
                entry.holdings.extend((gib > 0).then(|| Holding::from_gib(node(), gib)));
                retain(reader, txn, &entry)
            })
        })
        .await
    }

    async fn find(&self, name: &str) -> (BinEntry, Revision) {
        self.view.read(|reader| find_latest(reader, EntryKind::Volume, name)).await.unwrap().unwrap().unwrap()
    }

    async fn list_victims(&self, gib: u64) -> Vec<String> {
        let list = self.view.read(|reader| {
            let keys = Ledger::of(reader).victims_for(&Account::Location(node()), gib * GIB);
            keys.map(|key| BinEntry::decode_entry(reader.entry(key).unwrap()).unwrap().0.name).collect()
        });
        list.await.unwrap()
    }
}

#[test]
fn entry_round_trips_with_its_saved_records() {
    world_sim::run(async {
        let cell = Cell::open().await;
        cell.delete("a/1", HOUR, 1).await;
        let (mut entry, _) = cell.find("a/1").await;
        assert!(entry.saved::<ProjectRetention>().is_err());
        let record = ProjectRetention { project: entry.project.clone(), retention: HOUR };
        entry.save(&record).notes.insert("device".into(), "vdb".into());
        let locations = [Location::Pool("p".into()), Location::Network("n".into()), Location::ImageStore];
        entry.holdings.extend(locations.map(|location| Holding { location, amount: 3 }));
        entry.references.push("blob".into());
        entry.owned_keys.push(Key::from("large"));
        entry.state = EntryState::Releasing(ReleaseReason::Purged);
        assert_eq!(BinEntry::decode(&entry.encode()).as_ref(), Ok(&entry));
        assert_eq!(entry.saved(), Ok(record));
        assert_eq!(EntryId::parse(&entry.id.to_string()), Some(entry.id));
    });
}

#[test]
fn cell_without_retention_retains_only_chosen_projects() {
    world_sim::run(async {
        assert_eq!(Cell::open().await.view.read(cell_retention).await.unwrap(), Some(DAY));
        let cell = Cell::open_unmarked().await;
        cell.commit(|reader, txn| {
            config::source::put_cell_value(txn, config::keys::BIN_RETENTION.spec(), "0");
            store_format::mark::raise(reader, txn, cell.world.wall()).unwrap();
            txn.create(Key::from("project/a"), "");
        })
        .await;
        assert!(!cell.delete("a2", HOUR, 1).await);

        let project = "a".parse().unwrap();
        cell.commit(|reader, txn| set_retention(reader, txn, &project, Some(HOUR))).await.unwrap();
        assert!(cell.delete("a3", HOUR, 1).await && !cell.delete("b1", HOUR, 1).await);
        cell.configure("bin.retention_seconds", "60").await;
        cell.commit(|reader, txn| set_retention(reader, txn, &project, Some(Duration::ZERO))).await.unwrap();
        assert!(!cell.delete("a4", HOUR, 1).await && cell.delete("b2", HOUR, 1).await);
        let (earlier, _) = cell.find("a3").await;
        assert_eq!(earlier.expires, earlier.deleted + HOUR);
    });
}

#[test]
fn largest_project_loses_its_short_lived_entries_first() {
    world_sim::run(async {
        let cell = Cell::open().await;
        cell.delete("a-first", HOUR / 60, 2).await;
        cell.delete("a-second", HOUR / 2, 2).await;
        cell.delete("a-hours", HOUR * 2, 2).await;
        cell.delete("a-days", DAY * 2, 2).await;
        cell.delete("b", Duration::ZERO, 5).await;
        assert_eq!(cell.list_victims(99).await, ["a-second", "a-first", "b", "a-hours", "a-days"]);
        assert_eq!(cell.list_victims(3).await, ["a-second", "a-first"]);
        assert!(cell.list_victims(0).await.is_empty());
    });
}

#[test]
fn churn_at_a_limit_is_not_retained() {
    world_sim::run(async {
        let cell = Cell::open().await;
        cell.configure("bin.project_entries", "2").await;
        cell.configure("bin.cell_entries", "2").await;
        cell.configure("bin.project_gib", "10").await;
        assert!(!cell.delete("a-huge", DAY, 11).await);
        assert!(cell.delete("a1", Duration::ZERO, 1).await && cell.delete("a2", Duration::ZERO, 1).await);
        assert!(!cell.delete("a3", HOUR / 2, 1).await);
        assert!(cell.delete("a-no-data", Duration::ZERO, 0).await, "it has a limit of its own");
        assert!(cell.delete("b1", Duration::ZERO, 1).await, "the larger project gives way");
        assert!(!cell.delete("b2", Duration::ZERO, 1).await);
        assert!(cell.delete("a-old", DAY, 1).await, "it displaces the short-lived ones");
    });
}

#[test]
fn restore_and_release_exclude_each_other() {
    world_sim::run(async {
        let cell = Cell::open().await;
        cell.delete("a", HOUR, 1).await;
        let (entry, revision) = cell.find("a").await;
        let mut late = Txn::new();
        begin_release(&mut late, &entry, revision, ReleaseReason::Expired).unwrap();
        cell.commit(|_, txn| begin_restore(txn, &entry, revision)).await.unwrap();
        assert!(matches!(cell.view.store().commit(late).await, Err(CommitError::Conflict { .. })));
        assert!(cell.list_victims(1).await.is_empty());

        let (entry, revision) = cell.find("a").await;
        assert!(begin_release(&mut Txn::new(), &entry, revision, ReleaseReason::Purged).is_err());
        cell.commit(|_, txn| abort_restore(txn, &entry, revision)).await;
        let (entry, revision) = cell.find("a").await;
        cell.commit(|_, txn| begin_release(txn, &entry, revision, ReleaseReason::Purged)).await.unwrap();
        let (entry, revision) = cell.find("a").await;
        assert_eq!(consume(&mut Txn::new(), &entry, revision), Err(StateError::Releasing(entry.id.clone())));
        cell.commit(|_, txn| remove(txn, &entry, revision)).await;
        assert_eq!(cell.view.read(|reader| Ledger::of(reader).locations().count()).await.unwrap(), 0);
    });
}

#[test]
fn entry_never_makes_a_transaction_invalid() {
    world_sim::run(async {
        let cell = Cell::open().await;
        cell.delete("a-disk", HOUR, 1).await;
        cell.delete("a-plain", HOUR, 0).await;
        let (disk, _) = cell.find("a-disk").await;
        let (plain, _) = cell.find("a-plain").await;
        let mut txn = Txn::new();
        assert!(!insert(&mut txn, &BinEntry { name: "x".repeat(LIMITS.value_bytes), ..plain.clone() }));
        assert!(insert(&mut txn, &plain) && insert(&mut txn, &disk) && insert(&mut txn, &disk));
        txn.exists(Key::from("0"));
        for number in 0..LIMITS.operations - 2 {
            txn.delete(Key::from(number.to_string()));
        }
        shed_entries(&mut txn, LIMITS.operations);
        assert!(!insert(&mut txn, &plain));
        assert_eq!((txn.check(), txn.ops[0].key()), (Ok(()), &disk.key()));
    });
}
