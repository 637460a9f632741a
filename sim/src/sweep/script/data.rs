//! Stored data that is replaced, migrated or damaged. These cases run in a cell whose upgrade is finished.

use std::sync::Arc;

use images::{Image, Replica};
use parking_lot::Mutex;
use volumes::{ResourceKind, VolumeRecord};

use super::create::create;
use super::disks::{self, VolumeAction};
use super::{cx, delete, outcome_of};
use crate::cell::Cell;
use crate::churn::Oracle;
use crate::content::{self, records};
use crate::sweep::trial;

/// A case about data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Data {
    /// A detached volume is overwritten with an image.
    Reimage,
    /// The only replica of that image is corrupt.
    ReimageCorrupt,
    /// A backup is verified and restored.
    RestoreVerified,
    /// The only replica of that backup is corrupt.
    RestoreCorrupt,
    /// It is lost.
    RestoreLost,
    /// A node with a detached volume and its snapshot is drained.
    Drain,
    /// That node loses its disk.
    LostDisk,
    /// A server is deleted whose delete-on-termination volume has a snapshot.
    DeleteWithSnapshot,
    /// That volume is being cloned instead. If the deletion overtakes the copy, the copy is undone.
    DeleteDuringClone,
}

impl Data {
    pub(super) const ALL: [Data; 9] = [
        Data::Reimage,
        Data::ReimageCorrupt,
        Data::RestoreVerified,
        Data::RestoreCorrupt,
        Data::RestoreLost,
        Data::Drain,
        Data::LostDisk,
        Data::DeleteWithSnapshot,
        Data::DeleteDuringClone,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Data::Reimage => "reimage",
            Data::ReimageCorrupt => "reimage-corrupt",
            Data::RestoreVerified => "restore-verified",
            Data::RestoreCorrupt => "restore-corrupt",
            Data::RestoreLost => "restore-lost",
            Data::Drain => "drain-volumes",
            Data::LostDisk => "lost-disk",
            Data::DeleteWithSnapshot => "delete-with-snapshot",
            Data::DeleteDuringClone => "delete-during-clone",
        }
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        create(cell, oracle, "it").await;
        disks::create(cell).await;
        let requests: &[VolumeAction] = match self {
            Data::RestoreVerified | Data::RestoreCorrupt | Data::RestoreLost => {
                &[VolumeAction::Attach, VolumeAction::BackUp, VolumeAction::Detach]
            }
            Data::Drain | Data::LostDisk => &[VolumeAction::Attach, VolumeAction::Snapshot, VolumeAction::Detach],
            Data::DeleteWithSnapshot => &[VolumeAction::AttachDeleteOnTermination, VolumeAction::Snapshot],
            Data::Reimage | Data::ReimageCorrupt => &[VolumeAction::Attach, VolumeAction::Detach],
            Data::DeleteDuringClone => &[VolumeAction::AttachDeleteOnTermination],
        };
        for request in requests {
            let _checked_at_the_end = trial::wait_idle(cell).await;
            disks::ask(cell, oracle, *request).await;
        }
        let _checked_at_the_end = trial::wait_idle(cell).await;
        let finished = cell.ask(|control| {
            Box::pin(async move {
                upgrade::finish(control.ring.world(), control.servers.view(), &control.directory, &[]).await
            })
        });
        cell.exec.note("operator", "upgrade", &format!("{:?}", finished.await));
        match self {
            Data::RestoreCorrupt | Data::RestoreLost => {
                destroy_images(cell, images::needed::is_retained, self == Data::RestoreLost).await;
            }
            Data::ReimageCorrupt => destroy_images(cell, |_| true, false).await,
            Data::Drain => delete(cell, oracle).await,
            Data::Reimage
            | Data::RestoreVerified
            | Data::LostDisk
            | Data::DeleteWithSnapshot
            | Data::DeleteDuringClone => {}
        }
    }

    pub(super) async fn execute(self, cell: &Arc<Cell>, oracle: &Mutex<Oracle>) {
        let host = records::<VolumeRecord>(cell).into_iter().find_map(|volume| volume.node).unwrap_or_default();
        match self {
            Data::RestoreVerified | Data::RestoreCorrupt | Data::RestoreLost => {
                disks::ask(cell, oracle, VolumeAction::Restore).await
            }
            Data::Drain => {
                let drain = cell.ask(|control| {
                    Box::pin(async move { control.migrations.drain(&cx(&control, "req-drain"), &host, 2).await })
                });
                cell.exec.note("operator", "drain", &format!("{:?}", outcome_of(&drain.await)));
            }
            Data::Reimage | Data::ReimageCorrupt => {
                let volume = records::<VolumeRecord>(cell).pop().map(|it| it.id.to_string()).unwrap_or_default();
                let reimage = cell.ask(|control| {
                    Box::pin(async move {
                        let (cx, caller) = (cx(&control, "req-reimage"), crate::cell::caller());
                        let accepted = control.volumes.reimage(&cx, &caller, &volume, crate::cell::IMAGE).await;
                        accepted.map_err(servers::AcceptError::from)
                    })
                });
                cell.exec.note("client", "reimage", &format!("{:?}", outcome_of(&reimage.await)));
            }
            Data::LostDisk => content::lose_disk(cell, &host),
            Data::DeleteWithSnapshot => delete(cell, oracle).await,
            Data::DeleteDuringClone => {
                disks::ask(cell, oracle, VolumeAction::Clone).await;
                delete(cell, oracle).await;
            }
        }
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let all = records::<VolumeRecord>(cell);
        let volume = all.iter().find(|it| it.resource_kind() == ResourceKind::Volumes);
        let is_enabled =
            |host: &str| records::<placement::Node>(cell).iter().any(|it| it.name == host && it.disabled.is_none());
        // The clone and the deletion are separate operations, so either may come first, even without a fault.
        if self == Data::DeleteDuringClone && matches!(&all[..], [copy] if copy.is_failed_copy && copy.node.is_none()) {
            return None;
        }
        let is_done = volume.is_some_and(|volume| match self {
            Data::RestoreVerified => disks::has_expected_result(cell, VolumeAction::Restore),
            Data::RestoreCorrupt | Data::RestoreLost | Data::ReimageCorrupt => {
                volume.node.is_some() && volume.fault.is_some()
            }
            Data::Drain => all.iter().all(|it| it.host().is_some_and(is_enabled)),
            Data::LostDisk => all.iter().all(|it| it.fault.is_some()),
            Data::Reimage => volume.node.is_none() && volume.bootable,
            Data::DeleteWithSnapshot => volume.node.is_some(),
            Data::DeleteDuringClone => all.len() == 1 && disks::has_expected_result(cell, VolumeAction::Clone),
        });
        let has_content = volume.is_some_and(|volume| cell.machine.acknowledged(volume.id) > 0);
        (!is_done || !has_content).then(|| format!("the volumes are not as expected: {all:?}"))
    }
}

async fn destroy_images(cell: &Cell, is_chosen: fn(&Image) -> bool, removes: bool) {
    let chosen = records::<Image>(cell).into_iter().filter(is_chosen);
    let blobs: Vec<_> = chosen.flat_map(|image| image.blobs()).map(|blob| blob.hash).collect();
    cell.damage.lock().destroyed.extend(&blobs);
    for replica in records::<Replica>(cell).iter().filter(|it| blobs.contains(&it.hash)) {
        content::damage_replica(cell, replica, removes).await;
    }
}
