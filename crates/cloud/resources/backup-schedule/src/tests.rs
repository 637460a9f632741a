//! Schedules of volumes on simulated time. The sweep has those of servers, with nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dispatch::Owners;
use identity::record::Project;
use placement::quota;
use proto::volume::state::v1 as stored;
use store::{Generation, Record, Store, Txn, View};
use store_format::Mark;
use telemetry::Ring;
use volumes::{UserMessage, VolumeId, VolumeRecord};
use world::ids::uuid::Uuid;
use world::{TimeBounds, Wall, World};

use crate::{Schedule, ScheduledBackup, Subject};

/// A new policy has its schedule within this time.
const ADOPTION: Duration = Duration::from_secs(3);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const NAMES: [&str; 3] = ["one", "two", "three"];

/// A store with the projects `blue` and `red`, and one volume of `blue`.
struct Cell {
    world: World,
    store: Arc<dyn Store>,
    view: Arc<View>,
    volume: VolumeId,
}

async fn open(world: &World, store: &Arc<dyn Store>) -> Arc<View> {
    let indexes = [images::indexes(), placement::indexes(), servers::indexes(), volumes::indexes(), crate::indexes()];
    View::open(world, Arc::clone(store), indexes.concat()).await.unwrap()
}

fn record(id: VolumeId) -> stored::Volume {
    let id = Bytes::copy_from_slice(id.as_uuid().as_bytes());
    stored::Volume { id, project: "blue".into(), user: "anna".into(), name: "data".into(), gib: 1, ..<_>::default() }
}

impl Cell {
    async fn new(policy: &str, backups_max: i64) -> Cell {
        let world = world_sim::world();
        let store: Arc<dyn Store> = Arc::new(store::memory::open(&world));
        let (id, mut txn) = (VolumeId::random(&world), Txn::new());
        txn.create(Mark::KEY, Mark::of_new_cell(Generation::FIRST, world.wall()).encode());
        for name in ["blue", "red"] {
            let project = Project::minimal(name.parse().unwrap(), "default".parse().unwrap(), name.into());
            txn.create(project.key(), project.encode());
        }
        let limits = quota::Limits { project: "blue".into(), limits: [("backups".to_owned(), backups_max)].into() };
        let metadata = BTreeMap::from([(volumes::backup_policy::KEY.to_owned(), policy.to_owned())]);
        let volume = VolumeRecord::from_stored(stored::Volume { metadata, ..record(id) }).unwrap();
        txn.create(limits.key(), limits.encode()).create(volume.key(), volume.encode());
        store.commit(txn).await.unwrap();
        Cell { view: open(&world, &store).await, world, store, volume: id }
    }

    /// Starts a coordinator, and returns the function that kills it.
    async fn start(&self, name: &str) -> impl FnOnce() + use<> {
        let (exec, process, world) = world_sim::process(name);
        let owners = Owners::new(|| NAMES.map(str::to_owned).to_vec());
        crate::start(&Ring::new(&world, "test"), &open(&world, &self.store).await.complete().await, name, &owners);
        move || {
            exec.kill(process);
        }
    }

    fn all<R: Record>(&self) -> Vec<R> {
        self.view.try_complete().unwrap().peek(|reader| reader.all::<R>().map(|found| found.unwrap().0).collect())
    }

    fn schedule(&self) -> Schedule {
        self.all().pop().unwrap()
    }

    /// All backups, the oldest first.
    fn backups(&self) -> Vec<VolumeRecord> {
        let mut backups = self.all::<VolumeRecord>();
        backups.retain(|record| record.as_backup().is_some());
        backups.sort_by_key(|backup| backup.created.sort_key());
        backups
    }

    fn problems(&self) -> Vec<String> {
        let problems = self.view.try_complete().unwrap().peek(|reader| crate::problems(reader, self.world.time()));
        problems.into_iter().map(|problem| problem.message).collect()
    }

    fn has_message(&self, part: &str) -> bool {
        self.all::<UserMessage>().iter().any(|message| message.resource == self.volume && message.text.contains(part))
    }

    /// Waits until a minute after the next due time.
    async fn pass_due(&self) {
        self.world.sleep(ADOPTION).await;
        let left = self.schedule().due.unwrap().as_micros().saturating_sub(self.world.wall().as_micros());
        self.world.sleep(Duration::from_micros(left) + MINUTE).await;
    }

    async fn commit(&self, change: impl Fn(&store::Reader<'_>, &mut Txn)) {
        let decided = self.view.decide(|reader, txn| {
            change(reader, txn);
            Ok::<_, String>(())
        });
        decided.await.unwrap();
        self.world.sleep(Duration::from_secs(10)).await;
    }

    /// Changes a record, and ends its operation.
    async fn change(&self, id: VolumeId, change: impl Fn(&mut VolumeRecord)) {
        self.commit(|reader, txn| {
            let (mut record, revision) = reader.get::<VolumeRecord>(&id).unwrap().unwrap();
            change(&mut record);
            txn.replace(record.key(), revision, record.encode());
            txn.delete(coordinator::record::busy_key(&id.to_string()));
        })
        .await;
    }
}

#[test]
fn each_due_backup_runs_once_while_coordinators_die() {
    for seed in 1..6 {
        world_sim::run_seed(seed, async {
            let cell = Cell::new("hourly, keep 100", -1).await;
            let mut running = Vec::new();
            for name in NAMES {
                running.push((name, cell.start(name).await));
            }
            cell.world.sleep(ADOPTION).await;
            let first = cell.schedule().due.unwrap();
            for round in 0..12 {
                // Two are killed around the moment at which one of them acts.
                let at = first + HOUR * round + Duration::from_secs(cell.world.random_below(3));
                cell.world
                    .sleep(Duration::from_micros(at.as_micros().saturating_sub(cell.world.wall().as_micros())))
                    .await;
                for _ in 0..2 {
                    let (name, kill) = running.remove(0);
                    kill();
                    running.push((name, cell.start(name).await));
                }
            }
            cell.world.sleep(MINUTE * 10).await;
            let hours = cell.backups().into_iter().map(|backup| (backup.created.as_secs() - first.as_secs()) / 3600);
            assert_eq!(hours.collect::<Vec<_>>(), Vec::from_iter(0..12));
            assert_eq!((cell.schedule().backups.len(), cell.problems()), (12, Vec::new()));
        });
    }
}

#[test]
fn nothing_is_written_between_backups_or_to_metadata() {
    world_sim::run(async {
        let cell = Cell::new("daily", -1).await;
        let _running = cell.start("one").await;
        cell.pass_due().await;
        let revision = cell.view.revision();
        cell.world.sleep(HOUR * 23).await;
        assert_eq!(cell.view.revision(), revision);
        let volume = cell.all::<VolumeRecord>().into_iter().find(|it| it.id == cell.volume).unwrap();
        assert_eq!(volume.metadata, BTreeMap::from([(volumes::backup_policy::KEY.to_owned(), "daily".to_owned())]));
        let schedule = cell.schedule();
        assert_eq!(Schedule::decode(&schedule.encode()), Ok(schedule));
    });
}

#[test]
fn outage_is_reported_and_followed_by_one_backup() {
    world_sim::run(async {
        let cell = Cell::new("hourly, keep 100", -1).await;
        let kill = cell.start("one").await;
        cell.pass_due().await;
        kill();
        cell.world.sleep(HOUR * 10).await;
        assert!(cell.problems()[0].contains("has been due since"), "{:?}", cell.problems());
        let _running = cell.start("one").await;
        cell.world.sleep(MINUTE * 10).await;
        assert_eq!((cell.backups().len(), cell.problems()), (2, Vec::new()));
        assert!(cell.has_message("were missed"));
    });
}

#[test]
fn retention_deletes_only_its_own_and_refunds_quota() {
    world_sim::run(async {
        let cell = Cell::new("hourly, keep 2", 3).await;
        let backup_of = Bytes::copy_from_slice(cell.volume.as_uuid().as_bytes());
        let manual = stored::Volume { backup_of, ..record(VolumeId::random(&cell.world)) };
        let manual = VolumeRecord::from_stored(manual).unwrap();
        cell.commit(|_, txn| {
            txn.create(manual.key(), manual.encode());
        })
        .await;
        let _running = cell.start("one").await;
        for _ in 0..6 {
            cell.pass_due().await;
        }
        let own = cell.schedule().backups.into_iter().map(|backup| VolumeId::from_uuid(backup.id));
        let remaining: Vec<VolumeId> = cell.backups().iter().map(|backup| backup.id).collect();
        assert_eq!(remaining, [manual.id].into_iter().chain(own).collect::<Vec<_>>());
        assert_eq!((remaining.len(), cell.problems()), (3, Vec::new()));
    });
}

#[test]
fn daily_and_weekly_retention_fits_the_default_quota() {
    let policy = "daily, keep 7 daily 4 weekly".parse().unwrap();
    let (mut existing, mut peak) = (Vec::new(), 0);
    for day in 0..60_u32 {
        let started = Wall::from_micros(0) + HOUR * 24 * day;
        existing.push((ScheduledBackup { id: Uuid::from_u128(day.into()), complete_at: 0, started }, true));
        peak = peak.max(existing.len());
        let expired = crate::step::expired(&policy, &existing, TimeBounds::exact(started));
        existing.retain(|(backup, _)| !expired.contains(backup));
    }
    let defaults = quota::Defaults::default();
    assert_eq!(peak, 11);
    assert!(defaults.limit("backups") >= 11 * defaults.limit("volumes"));
}

#[test]
fn full_quota_is_reported_and_deletes_nothing() {
    world_sim::run(async {
        let cell = Cell::new("hourly, keep 1", 1).await;
        let _running = cell.start("one").await;
        cell.pass_due().await;
        let first = cell.backups();
        cell.pass_due().await;
        assert_eq!(first.len(), 1);
        assert_eq!(cell.backups(), first);
        assert!(cell.has_message("Quota exceeded for backups") && cell.problems()[0].contains("quota"));
    });
}

#[test]
fn failed_backups_neither_accumulate_nor_displace_good_ones() {
    world_sim::run(async {
        let cell = Cell::new("hourly, keep 1", 2).await;
        let _running = cell.start("one").await;
        cell.pass_due().await;
        let good = cell.backups()[0].id;
        // From here on a backup needs an operation, which no workflow runs.
        cell.change(cell.volume, |volume| volume.node = Some("node-1".into())).await;
        for is_slow in [true, false, false] {
            cell.pass_due().await;
            if is_slow {
                cell.pass_due().await;
                assert!(cell.has_message("still running"));
            }
            let running = cell.backups()[1].id;
            cell.change(running, |it| (it.is_failed_copy, it.fault) = (true, Some("disk error".into()))).await;
            assert_eq!(cell.backups().iter().map(|backup| backup.id).collect::<Vec<_>>(), [good, running]);
            assert!(cell.problems()[0].contains("disk error"), "{:?}", cell.problems());
        }
    });
}

#[test]
fn schedule_follows_transfer_project_deletion_and_removal() {
    world_sim::run(async {
        let cell = Cell::new("hourly, keep 1", -1).await;
        let _running = cell.start("one").await;
        let projects = || cell.backups().iter().map(|backup| backup.project.to_string()).collect::<Vec<_>>();
        cell.pass_due().await;
        cell.change(cell.volume, |volume| volume.project = "red".parse().unwrap()).await;
        cell.pass_due().await;
        cell.pass_due().await;
        assert_eq!(projects(), ["blue", "red"]);

        let before = cell.backups();
        cell.commit(|_, txn| {
            txn.exists(Project::key_of_text(&"red")).delete(Project::key_of_text(&"red"));
        })
        .await;
        cell.world.sleep(HOUR * 5).await;
        assert_eq!((cell.schedule().due, cell.problems()), (None, Vec::new()));
        cell.change(cell.volume, |volume| volume.metadata.clear()).await;
        assert_eq!((cell.all::<Schedule>(), cell.backups()), (Vec::new(), before));
    });
}

#[test]
fn invalid_policy_of_an_earlier_release_is_reported() {
    world_sim::run(async {
        let cell = Cell::new("sometimes", -1).await;
        let _running = cell.start("one").await;
        cell.world.sleep(MINUTE).await;
        assert_eq!(cell.schedule().subject, Subject::Volume(cell.volume));
        assert!(cell.has_message("`sometimes`") && cell.problems()[0].contains("policy is invalid"));
    });
}

#[test]
fn unusable_backup_never_displaces_a_good_one() {
    let policy = "hourly, keep 2".parse().unwrap();
    let expired = |states: &[bool]| {
        let backup = |number: u64| ScheduledBackup {
            id: Uuid::from_u128(number.into()),
            complete_at: 0,
            started: Wall::from_micros(number),
        };
        let existing: Vec<_> = (0..).map(backup).zip(states.iter().copied()).collect();
        crate::step::expired(&policy, &existing, TimeBounds::exact(Wall::default() + HOUR))
            .iter()
            .map(|backup| backup.started.as_micros())
            .collect::<Vec<_>>()
    };
    assert_eq!(expired(&[true, true, true]), [0]);
    assert_eq!(expired(&[true, true, false, false, true]), [0, 2]);
    assert!(expired(&[true, false, false, false]).is_empty() && expired(&[false, false, false]).is_empty());
}

#[test]
fn schedule_resumes_after_a_clock_was_ahead() {
    world_sim::run(async {
        let cell = Cell::new("hourly, keep 100", -1).await;
        let exec = world_sim::process("clock").0;
        let _running = [cell.start("one").await, cell.start("two").await];
        cell.pass_due().await;
        // These processes have no guard, as if the wrong time had been confirmed.
        exec.skew_wall("two", 8 * 3_600_000_000);
        cell.world.sleep(MINUTE * 30).await;
        let during = cell.backups().len();
        assert!(during <= 4, "disagreeing coordinators have taken {during} backups");
        exec.skew_wall("two", 0);
        cell.world.sleep(HOUR * 3).await;
        assert_eq!((cell.backups().len(), cell.problems()), (during + 3, Vec::new()));
    });
}

#[test]
fn backup_with_a_wrong_date_displaces_no_period() {
    let policy = "daily, keep 3 monthly".parse().unwrap();
    let day = |day: u32| Wall::default() + HOUR * 24 * day;
    let existing = [10, 40, 70, 500, 71]
        .map(|it| (ScheduledBackup { id: Uuid::from_u128(it.into()), complete_at: 0, started: day(it) }, true));
    assert_eq!(crate::step::expired(&policy, &existing[..4], TimeBounds::new(day(500), day(70))), []);
    assert_eq!(crate::step::expired(&policy, &existing, TimeBounds::exact(day(71))), []);
}

#[test]
fn automatic_backups_outlast_their_volume_and_then_expire() {
    world_sim::run(async {
        let cell = Cell::new("off", 0).await;
        let _coordinator = cell.start("one").await;
        let id = Subject::Volume(cell.volume).automatic_schedule();
        let backups: Vec<VolumeRecord> = [1, 2]
            .map(|number| {
                let backup_of = Bytes::copy_from_slice(cell.volume.as_uuid().as_bytes());
                let record = record(VolumeId::from_uuid(Uuid::from_u128(number)));
                VolumeRecord::from_stored(stored::Volume { backup_of, is_automatic: true, ..record }).unwrap()
            })
            .into();
        assert_eq!(backups[0].charges(), []);
        cell.commit(|reader, txn| {
            let (volume, revision) = reader.get::<VolumeRecord>(&cell.volume).unwrap().unwrap();
            let listed =
                backups.iter().map(|it| ScheduledBackup { id: *it.id.as_uuid(), started: it.created, complete_at: 1 });
            let schedule = Schedule {
                policy: "daily".into(),
                backups: listed.collect(),
                ..Schedule::new(id, volume.project.clone())
            };
            let protection = crate::protection::Protection::default();
            txn.remove(volume.key(), revision)
                .create(schedule.key(), schedule.encode())
                .create(protection.key(), protection.encode());
            for backup in &backups {
                txn.create(backup.key(), backup.encode());
            }
        })
        .await;
        cell.world.sleep(HOUR).await;
        for remaining in [2, 1, 0] {
            assert_eq!(cell.backups().len(), remaining);
            cell.world.sleep(HOUR * 24).await;
        }
        assert_eq!(cell.all::<Schedule>(), []);
    });
}
