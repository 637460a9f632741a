//! Backup policies. Each case has two earlier backups and retains two, so a backup that ran twice would displace both.

use std::time::Duration;

use backup_schedule::protection::{OffsiteCopy, Protection};
use backup_schedule::{Schedule, Subject};
use parking_lot::Mutex;
use servers::AcceptError;
use store::Record;
use volumes::{Change, ResourceKind, VolumeRecord};

use super::create::create;
use super::disks::{self, VolumeAction};
use super::{cx, id_of, outcome_of};
use crate::cell::{Cell, caller};
use crate::churn::Oracle;
use crate::content::{self, records};
use crate::sweep::trial;

/// Its own due times are too rare to occur in a run, so the cases set them.
const POLICY: &str = "every 31 days, keep 2";
/// The time until the backup under test is due. Faults are injected by then.
const LEAD: Duration = Duration::from_secs(40);
const POLL: Duration = Duration::from_secs(1);
/// The polls for one backup: longer than a process is paused, and than a backup waits for a busy server.
const POLLS_MAX: usize = 2 * 3600;

/// The subject of the policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScheduleCase {
    /// An attached volume.
    Volume,
    /// A server with that volume.
    Server,
    /// That server, under the operator's policy for the cell. The destination has its earlier backups.
    Automatic,
}

impl ScheduleCase {
    pub(super) const ALL: [ScheduleCase; 3] = [ScheduleCase::Volume, ScheduleCase::Server, ScheduleCase::Automatic];

    pub(super) const fn name(self) -> &'static str {
        match self {
            ScheduleCase::Volume => "scheduled-volume-backup",
            ScheduleCase::Server => "scheduled-server-backup",
            ScheduleCase::Automatic => "automatic-server-backup",
        }
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        create(cell, oracle, "it").await;
        disks::create(cell).await;
        let _checked_at_the_end = trial::wait_idle(cell).await;
        disks::ask(cell, oracle, VolumeAction::Attach).await;
        let _checked_at_the_end = trial::wait_idle(cell).await;
        self.set_policy(cell, oracle).await;
        cell.outside.sleep(POLL * 5).await;
        for _ in 0..2 {
            set_due(cell, Duration::ZERO).await;
            wait_for_backup(cell, self).await;
        }
        if self == ScheduleCase::Automatic {
            report_offsite_copy(cell).await;
        }
        set_due(cell, LEAD).await;
    }

    /// Once the server is deleted, its volume gets an automatic schedule of its own.
    fn find_schedule(self, cell: &Cell) -> Option<Schedule> {
        let is_of_volume = |schedule: &Schedule| matches!(schedule.subject, Subject::Volume(_));
        records::<Schedule>(cell).into_iter().find(|schedule| is_of_volume(schedule) == (self == ScheduleCase::Volume))
    }

    async fn set_policy(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        let server = id_of(oracle, "it").unwrap_or_default();
        let volume = records::<VolumeRecord>(cell).pop().map(|volume| volume.id.to_string()).unwrap_or_default();
        let answer = cell.ask(move |control| {
            Box::pin(async move {
                let item = || [(volumes::backup_policy::KEY.to_owned(), POLICY.to_owned())];
                let (cx, caller) = (cx(&control, "req-policy"), caller());
                match self {
                    ScheduleCase::Volume => {
                        let change =
                            |_: &VolumeRecord| Ok(Change { metadata: Some(item().into()), ..Change::default() });
                        control.volumes.update(&caller, (ResourceKind::Volumes, &volume), change).await?;
                    }
                    ScheduleCase::Server => {
                        control.servers.update_metadata(&cx, &caller, &server, |all| all.extend(item())).await?;
                    }
                    ScheduleCase::Automatic => {
                        let protection = Protection { policy: POLICY.to_owned(), ..Protection::default() };
                        let decided = control.servers.view().decide(|_, txn| {
                            txn.create(protection.key(), protection.encode());
                            Ok::<_, AcceptError>(())
                        });
                        decided.await?;
                    }
                }
                Ok::<_, AcceptError>(())
            })
        });
        cell.exec.note("client", "backup policy", &format!("{:?}", outcome_of(&answer.await)));
    }

    pub(super) async fn execute(self, cell: &Cell) {
        let earlier = self.find_schedule(cell).map(|schedule| schedule.backups).unwrap_or_default();
        assert_eq!(earlier.len(), 2, "the earlier backups have not succeeded");
        // A fault may delete the server.
        let Some(schedule) = wait_for_backup(cell, self).await else { return };
        let retained = if schedule.failure.is_some() { &earlier[..] } else { &earlier[1..] };
        let is_once = schedule.backups.len() == 2 && schedule.backups.starts_with(retained);
        // A backup that is deleted with its server is neither a success nor a failure.
        assert!(
            is_once || self != ScheduleCase::Volume && schedule.backups == earlier,
            "{earlier:?} became {schedule:?}"
        );
        if self == ScheduleCase::Volume {
            let stored = records::<VolumeRecord>(cell).iter().filter(|it| it.as_backup().is_some()).count();
            assert_eq!(stored, 2 + usize::from(schedule.failed.is_some()), "a backup is not in {schedule:?}");
        }
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let schedule = self.find_schedule(cell);
        let is_done = schedule.as_ref().is_some_and(|it| {
            it.failure.is_none()
                && matches!(it.backups[..], [older, newer] if newer.started.apparent_since(older.started) >= LEAD)
        });
        (!is_done).then(|| format!("{} has not taken its backup: {schedule:?}", self.name()))
    }
}

/// Records that the destination has everything, as a control host's unit does.
async fn report_offsite_copy(cell: &Cell) {
    let answer = cell.ask(|control| {
        Box::pin(async move {
            let taken = control.ring.world().wall();
            let decided = control.servers.view().decide(|reader, txn| {
                let revision = reader.revision().as_u64();
                let copy = OffsiteCopy {
                    revision,
                    taken,
                    backups_revision: revision,
                    lacking: <_>::default(),
                    is_copying: false,
                };
                copy.record(reader, txn).map_err(AcceptError::from)
            });
            decided.await.map(drop)
        })
    });
    cell.exec.note("operator", "report the copy", &format!("{:?}", outcome_of(&answer.await)));
}

/// Makes the next backup due after `lead`.
async fn set_due(cell: &Cell, lead: Duration) {
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            let due = Some(control.ring.world().wall() + lead);
            let decided = control.servers.view().decide(|reader, txn| {
                for found in reader.all::<Schedule>() {
                    let (schedule, revision) = found?;
                    txn.replace(schedule.key(), revision, Schedule { due, ..schedule }.encode());
                }
                Ok::<_, AcceptError>(())
            });
            decided.await.map(drop)
        })
    });
    cell.exec.note("sweep", "due", &format!("{:?}", outcome_of(&answer.await)));
}

/// Waits until the due backup has ended and the retention was applied; `None` if the schedule was removed.
async fn wait_for_backup(cell: &Cell, case: ScheduleCase) -> Option<Schedule> {
    for _ in 0..POLLS_MAX {
        content::write(cell);
        // An automatic schedule outlasts its subject, without a policy.
        let schedule = case.find_schedule(cell).filter(|schedule| !schedule.policy.is_empty())?;
        if schedule.due.is_some_and(|due| due.apparent_since(cell.outside.wall()) > LEAD * 2)
            && schedule.running.is_none()
            && !schedule.needs_pruning
        {
            return Some(schedule);
        }
        cell.outside.sleep(POLL).await;
    }
    panic!("a scheduled backup has not ended: {:?}", records::<Schedule>(cell));
}
