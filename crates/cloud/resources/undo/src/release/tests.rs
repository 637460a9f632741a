//! Two reconcilers over a store in memory. The tests play the part of the erase operations.

use std::time::Duration;

use config::{ChangeRequest, Scope, Slot};
use coordinator::Operation;
use node_spec::pool::{DiskShortfall, PoolReport, PoolSpace};
use placement::provider::{DISK_GB, used_key};
use placement::{Claim, Inventory, Node, Provider, ProviderId};
use recycle_bin::{Deletion, GIB, Holding, Location};
use store::{Key, View};
use world::clock_guard::ClockGuard;
use world::ids::uuid::Uuid;
use world::{CLOCK_CHECK_INTERVAL, World};

use super::*;

const HOUR: Duration = Duration::from_secs(3600);
const PROVIDER: ProviderId = ProviderId::from_uuid(Uuid::from_u128(1));

struct Cell {
    world: World,
    view: Arc<View>,
    releaser: Releaser,
}

fn node() -> Location {
    Location::Node("n1".to_owned())
}

impl Cell {
    /// A cell with one node of 100 GiB.
    async fn start(world: World) -> Cell {
        let indexes = [recycle_bin::indexes(), volumes::indexes()].concat();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), indexes).await.unwrap();
        let owners = Owners::new(|| vec!["c1".to_owned(), "c2".to_owned()]);
        let build =
            || Releaser::new(&Ring::new(&world, "test"), &view.try_complete().unwrap(), &owners, &Metrics::default());
        build().start("c1", None);
        build().start("c2", None);
        let cell = Cell { releaser: build(), world, view };
        let mut provider = Provider::new(PROVIDER, "n1");
        provider.inventories.insert(DISK_GB.to_owned(), Inventory::plain(100, 1000));
        cell.put(&provider).await;
        cell.report(None).await;
        cell
    }

    async fn commit(&self, change: impl Fn(&Reader<'_>, &mut Txn)) {
        let decided = self.view.decide(|reader, txn| {
            change(reader, txn.create(Key::from(format!("commit/{}", reader.revision())), ""));
            Ok::<_, String>(())
        });
        self.view.reach(decided.await.unwrap().revision.unwrap()).await.unwrap();
    }

    async fn put(&self, record: &(impl Record + Sync)) {
        self.commit(|_, txn| _ = txn.put(record.key(), record.encode())).await;
    }

    async fn configure(&self, key: &str, value: &str) {
        let request = ChangeRequest::Set(Slot { key: key.into(), scope: Scope::Cell }, value.into());
        config::change(&self.world, &self.view, "test", &request).await.unwrap();
    }

    async fn report(&self, fact: Option<(String, String)>) {
        let facts = fact.into_iter().collect();
        self.put(&Node { endpoint: "127.0.0.1:1".to_owned(), facts, ..Node::new("n1", PROVIDER) }).await;
    }

    /// Deletes a volume of 10 GiB for each letter of `names`. Returns the last entry.
    async fn delete(&self, names: &str, location: Location) -> BinEntry {
        let project = &"p".parse().unwrap();
        let mut last = None;
        for name in names.matches(char::is_alphabetic) {
            let created = self.world.wall();
            let deletion = Deletion { project, kind: EntryKind::Volume, resource: &name, name, created };
            let mut entry =
                self.view.try_complete().unwrap().peek(|reader| BinEntry::new(&self.world, reader, deletion, HOUR));
            entry.holdings.push(Holding::from_gib(location.clone(), 10));
            self.put(&entry).await;
            last = Some(entry);
        }
        last.unwrap()
    }

    async fn finish_erases(&self) {
        self.commit(|reader, txn| {
            for (entry, revision) in reader.all::<BinEntry>().flatten().filter(|(entry, _)| !entry.is_retained()) {
                recycle_bin::remove(txn, &entry, revision);
            }
        })
        .await;
    }

    /// The names of the retained entries, after the reconcilers have reacted.
    async fn list_retained(&self) -> String {
        self.world.sleep(Duration::from_secs(3)).await;
        self.view.try_complete().unwrap().peek(|reader| {
            reader.all::<BinEntry>().flatten().filter(|(it, _)| it.is_retained()).map(|(it, _)| it.name).collect()
        })
    }
}

#[test]
fn expiry_begins_one_erase_and_writes_nothing_before() {
    world_sim::run(async {
        let cell = Cell::start(world_sim::world()).await;
        cell.delete("a", node()).await;
        cell.delete("b", Location::ImageStore).await;
        let idle = cell.view.revision();
        cell.world.sleep(HOUR - Duration::from_secs(1)).await;
        assert_eq!(cell.view.revision(), idle);
        assert_eq!(cell.list_retained().await, "");
        let counts = cell
            .view
            .try_complete()
            .unwrap()
            .peek(|reader| [BinEntry::all(), Operation::all()].map(|table| reader.count(table)));
        assert_eq!(counts, [1, 1], "only the disk waits for its node");
    });
}

#[test]
fn clock_jump_neither_shortens_nor_extends_retention() {
    world_sim::run(async {
        let (exec, _, world) = world_sim::process("control");
        let cell = Cell::start(ClockGuard::new(&world).world()).await;
        cell.delete("a", node()).await;
        exec.skew_wall("control", 400 * 86_400_000_000);
        let ahead = cell.delete("b", node()).await;
        cell.world.sleep(HOUR / 2).await;
        assert_eq!(cell.list_retained().await, "ab");
        exec.skew_wall("control", 0);
        assert!(cell.world.time().wait_for(ahead.expires) > HOUR * 1000);
        cell.world.sleep(HOUR / 2).await;
        assert_eq!(cell.list_retained().await, "b");
        cell.world.sleep(HOUR / 2 + CLOCK_CHECK_INTERVAL * 3).await;
        assert_eq!(cell.list_retained().await, "");
    });
}

#[test]
fn claims_and_limits_release_only_the_excess() {
    world_sim::run(async {
        let cell = Cell::start(world_sim::world()).await;
        cell.delete("abcde", node()).await;
        cell.commit(|_, txn| _ = txn.add(used_key(PROVIDER, DISK_GB), 60, None).put(Claim::key_of_text("e"), "")).await;
        assert_eq!(cell.list_retained().await, "abcde", "the claim of an unfinished deletion counts once");
        cell.commit(|_, txn| _ = txn.add(used_key(PROVIDER, DISK_GB), 1, None).delete(Claim::key_of_text("e"))).await;
        assert_eq!(cell.list_retained().await, "abc");
        cell.configure("bin.project_gib", "25").await;
        assert_eq!(cell.list_retained().await, "ab");
        cell.put(&Node::new("n1", PROVIDER)).await;
        assert_eq!(cell.list_retained().await, "", "the node was removed");
    });
}

#[test]
fn release_of_an_unfinished_deletion_does_not_spread() {
    world_sim::run(async {
        let cell = Cell::start(world_sim::world()).await;
        cell.delete("abcde", node()).await;
        // Only "a" has released its claim, and the node lacks 5 GiB for it.
        cell.commit(|_, txn| {
            txn.add(used_key(PROVIDER, DISK_GB), 95, None);
            for name in ["b", "c", "d", "e"] {
                txn.put(Claim::key_of_text(name), "");
            }
        })
        .await;
        assert_eq!(cell.list_retained().await, "abcd");
    });
}

#[test]
fn large_excess_is_released_without_pauses() {
    world_sim::run(async {
        let cell = Cell::start(world_sim::world()).await;
        cell.delete("a", Location::ImageStore).await;
        cell.delete(&"b".repeat(40 * BATCH_MAX), Location::ImageStore).await;
        cell.configure("bin.project_entries", "1").await;
        assert_eq!(cell.list_retained().await, "a");
    });
}

#[test]
fn each_report_of_a_node_releases_once() {
    world_sim::run(async {
        let cell = Cell::start(world_sim::world()).await;
        cell.delete("abcd", node()).await;
        cell.report(Some(DiskShortfall { measured_us: 1, bytes: 11 * GIB }.to_fact())).await;
        assert_eq!(cell.list_retained().await, "ab");
        cell.finish_erases().await;
        assert_eq!(cell.list_retained().await, "ab");
        cell.report(Some(DiskShortfall { measured_us: 2, bytes: GIB }.to_fact())).await;
        assert_eq!(cell.list_retained().await, "a");
    });
}

#[test]
fn lagging_pool_report_does_not_empty_the_bin() {
    world_sim::run(async {
        let cell = Cell::start(world_sim::world()).await;
        cell.configure("volume.pools", "ceph").await;
        cell.delete("abcd", Location::Pool("ceph".to_owned())).await;
        let space = Some(PoolSpace { total_bytes: 100 * GIB, free_bytes: 5 * GIB });
        for measured_us in 1..4 {
            cell.report(Some(PoolReport { measured_us, space, ..PoolReport::default() }.to_fact("ceph"))).await;
            assert_eq!(cell.list_retained().await, "abc");
            cell.finish_erases().await;
        }
        cell.world.sleep(HOUR / 6).await;
        assert_eq!(cell.list_retained().await, "ab", "the next round waits for its erase");
    });
}

#[test]
fn full_pool_accepts_creates_while_its_releases_double() {
    world_sim::run(async {
        let cell = Cell::start(world_sim::world()).await;
        let accepts = || {
            cell.view.try_complete().unwrap().peek(|reader| volumes::pool::require_space(reader, Some("ceph")).is_ok())
        };
        cell.configure("volume.pools", "ceph").await;
        cell.delete("abcdefgh", Location::Pool("ceph".to_owned())).await;
        let space = Some(PoolSpace { total_bytes: 100 * GIB, free_bytes: 0 });
        cell.report(Some(PoolReport { space, ..PoolReport::default() }.to_fact("ceph"))).await;
        for retained in ["abcdefg", "abcde", "a", ""] {
            cell.world.sleep(HOUR / 60).await;
            assert_eq!(cell.list_retained().await, retained);
            assert!(accepts());
            cell.finish_erases().await;
        }
        assert!(!accepts());
    });
}

#[test]
fn waiting_call_releases_the_space_that_it_lacks() {
    world_sim::run(async {
        let cell = Cell::start(world_sim::world()).await;
        cell.configure("volume.pools", "ceph").await;
        cell.delete("abcd", Location::Pool("ceph".to_owned())).await;
        let space = Some(PoolSpace { total_bytes: 100 * GIB, free_bytes: 30 * GIB });
        cell.report(Some(PoolReport { space, demand_bytes: 45 * GIB, ..PoolReport::default() }.to_fact("ceph"))).await;
        assert_eq!(cell.list_retained().await, "ab");
    });
}

#[test]
fn only_a_purge_releases_disks_from_a_cell_backup() {
    world_sim::run(async {
        let cell = Cell::start(world_sim::world()).await;
        let pinned = cell.delete("a", node()).await;
        let key = pinned.key();
        cell.commit(|reader, txn| {
            txn.put(key.clone(), recycle_bin::pin_after_restore(&key, reader.entry(&key).unwrap()).unwrap());
            txn.add(used_key(PROVIDER, DISK_GB), 100, None);
        })
        .await;
        let restoring = cell.delete("b", Location::ImageStore).await;
        cell.put(&BinEntry { state: EntryState::Restoring, ..restoring.clone() }).await;
        cell.world.sleep(HOUR * 2).await;
        assert_eq!(cell.list_retained().await, "a");
        let ids = [pinned.id, restoring.id];
        assert_eq!(cell.releaser.purge(&ids).await.unwrap(), 1);
        assert_eq!(cell.releaser.purge(&ids).await.unwrap(), 0);
        assert_eq!(cell.list_retained().await, "");
        assert_eq!(cell.view.try_complete().unwrap().peek(|reader| reader.count(BinEntry::all())), 2);
    });
}
