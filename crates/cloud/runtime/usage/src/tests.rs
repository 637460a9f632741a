//! Reports over a memory store on simulated time. The store's entries are the whole log.

use std::sync::Arc;
use std::time::Duration;

use audit_log::{Entry, StoredEntry};
use bytes::Bytes;
use identity::record::Project;
use images::Image;
use networks::FloatingIp;
use proto::compute::state::v1::{self as compute, VmState};
use proto::usage::v1::{ProjectUsage, ReportUsageResponse, Total};
use proto::volume::state::v1::Volume;
use servers::Server;
use store::{Generation, Key, Record, Txn, View};
use store_format::Mark;
use volumes::VolumeRecord;
use world::ids::uuid::Uuid;
use world::{Wall, World};
use world_sim::disk::SimDisk;
use world_sim::exec::{Exec, Limits};

use crate::inventory::{self, Progress};
use crate::report::{Log, Losses, report};
use crate::size::{GIB, ResourceType};
use crate::{Month, changes};

const HOUR: Duration = Duration::from_secs(3600);

/// Runs `test` for up to a simulated year.
fn run<F: Future<Output = ()> + Send + 'static>(test: impl FnOnce(World) -> F) {
    let exec = Exec::new(1, false);
    let (process, world) = exec.process("test", &SimDisk::new(1, "test"));
    let outcome = exec.block_on(process, Limits { steps: 5_000_000, nanos: 365 * 86_400 * 1_000_000_000 }, test(world));
    exec.end();
    outcome.unwrap_or_else(|stuck| panic!("{stuck}"));
}

struct Cell {
    world: World,
    view: Arc<View>,
    losses: Losses,
}

#[tonic::async_trait]
impl Log for Cell {
    async fn scan(
        &self,
        since: Wall,
        until: Wall,
        visit: &mut (dyn for<'e> FnMut(&'e Entry) + Send),
    ) -> Result<Losses, rpc::Error> {
        let range = since.later(self.losses.expired_before.unwrap_or_default()).as_micros()..until.as_micros();
        let entries = self.entries().await;
        // Backwards, and each twice.
        entries.iter().rev().chain(&entries).filter(|entry| range.contains(&entry.at_us)).for_each(visit);
        Ok(self.losses.clone())
    }
}

impl Cell {
    /// A cell of the previous format, at the start of a month.
    async fn without_log(world: World) -> Cell {
        let view = View::open(&world, Arc::new(store::memory::open(&world)), Vec::new()).await.unwrap();
        let cell = Cell { world, view, losses: Losses::default() };
        cell.end_month().await;
        cell
    }

    async fn begin_log(&self) {
        self.commit(Mark::KEY, Some(Mark::of_new_cell(Generation::FIRST, self.world.wall()).encode()), 0).await;
    }

    /// An empty cell whose log begins with the month.
    async fn new(world: World) -> Cell {
        let cell = Cell::without_log(world).await;
        cell.begin_log().await;
        cell.add_batch().await;
        cell
    }

    /// Waits for the end of the current month, and returns that month.
    async fn end_month(&self) -> Month {
        let (now, month) = (self.world.wall(), Month::containing(self.world.wall()));
        self.world.sleep(Duration::from_micros(month.end().as_micros() - now.as_micros())).await;
        month
    }

    /// Writes or removes a record from a process whose clock is `skew_secs` ahead. Returns whether a size changed.
    async fn commit(&self, key: Key, value: Option<Bytes>, skew_secs: i64) -> bool {
        let committed = self.view.decide(|reader, txn| {
            match (reader.entry(&key), value.clone()) {
                (Some(entry), Some(value)) => txn.replace(key.clone(), entry.modified, value),
                (None, Some(value)) => txn.create(key.clone(), value),
                (entry, None) => txn.remove(key.clone(), entry.unwrap().modified),
            };
            let usage = changes(reader, txn);
            let has_changed = !usage.is_empty();
            if has_changed && reader.entry(&Mark::KEY).is_some() {
                let at_us = self.world.wall().as_micros().saturating_add_signed(skew_secs * 1_000_000);
                let id = self.world.random::<16>().to_vec().into();
                let entry = StoredEntry(Entry { id, at_us, usage, ..Entry::default() });
                txn.put(entry.key(), entry.encode());
            }
            Ok::<_, String>(has_changed)
        });
        committed.await.unwrap().value
    }

    async fn put<R: Record>(&self, record: &R) -> bool {
        self.commit(record.key(), Some(record.encode()), 0).await
    }

    async fn remove<R: Record>(&self, record: &R) -> bool {
        self.commit(record.key(), None, 0).await
    }

    /// Writes an inventory batch. Returns whether one was due.
    async fn add_batch(&self) -> bool {
        let decided = self.view.decide(|reader, txn| inventory::add_batch(&self.world, "c1", reader, txn));
        decided.await.unwrap().revision.is_some()
    }

    async fn entries(&self) -> Vec<Entry> {
        self.view.read(|reader| reader.all::<StoredEntry>().map(|found| found.unwrap().0.0).collect()).await.unwrap()
    }

    async fn report(&self, month: Month, project: &str) -> Result<ReportUsageResponse, String> {
        report(&self.world, &self.view, self, month, project).await.map_err(|error| error.reason)
    }

    async fn usage(&self, month: Month, project: &str) -> ProjectUsage {
        self.report(month, project).await.unwrap().projects.pop().unwrap()
    }
}

fn id(number: u128) -> Bytes {
    Bytes::copy_from_slice(Uuid::from_u128(number).as_bytes())
}

/// A server of `blue` with 2 GiB of memory and 10 + 5 + 1 GiB of disks.
fn server(number: u128, state: VmState, vcpus: u32) -> Server {
    let flavor = compute::Flavor {
        name: "small".into(),
        vcpus,
        ram_mib: 2048,
        disk_gib: 10,
        ephemeral_gib: 5,
        swap_mib: 1024,
        ..<_>::default()
    };
    let stored = compute::Server {
        id: id(number),
        project: "blue".into(),
        user: "anna".into(),
        state: state.into(),
        flavor: Some(flavor),
        content: Some(compute::Content { sha256: "1".repeat(64), ..<_>::default() }),
        launched_us: u64::from(state != VmState::Building),
        ..<_>::default()
    };
    Server::from_stored(stored).unwrap()
}

fn volume(number: u128, project: &str, gib: u64) -> Volume {
    Volume { id: id(number), project: project.into(), user: "anna".into(), gib, ..Volume::default() }
}

fn record(volume: Volume) -> VolumeRecord {
    VolumeRecord::from_stored(volume).unwrap()
}

fn hours_in(month: Month) -> f64 {
    (month.end().as_secs() - month.start().as_secs()) as f64 / 3600.0
}

/// The count, and the hours, vCPU hours, memory hours and storage hours to two decimals.
fn rounded(total: Option<Total>) -> (u64, [f64; 4]) {
    let it = total.unwrap_or_default();
    (
        it.count,
        [it.hours, it.vcpu_hours, it.memory_gib_hours, it.storage_gib_hours].map(|it| (it * 100.0).round() / 100.0),
    )
}

#[test]
fn servers_are_billed_while_they_have_capacity() {
    run(|world| async move {
        let cell = Cell::new(world).await;
        let failed = Server { launched: None, ..server(2, VmState::Error, 1) };
        // Each state lasts an hour.
        for (server, is_change) in [
            (server(1, VmState::Building, 1), true),
            (server(1, VmState::Active, 1), false),
            (Server { name: "renamed".into(), ..server(1, VmState::Stopped, 1) }, false),
            (server(1, VmState::Resized, 4), true),
            (server(1, VmState::Error, 4), false),
            (server(1, VmState::Shelved, 4), true),
            (server(2, VmState::Building, 1), true),
            (failed.clone(), true),
            (server(1, VmState::Active, 4), true),
        ] {
            assert_eq!(cell.put(&server).await, is_change, "{:?}", server.state);
            cell.world.sleep(HOUR).await;
        }
        assert!(cell.remove(&server(1, VmState::Active, 4)).await);
        assert!(!cell.remove(&failed).await);
        let month = cell.end_month().await;
        assert_eq!(rounded(cell.usage(month, "blue").await.servers), (2, [7.0, 16.0, 14.0, 7.0 * 16.0]));

        let mut on_volume = server(3, VmState::Active, 1);
        on_volume.content.sha256 = node_spec::NO_HASH.to_owned();
        assert!(on_volume.boots_from_volume() && cell.put(&on_volume).await);
        let logged = cell.entries().await.pop().unwrap().usage.remove(0);
        assert_eq!((logged.bytes, logged.class.as_str()), (6 * GIB, "small"));
    });
}

#[test]
fn storage_and_addresses_are_billed_to_their_owners() {
    run(|world| async move {
        let cell = Cell::new(world).await;
        let project = proto::identity::state::v1::Project {
            id: "red".into(),
            domain_id: "default".into(),
            name: "Red Team".into(),
            ..<_>::default()
        };
        let project = Project::from_stored(project).unwrap();
        cell.put(&project).await;
        let snapshot = record(Volume { snapshot_of: id(1), ..volume(2, "blue", 3) });
        let backup = record(Volume { backup_of: id(1), ..volume(3, "blue", 5) });
        let floating = proto::network::state::v1::FloatingIp {
            id: id(1),
            standard: Some(proto::network::state::v1::Standard { project: "blue".into(), ..<_>::default() }),
            network: id(8),
            port: id(9),
            address: "203.0.113.9".into(),
            ..<_>::default()
        };
        let floating = FloatingIp::from_stored(floating).unwrap();
        // Its id is that of the volume and of the floating IP.
        let mut image = proto::image::state::v1::Image {
            id: Uuid::from_u128(1).to_string(),
            owner: "blue".into(),
            ..<_>::default()
        };
        image.set_status(proto::image::state::v1::Status::Queued);
        image.set_visibility(proto::image::state::v1::Visibility::Private);
        assert!(!cell.put(&Image::from_stored(image.clone()).unwrap()).await, "it has no data yet");
        image.set_status(proto::image::state::v1::Status::Active);
        let [sha256, sha512, md5] = [32, 64, 16].map(|length| Bytes::from(vec![1; length]));
        image.content =
            Some(proto::image::state::v1::Content { size_bytes: GIB / 2, sha256, sha512, md5, ..<_>::default() });
        let image = Image::from_stored(image).unwrap();
        assert!(cell.put(&image).await && cell.put(&floating).await);
        assert!(cell.put(&snapshot).await && cell.put(&backup).await);
        for (project, gib) in [("blue", 10), ("blue", 20), ("red", 20)] {
            assert!(cell.put(&record(volume(1, project, gib))).await);
            cell.world.sleep(HOUR).await;
        }
        assert!(cell.put(&images::needed::disowned(image, cell.world.wall())).await);
        assert!(cell.put(&VolumeRecord { is_failed_copy: true, ..backup }).await);
        assert!(cell.remove(&snapshot).await && cell.remove(&floating).await);
        assert!(cell.remove(&record(volume(1, "red", 20))).await);
        let month = cell.end_month().await;
        assert!(!cell.usage(month, "red").await.is_deleted);
        cell.remove(&project).await;

        let blue = cell.usage(month, "blue").await;
        let storage = |total| (rounded(total).0, rounded(total).1[3]);
        let totals = [blue.volumes, blue.snapshots, blue.backups, blue.images];
        assert_eq!(totals.map(storage), [(1, 30.0), (1, 9.0), (1, 15.0), (1, 1.5)]);
        assert_eq!(rounded(blue.floating_ips), (1, [3.0, 0.0, 0.0, 0.0]));
        let red = cell.usage(month, "red team").await;
        assert_eq!((red.name.as_str(), red.is_deleted, storage(red.volumes)), ("Red Team", true, (1, 20.0)));
        assert_eq!(cell.report(month, "").await.unwrap().projects.len(), 2);
        assert!(cell.report(month, "green").await.unwrap_err().contains("omit --project"));
    });
}

#[test]
fn changes_during_an_inventory_are_counted_once() {
    run(|world| async move {
        let mut cell = Cell::new(world).await;
        for number in 1..=1200 {
            cell.put(&record(volume(number, "blue", 1))).await;
        }
        cell.end_month().await;
        // An hour passes before each round. The first comes before the inventory; the second is behind and ahead of it.
        for [deleted, extended, created] in [[[1, 1200], [2, 1199], [2000, 2001]], [[3, 1198], [4, 1197], [0, 2002]]] {
            cell.world.sleep(HOUR).await;
            for at in 0..2 {
                cell.remove(&record(volume(deleted[at], "blue", 1))).await;
                cell.put(&record(volume(extended[at], "blue", 2))).await;
                cell.put(&record(volume(created[at], "blue", 5))).await;
            }
            assert!(cell.add_batch().await);
        }
        while cell.add_batch().await {}
        let month = cell.end_month().await;
        // Neither the earlier log nor the current state is needed.
        cell.losses.expired_before = Some(month.start());
        let key = record(volume(600, "blue", 1)).key();
        let mut unlogged = Txn::new();
        unlogged.exists(key.clone()).delete(key);
        cell.view.store().commit(unlogged).await.unwrap();

        let hours = hours_in(month);
        let expected = 1200.0 * hours + (-2.0 + 2.0 + 10.0) * ((hours - 1.0) + (hours - 2.0));
        let (count, [.., storage]) = rounded(cell.usage(month, "blue").await.volumes);
        assert!(count == 1204 && (storage - expected).abs() < 1.0, "{count} {storage} {expected}");
        assert_eq!(cell.report(month, "").await.unwrap().gaps, [""; 0]);
    });
}

#[test]
fn month_without_a_complete_inventory_is_still_counted() {
    run(|world| async move {
        let cell = Cell::new(world).await;
        for number in 1..=600 {
            cell.put(&record(volume(number, "blue", 1))).await;
        }
        cell.end_month().await;
        assert!(cell.add_batch().await);
        let month = cell.end_month().await;
        cell.world.sleep(2 * HOUR).await;
        cell.remove(&record(volume(600, "blue", 1))).await;
        cell.put(&record(volume(599, "blue", 7))).await;
        cell.put(&record(volume(601, "blue", 9))).await;
        let expected = (600, [600.0 * hours_in(month), 0.0, 0.0, 600.0 * hours_in(month)]);
        assert_eq!(rounded(cell.usage(month, "blue").await.volumes), expected, "from the current state");
        while cell.add_batch().await {}
        assert_eq!(rounded(cell.usage(month, "blue").await.volumes), expected, "from the next month's log");
    });
}

#[test]
fn clock_skew_cannot_reorder_a_deletion() {
    run(|world| async move {
        let cell = Cell::new(world).await;
        let (brief, late) = (server(1, VmState::Active, 1), server(2, VmState::Active, 1));
        cell.commit(brief.key(), Some(brief.encode()), 60).await;
        cell.remove(&brief).await;
        let month = cell.end_month().await;
        cell.commit(late.key(), Some(late.encode()), 60).await;
        cell.commit(late.key(), None, -60).await;
        let next = cell.end_month().await;
        for month in [month, next] {
            assert_eq!(rounded(cell.usage(month, "blue").await.servers), (1, [0.0; 4]), "{month}");
        }
    });
}

#[test]
fn start_with_a_wrong_clock_flags_both_months() {
    run(|world| async move {
        let cell = Cell::new(world).await;
        cell.world.sleep(HOUR).await;
        let now = cell.world.wall();
        let correction = world::clock_guard::Correction { from: now + HOUR * 24 * 70, to: now, span: HOUR / 2 };
        let added = cell.view.decide(|reader, txn| {
            crate::clock_faults::add(reader, "c1", correction, txn);
            Ok::<_, String>(())
        });
        added.await.unwrap();
        for is_flagged in [true, false, true, false] {
            let month = cell.end_month().await;
            cell.add_batch().await;
            let gaps = cell.report(month, "").await.unwrap().gaps;
            assert_eq!(gaps.concat().contains("the clock of c1 was corrected"), is_flagged, "{month}: {gaps:?}");
        }
    });
}

#[test]
fn lagging_view_does_not_hide_a_deletion() {
    run(|world| async move {
        let cell = Cell::new(world).await;
        let mut txn = Txn::new();
        let ahead = cell.view.read(|reader| reader.revision().next()).await.unwrap();
        txn.remove(server(1, VmState::Active, 1).key(), ahead);
        let changed = cell.view.try_complete().unwrap().peek(|reader| changes(reader, &txn));
        assert_eq!(changed.iter().map(|it| (it.ended, it.revision)).collect::<Vec<_>>(), [(true, ahead.as_u64())]);
    });
}

#[test]
fn partly_covered_month_says_so() {
    run(|world| async move {
        let mut cell = Cell::without_log(world).await;
        cell.put(&server(1, VmState::Active, 1)).await;
        let before = cell.end_month().await;
        assert!(cell.report(before, "").await.unwrap_err().contains("has not begun"));
        cell.world.sleep(24 * HOUR).await;
        cell.begin_log().await;
        inventory::start(&cell.world, &cell.view.complete().await, "c1");
        let first = cell.end_month().await;
        let second = cell.end_month().await;
        cell.world.sleep(5 * HOUR).await;
        let current = Month::containing(cell.world.wall());
        let summary = |report: ReportUsageResponse| {
            (report.projects.first().map(|project| rounded(project.servers).1[0]), report.gaps.join("\n"))
        };
        for (month, hours, gap) in [
            (before, None, "the audit log begins at"),
            (first, Some(hours_in(first) - 24.0), "the audit log begins at"),
            (second, Some(hours_in(second)), ""),
            (current, Some(5.0), "the month is not over"),
        ] {
            let (counted, gaps) = summary(cell.report(month, "").await.unwrap());
            assert!(
                counted == hours && gaps.starts_with(gap) && gaps.is_empty() == gap.is_empty(),
                "{counted:?} {gaps}"
            );
        }
        assert!(cell.report(Month::containing(current.end()), "").await.unwrap_err().contains("has not begun"));

        cell.losses = Losses { expired_before: Some(second.start() + 48 * HOUR), damage: vec!["block 7".into()] };
        let (counted, gaps) = summary(cell.report(second, "").await.unwrap());
        assert_eq!(counted, Some(hours_in(second) - 48.0));
        assert!(gaps.contains("have expired") && gaps.matches("block 7").count() == 1, "{gaps}");
    });
}

#[test]
fn coordinators_write_one_inventory_a_month() {
    run(|world| async move {
        let store = Arc::new(store::memory::open(&world));
        let view = View::open(&world, Arc::clone(&store) as _, Vec::new()).await.unwrap();
        let cell = Cell { world: world.clone(), view, losses: Losses::default() };
        for number in 1..=1200 {
            cell.put(&record(volume(number, "blue", 1))).await;
        }
        cell.begin_log().await;
        // A coordinator dies after the first batch. The others lose the response to every second commit.
        assert!(cell.add_batch().await);
        for name in ["c2", "c3"] {
            let forgetful = store::double::ForgetfulStore::new(Arc::clone(&store) as _);
            let view = View::open(&world, Arc::new(forgetful), Vec::new()).await.unwrap();
            inventory::start(&world, &view.complete().await, name);
        }
        for inventories in 1..=2 {
            world.sleep(Duration::from_secs(60)).await;
            let entries = cell.entries().await;
            assert_eq!(entries.len(), 3 * inventories);
            assert_eq!(entries.iter().map(|entry| entry.usage.len()).sum::<usize>(), 1200 * inventories);
            let (revision, now) = (cell.view.revision(), world.wall());
            world.sleep(Duration::from_secs(Month::containing(now).end().as_secs() - now.as_secs() - 2)).await;
            assert_eq!(cell.view.read(|reader| reader.revision()).await.unwrap(), revision, "nothing else is written");
        }
    });
}

#[test]
fn empty_cell_writes_no_inventory_entry() {
    run(|world| async move {
        let cell = Cell::new(world).await;
        assert!(!cell.add_batch().await && cell.entries().await.is_empty());
        assert!(
            cell.view
                .try_complete()
                .unwrap()
                .peek(|reader| reader.get::<Progress>(Progress::ID))
                .unwrap()
                .unwrap()
                .0
                .0
                .is_complete
        );
        assert!(ResourceType::TABLES.map(ResourceType::prefix).is_sorted(), "the cursor needs the key order");
    });
}
