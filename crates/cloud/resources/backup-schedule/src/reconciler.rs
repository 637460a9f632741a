//! The task with which every coordinator advances schedules.
//!
//! It reads only its own view, when a relevant table has changed or a due time has come. The coordinator that is ranked first
//! for a subject acts at once, and each further one a second later. Without policies, the task has no timer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coordinator::{Operation, OperationId, rendezvous};
use dispatch::Owners;
use images::Image;
use servers::{AcceptError, Server, ServerRecords};
use store::{CompleteView, Reader, Record};
use store_format::Mark;
use telemetry::{Cx, Ring};
use volumes::{VolumeRecord, Volumes};
use world::origin::{Actor, ActorType, Origin};
use world::{CLOCK_CHECK_INTERVAL, Mono, TimeBounds, Wall, World};

use crate::automatic::{self, Survey};
use crate::backups::{self, BackupState, Source};
use crate::index;
use crate::miss::Miss;
use crate::protection::Protection;
use crate::record::{Schedule, ScheduleId};
use crate::step::{StepContext, effective_policy, period_if_ahead, rewind};

/// The tables whose changes can make a step possible.
const TABLES: &[&str] = &[
    Server::TABLE,
    VolumeRecord::TABLE,
    Schedule::TABLE,
    Operation::TABLE,
    Image::TABLE,
    Mark::TABLE,
    Protection::TABLE,
];
/// The pause after a change, so that a busy cell is scanned once in this time.
const SCAN_PAUSE: Duration = Duration::from_secs(1);
/// The additional delay per coordinator rank.
const STAGGER: Duration = Duration::from_secs(1);
/// The pause before a step that has failed is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// The timeout of one commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest time for which a due backup waits for a busy server or volume.
pub(crate) const PATIENCE_MAX: Duration = Duration::from_secs(3600);
/// Backups that were due before this process started are spread over this time, and wait as long again at most for nodes to
/// connect.
const CATCH_UP_SPREAD: Duration = Duration::from_secs(150);

/// Runs backup policies for the lifetime of the process, which is the coordinator `own` among `owners`. `view` is complete.
pub fn start(ring: &Arc<Ring>, view: &CompleteView, own: &str, owners: &Owners) {
    let world = ring.world().clone();
    let reconciler = Reconciler {
        started: world.now(),
        volumes: Volumes::new(&world, view, owners, Arc::new(ServerRecords)),
        world,
        ring: Arc::clone(ring),
        view: view.clone(),
        own: own.to_owned(),
        owners: owners.clone(),
    };
    ring.world().spawn("backup schedules", async move { reconciler.run().await });
}

struct Reconciler {
    world: World,
    ring: Arc<Ring>,
    view: CompleteView,
    volumes: Volumes,
    own: String,
    owners: Owners,
    started: Mono,
}

/// A subject whose schedule needs a step.
#[derive(Clone, Copy)]
struct Pending {
    first_attempt: Mono,
    next_attempt: Mono,
}

/// The subjects that need a step, and the next due time of the others.
fn scan(reader: &Reader<'_>, time: TimeBounds) -> (BTreeSet<ScheduleId>, Option<Wall>) {
    let mut ids = index::changed(reader);
    ids.extend(index::in_state(reader, index::ACTIVE).into_iter().filter(|it| !is_waiting(reader, *it)));
    for (due, id) in index::by_due(reader) {
        if !time.has_probably_passed(due) {
            return (ids, Some(due));
        }
        ids.insert(id);
    }
    (ids, None)
}

/// Whether a schedule only waits for its running backup.
fn is_waiting(reader: &Reader<'_>, id: ScheduleId) -> bool {
    let schedule = reader.get::<Schedule>(&id).ok().flatten().filter(|(it, _)| !it.needs_pruning);
    let running = schedule.and_then(|(schedule, _)| schedule.running);
    running.is_some_and(|backup| matches!(backups::state(reader, id.subject, backup.id), Ok(BackupState::Running)))
}

impl Reconciler {
    async fn run(&self) {
        let mut pending: BTreeMap<ScheduleId, Pending> = BTreeMap::new();
        let mut rewound = BTreeMap::new();
        let mut survey = Survey::default();
        loop {
            self.rewind(&mut rewound).await;
            let time = self.world.time();
            let (seen, (mut ids, next_due)) = self.view.peek(|reader| (reader.revision(), scan(reader, time)));
            let next_survey = self.view.peek(|reader| survey.refresh(reader, self.world.now()));
            ids.extend(&survey.outdated);
            pending.retain(|id, _| ids.contains(id));
            // A step that has changed nothing causes no further change either.
            let rescan = (!ids.is_empty()).then_some(RETRY_PAUSE);
            for id in ids {
                if self.view.peek(|reader| automatic::must_wait(reader, id)) && !survey.outdated.contains(&id) {
                    pending.remove(&id);
                    continue;
                }
                let entry = *pending.entry(id).or_insert_with(|| {
                    let first_attempt = self.world.now() + self.delay(id);
                    Pending { first_attempt, next_attempt: first_attempt }
                });
                if entry.next_attempt > self.world.now() {
                    continue;
                }
                match self.advance(id, entry.first_attempt).await {
                    Ok(()) => {
                        pending.remove(&id);
                        survey.outdated.remove(&id);
                    }
                    Err(error) => {
                        tracing::debug!(subject = %id, %error, "cannot advance a backup schedule; retrying");
                        pending.insert(id, Pending { next_attempt: self.world.now() + RETRY_PAUSE, ..entry });
                    }
                }
            }
            let now = self.world.now();
            let until_due = next_due.map(|due| due.apparent_since(self.world.time().estimate()));
            let timer = pending
                .values()
                .map(|it| it.next_attempt.since(now))
                .chain(until_due)
                .chain(rescan)
                .chain(next_survey)
                .min();
            let changed = async {
                self.view.changed(TABLES, seen).await;
                self.world.sleep(SCAN_PAUSE).await;
            };
            match timer {
                Some(timer) => drop(self.world.timeout(timer.min(CLOCK_CHECK_INTERVAL), changed).await),
                None => changed.await,
            }
        }
    }

    /// Replaces the due times that a wrong clock has computed. `rewound` has the end of each subject's pause: a coordinator that is
    /// still ahead takes a backup after each replacement, and a stream of those would displace the older ones.
    async fn rewind(&self, rewound: &mut BTreeMap<ScheduleId, Mono>) {
        rewound.retain(|_, until| *until > self.world.now());
        let time = self.world.time();
        for id in self.view.peek(|reader| index::beyond_period(reader, time.estimate())) {
            let period = self.view.peek(|reader| period_if_ahead(reader, &reader.get::<Schedule>(&id).ok()??.0, time));
            let Some(period) = period.filter(|_| !rewound.contains_key(&id)) else { continue };
            let committed = self.view.decide(|reader, txn| rewind(reader, id, time, txn)).await;
            if committed.is_ok() {
                rewound.insert(id, self.world.now() + period);
            }
        }
    }

    /// The due time of `id` and the interval of its policy, if a backup is due.
    fn due(&self, id: ScheduleId) -> Option<(Wall, Duration)> {
        self.view.peek(|reader| {
            let (schedule, _) = reader.get::<Schedule>(&id).ok()??;
            let due = schedule.due.filter(|due| self.world.time().has_probably_passed(*due))?;
            Some((due, effective_policy(reader, &schedule.policy).ok()?.timetable.period()))
        })
    }

    /// How long this coordinator waits before it acts on `id`.
    fn delay(&self, id: ScheduleId) -> Duration {
        let owners = self.owners.live();
        let rank =
            rendezvous::rank(OperationId::from_uuid(id.subject.uuid()), &self.own, owners.iter().map(String::as_str));
        let uptime = self.world.now().since(self.started);
        let missed = self.due(id).filter(|(due, _)| self.world.time().has_probably_passed(*due + uptime));
        let catch_up = missed.map_or(0, |(_, period)| {
            let spread = (period / 8).min(CATCH_UP_SPREAD).as_secs().max(1);
            spread + id.subject.seed() % spread
        });
        STAGGER * rank + Duration::from_secs(catch_up)
    }

    /// Commits steps until none is possible. A due backup that is refused for good, or for too long, is recorded as missed.
    async fn advance(&self, id: ScheduleId, first_attempt: Mono) -> Result<(), AcceptError> {
        let mut abandoned = None;
        loop {
            let due = self.due(id);
            let error = match self.commit(id, abandoned.as_ref()).await {
                Ok(true) => continue,
                Ok(false) => return Ok(()),
                Err(error) => error,
            };
            let Some((due, period)) = due.filter(|_| abandoned.is_none()) else { return Err(error) };
            let miss = Miss::of(&error);
            if miss.is_transient() && self.world.now().since(first_attempt) < (period / 2).min(PATIENCE_MAX) {
                return Err(error);
            }
            tracing::warn!(subject = %id, %error, "a scheduled backup is skipped");
            abandoned = Some((due, miss));
        }
    }

    /// Commits the next step as a request of its own. Returns whether there was one.
    async fn commit(&self, id: ScheduleId, abandoned: Option<&(Wall, Miss)>) -> Result<bool, AcceptError> {
        let origin = self.origin(id);
        let deadline = self.world.now() + COMMIT_TIMEOUT;
        let cx = Cx::root(&self.ring, Some(origin.request_id.as_str().into()), deadline).about(&id.subject.uuid());
        let step = StepContext { cx: &cx, owners: &self.owners, volumes: &self.volumes, abandoned };
        let decided = self.view.decide_until(deadline, |reader, txn| step.decide(reader, id, txn));
        let Some(revision) = world::origin::scope(origin, decided).await?.revision else { return Ok(false) };
        self.view.reach(revision).await?;
        Ok(true)
    }

    /// The coordinator acts for the subject's project, whose fair share its operations therefore use. Naming the subject asks
    /// for an audit log entry also for commits without an operation, such as deletions.
    fn origin(&self, id: ScheduleId) -> Arc<Origin> {
        let source = self.view.peek(|reader| Source::read(reader, id.subject).ok().flatten());
        let project_id = source.map(|source| source.project().to_string()).unwrap_or_default();
        Arc::new(Origin {
            request_id: format!("req-{}", world::ids::random_uuid(&self.world)),
            action: "scheduled backup".to_owned(),
            reason: format!("the backup policy of {id}"),
            actor: OnceLock::from(Actor { actor_type: ActorType::Process, project_id, ..Actor::default() }),
            subject: OnceLock::from(id.subject.uuid().to_string()),
            ..Origin::default()
        })
    }
}
