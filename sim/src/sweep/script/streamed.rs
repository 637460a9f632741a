//! Streamed backups and their restores. These cases run in a cell whose upgrade is finished.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use driver_fake::{DriverCall, Fault, Latency};
use images::packs::PackPage;
use node_spec::VolumeLocation;
use parking_lot::Mutex;
use volumes::{ResourceKind, VolumeRecord};

use super::create::create;
use super::disks::{self, VolumeAction};
use super::{cx, delete, outcome_of};
use crate::cell::{Cell, caller};
use crate::churn::Oracle;
use crate::content::records;
use crate::sweep::trial;

/// Longer than a node lets the sender of a backup wait.
const SLOW: Latency = Latency { min: Duration::from_secs(4), spread: Duration::ZERO };

/// A case about a streamed backup of an attached volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StreamedCase {
    /// Its first backup, which takes longer than one command.
    Full,
    /// Its second backup.
    Incremental,
    /// The same in a pool.
    InPool,
    /// The node refuses its second backup.
    Refused,
    /// It is deleted with its server during its backup.
    Deleted,
    /// Its second backup is cancelled.
    Cancelled,
    /// It is restored from an incremental backup, and attached again.
    Restore,
}

impl StreamedCase {
    pub(super) const ALL: [StreamedCase; 7] = [
        StreamedCase::Full,
        StreamedCase::Incremental,
        StreamedCase::InPool,
        StreamedCase::Refused,
        StreamedCase::Deleted,
        StreamedCase::Cancelled,
        StreamedCase::Restore,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            StreamedCase::Full => "stream-full",
            StreamedCase::Incremental => "stream-incremental",
            StreamedCase::InPool => "stream-in-pool",
            StreamedCase::Refused => "stream-refused",
            StreamedCase::Deleted => "stream-deleted",
            StreamedCase::Cancelled => "stream-cancelled",
            StreamedCase::Restore => "stream-restore",
        }
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        create(cell, oracle, "it").await;
        if self == StreamedCase::InPool {
            disks::create_in_pool(cell).await;
        } else {
            disks::create(cell).await;
        }
        let _checked_at_the_end = trial::wait_idle(cell).await;
        let finished = cell.ask(|control| {
            Box::pin(async move {
                upgrade::finish(control.ring.world(), control.servers.view(), &control.directory, &[]).await
            })
        });
        cell.exec.note("operator", "upgrade", &format!("{:?}", finished.await));
        let requests: &[VolumeAction] = match self {
            StreamedCase::Full => &[VolumeAction::Attach],
            StreamedCase::Deleted => &[VolumeAction::AttachDeleteOnTermination],
            StreamedCase::Incremental | StreamedCase::InPool | StreamedCase::Refused | StreamedCase::Cancelled => {
                &[VolumeAction::Attach, VolumeAction::BackUp]
            }
            StreamedCase::Restore => {
                &[VolumeAction::Attach, VolumeAction::BackUp, VolumeAction::BackUp, VolumeAction::Detach]
            }
        };
        for request in requests {
            disks::ask(cell, oracle, *request).await;
            let _checked_at_the_end = trial::wait_idle(cell).await;
        }
        cell.machine.faults(|faults| match self {
            StreamedCase::Full | StreamedCase::Deleted | StreamedCase::Cancelled => {
                faults.latency.extend([(DriverCall::BackUp, SLOW)]);
            }
            StreamedCase::Refused => faults.fail(DriverCall::BackUp, Fault::Refused("simulated".into()), 1),
            StreamedCase::Incremental | StreamedCase::InPool | StreamedCase::Restore => {}
        });
    }

    pub(super) async fn execute(self, cell: &Arc<Cell>, oracle: &Mutex<Oracle>) {
        if self == StreamedCase::Restore {
            disks::ask(cell, oracle, VolumeAction::Restore).await;
            let _checked_at_the_end = trial::wait_idle(cell).await;
            return disks::ask(cell, oracle, VolumeAction::Attach).await;
        }
        disks::ask(cell, oracle, VolumeAction::BackUp).await;
        if self == StreamedCase::Deleted {
            delete(cell, oracle).await;
        } else if self == StreamedCase::Cancelled {
            cancel(cell).await;
        }
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let all = records::<VolumeRecord>(cell);
        let is_streamed = |it: &VolumeRecord| it.image.as_ref().is_some_and(|image| image.is_streamed);
        let mut complete: Vec<_> = all.iter().filter(|it| it.as_backup().is_some() && is_streamed(it)).collect();
        complete.sort_by_key(|backup| backup.created.sort_key());
        let failed = all.iter().filter(|it| it.is_failed_copy).count();
        let volume = all.iter().find(|it| it.as_volume().is_some());
        let captures = volume.and_then(|it| {
            let location = VolumeLocation { volume: it.id, pool: it.pool.clone() };
            Some(cell.machine.captures(it.node.as_deref()?, &location).into_keys().collect::<Vec<_>>())
        });
        let latest = complete.last().and_then(|backup| backup.as_backup()?.capture);
        let retains_latest = captures == latest.map(|capture| vec![capture]);
        let pages = records::<PackPage>(cell);
        let blobs = pages.iter().flat_map(PackPage::blobs).map(|blob| blob.hash.to_string());
        let manifests = complete.iter().filter_map(|backup| Some(backup.image.as_ref()?.sha256.clone()));
        let packs: BTreeSet<String> = blobs.chain(manifests).collect();
        let is_done = match self {
            StreamedCase::Full => complete.len() == 1 && retains_latest,
            // Two full backups have six packs with their manifests.
            StreamedCase::Incremental | StreamedCase::InPool => {
                complete.len() == 2 && retains_latest && packs.len() < 6
            }
            StreamedCase::Refused => (complete.len(), failed) == (1, 1) && retains_latest,
            StreamedCase::Deleted => volume.is_none() && failed == 1,
            StreamedCase::Cancelled => (complete.len(), failed) == (1, 0) && retains_latest,
            StreamedCase::Restore => {
                volume.is_some_and(is_streamed) && disks::has_expected_result(cell, VolumeAction::Attach)
            }
        };
        (!is_done).then(|| format!("the backups are not as expected: {all:?}, with the captures {captures:?}"))
    }
}

/// Force-deletes the latest backup while its node streams it.
async fn cancel(cell: &Cell) {
    cell.outside.sleep(SLOW.min / 2).await;
    let backups = records::<VolumeRecord>(cell).into_iter().filter(|it| it.as_backup().is_some());
    let Some(latest) = backups.max_by_key(|backup| backup.created.sort_key()).map(|backup| backup.id.to_string())
    else {
        return;
    };
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            let (cx, named) = (cx(&control, "req-cancel"), (ResourceKind::Backups, latest.as_str()));
            control.volumes.force_delete(&cx, &caller(), named).await.map_err(servers::AcceptError::from)
        })
    });
    cell.exec.note("client", "volume", &format!("cancel: {:?}", outcome_of(&answer.await)));
}
