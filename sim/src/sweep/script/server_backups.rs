//! Backups and images of whole servers, whose guests write to all volumes whenever they are not quiesced.

use images::{DiskFormat, Image, ImageId, needed};
use parking_lot::Mutex;
use servers::backup::{NewBackup, NewImage};
use servers::{AcceptError, Action, NewAttachment, NewServer, Rebuild, Server, ServerAction, ServerChange, VmState};
use store::Record;
use volumes::{Attachment, Phase, VolumeRecord};

use super::create::{ServerVariant, create_anti_affine, create_with};
use super::disks::{self, VolumeAction};
use super::{cx, id_of, outcome_of};
use crate::cell::{Answer, Cell, PROJECT, caller, tenant};
use crate::churn::Oracle;
use crate::churn::requests::plain_server;
use crate::sweep::trial;

pub(super) const EARLIER: &str = "00000000-0000-4000-8000-0000000000b1";
const IMAGE: &str = "00000000-0000-4000-8000-0000000000b2";
const POOL_VOLUME: &str = "00000000-0000-4000-8000-0000000000b3";
const WIDE_VOLUMES: usize = 10;

/// A case with all disks of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServerBackupCase {
    /// A backup of a local root disk, a volume on another node and one in a pool replaces an earlier one.
    BackUp,
    /// The server is deleted during that backup.
    DeleteServer,
    /// The image is deleted during that backup.
    DeleteImage,
    /// A server that boots from a volume is restored from its backup.
    Restore,
    /// An image is created of such a server.
    Snapshot,
    /// The server is deleted meanwhile.
    DeleteDuringSnapshot,
    /// The server of [`Self::BackUp`] is rolled back to its backup.
    RollBack,
    /// The server is deleted meanwhile.
    DeleteDuringRollBack,
    /// A server with more volumes than one commit creates is restored from its backup.
    RestoreWide,
    /// A server snapshot makes the local root disk of the server of [`Self::BackUp`] a volume.
    TakeSnapshot,
    /// The server is deleted meanwhile.
    DeleteDuringServerSnapshot,
    /// That server is reverted to its snapshot.
    Revert,
    /// The server is deleted meanwhile.
    DeleteDuringRevert,
    /// An operator moves the local root disk of a server into a pool.
    MoveDisks,
    /// The server is deleted while that disk becomes a volume.
    DeleteDuringAdoption,
    /// A server ejects the ISO image from which it was created.
    EjectImage,
    /// A server attaches a copy of its backup's root disk.
    AttachBackup,
}

impl ServerBackupCase {
    pub(super) const ALL: [ServerBackupCase; 17] = [
        Self::BackUp,
        Self::DeleteServer,
        Self::DeleteImage,
        Self::Restore,
        Self::Snapshot,
        Self::DeleteDuringSnapshot,
        Self::RollBack,
        Self::DeleteDuringRollBack,
        Self::RestoreWide,
        Self::TakeSnapshot,
        Self::DeleteDuringServerSnapshot,
        Self::Revert,
        Self::DeleteDuringRevert,
        Self::MoveDisks,
        Self::DeleteDuringAdoption,
        Self::EjectImage,
        Self::AttachBackup,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::BackUp => "back-up-server",
            Self::DeleteServer => "delete-during-server-backup",
            Self::DeleteImage => "delete-image-during-server-backup",
            Self::Restore => "restore-server",
            Self::Snapshot => "snapshot-server-volumes",
            Self::DeleteDuringSnapshot => "delete-during-volume-snapshots",
            Self::RollBack => "roll-back-server",
            Self::DeleteDuringRollBack => "delete-during-roll-back",
            Self::RestoreWide => "restore-wide-server",
            Self::TakeSnapshot => "take-server-snapshot",
            Self::DeleteDuringServerSnapshot => "delete-during-server-snapshot",
            Self::Revert => "revert-server",
            Self::DeleteDuringRevert => "delete-during-server-revert",
            Self::MoveDisks => "move-disks",
            Self::DeleteDuringAdoption => "delete-during-disk-adoption",
            Self::EjectImage => "eject-image",
            Self::AttachBackup => "attach-backup",
        }
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        match self {
            Self::BackUp
            | Self::DeleteServer
            | Self::DeleteImage
            | Self::RollBack
            | Self::DeleteDuringRollBack
            | Self::TakeSnapshot
            | Self::DeleteDuringServerSnapshot
            | Self::Revert
            | Self::DeleteDuringRevert => create_with_remote_volumes(cell, oracle).await,
            Self::RestoreWide => create_with_many_volumes(cell, oracle).await,
            Self::MoveDisks | Self::DeleteDuringAdoption => {
                disks::configure_pool(cell).await;
                create_with(cell, oracle, "it", ServerVariant::Plain).await;
            }
            Self::EjectImage => {
                mark_image_as_iso(cell).await;
                create_with(cell, oracle, "it", ServerVariant::Plain).await;
            }
            Self::AttachBackup => create_with(cell, oracle, "it", ServerVariant::Plain).await,
            Self::Restore | Self::Snapshot | Self::DeleteDuringSnapshot => {
                create_with(cell, oracle, "it", ServerVariant::OnVolumes).await;
            }
        }
        idle(cell).await;
        // In the order of the simulator's other writes.
        cell.machine.set_busy_volumes(disks::all::<Attachment>(cell).iter().map(|it| (it.server, it.volume)).collect());
        if matches!(
            self,
            Self::BackUp
                | Self::Restore
                | Self::RestoreWide
                | Self::RollBack
                | Self::DeleteDuringRollBack
                | Self::AttachBackup
        ) {
            back_up(cell, oracle, EARLIER).await;
            idle(cell).await;
        }
        if matches!(self, Self::Revert | Self::DeleteDuringRevert) {
            take_snapshot(cell, oracle, EARLIER).await;
            idle(cell).await;
        }
    }

    pub(super) async fn execute(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        match self {
            Self::BackUp | Self::DeleteServer | Self::DeleteImage => back_up(cell, oracle, IMAGE).await,
            Self::Snapshot | Self::DeleteDuringSnapshot => snapshot(cell, oracle).await,
            Self::Restore | Self::RestoreWide => restore(cell, oracle).await,
            Self::RollBack | Self::DeleteDuringRollBack | Self::Revert | Self::DeleteDuringRevert => {
                roll_back(cell, oracle).await
            }
            Self::TakeSnapshot | Self::DeleteDuringServerSnapshot => take_snapshot(cell, oracle, IMAGE).await,
            Self::MoveDisks => {
                move_next_disk(cell, oracle).await;
                idle(cell).await;
                move_next_disk(cell, oracle).await;
            }
            Self::DeleteDuringAdoption => move_next_disk(cell, oracle).await,
            Self::EjectImage => super::ask(cell, oracle, ServerAction::EjectImage).await,
            Self::AttachBackup => attach_to(cell, oracle, "it", EARLIER.to_owned()).await,
        }
        match self {
            Self::DeleteServer
            | Self::DeleteDuringSnapshot
            | Self::DeleteDuringRollBack
            | Self::DeleteDuringServerSnapshot
            | Self::DeleteDuringAdoption
            | Self::DeleteDuringRevert => super::delete(cell, oracle).await,
            Self::DeleteImage => delete_image(cell, IMAGE).await,
            Self::BackUp
            | Self::Restore
            | Self::Snapshot
            | Self::RollBack
            | Self::RestoreWide
            | Self::TakeSnapshot
            | Self::MoveDisks
            | Self::EjectImage
            | Self::AttachBackup
            | Self::Revert => {}
        }
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let is_active = |id: &str| {
            let mut images = disks::all::<Image>(cell).into_iter();
            images.any(|it| it.id.to_string() == id && it.content().is_some() && !needed::is_retained(&it))
        };
        let copies = disks::all::<VolumeRecord>(cell).iter().filter(|it| it.as_volume().is_none()).count();
        let attached = disks::all::<Attachment>(cell).iter().filter(|it| it.phase == Phase::Attached).count();
        let is_reached = match self {
            // A backup makes a local root disk an attachment, and copies it like the two volumes.
            Self::BackUp => is_active(IMAGE) && !is_active(EARLIER) && copies == 3,
            Self::Snapshot => is_active(IMAGE) && !is_active(EARLIER) && copies == 2,
            Self::DeleteImage => !is_active(IMAGE) && copies == 0,
            Self::DeleteServer => copies == if is_active(IMAGE) { 3 } else { 0 },
            Self::DeleteDuringSnapshot => copies == if is_active(IMAGE) { 2 } else { 0 },
            Self::RollBack => {
                attached == 2
                    && disks::count_deleted(cell) == 3
                    && disks::all::<Server>(cell)
                        .iter()
                        .any(|it| it.content.image == EARLIER && it.state.kind() == VmState::Active)
            }
            Self::DeleteDuringRollBack | Self::DeleteDuringRevert => attached == 0 && is_active(EARLIER),
            Self::TakeSnapshot => is_active(IMAGE) && copies == 3 && attached == 3,
            Self::DeleteDuringServerSnapshot => attached == 0 && copies == if is_active(IMAGE) { 3 } else { 0 },
            Self::Revert => {
                let is_running = |it: &Server| it.name == "it" && it.state.kind() == VmState::Active;
                attached == 3 && disks::count_deleted(cell) == 3 && disks::all::<Server>(cell).iter().any(is_running)
            }
            Self::AttachBackup => attached == 2,
            Self::RestoreWide => attached == 2 * WIDE_VOLUMES,
            Self::MoveDisks => attached == 1 && disks::all::<Server>(cell).iter().all(|it| it.content.is_in_pool),
            Self::DeleteDuringAdoption => attached == 0 && disks::all::<Server>(cell).is_empty(),
            Self::EjectImage => {
                disks::all::<Action>(cell).iter().any(|it| it.action == "ejectImage" && it.message.is_none())
            }
            Self::Restore => {
                let servers = disks::all::<Server>(cell);
                attached == 4 && servers.iter().any(|it| it.name == "restored" && it.boots_from_volume())
            }
        };
        (!is_reached).then(|| format!("active image: {}; {copies} copies; {attached} attachments", is_active(IMAGE)))
    }
}

pub(super) async fn idle(cell: &Cell) {
    let _checked_at_the_end = trial::wait_idle(cell).await;
}

fn image_id(id: &str) -> ImageId {
    id.parse().expect("a script's ids are UUIDs")
}

/// Creates the server with a volume on another node, and one in a pool.
async fn create_with_remote_volumes(cell: &Cell, oracle: &Mutex<Oracle>) {
    create_anti_affine(cell, oracle).await;
    disks::configure_pool(cell).await;
    disks::create(cell).await;
    disks::record(cell, (POOL_VOLUME, 1), Some(disks::POOL)).await;
    for (server, action) in
        [("first", VolumeAction::Attach), ("first", VolumeAction::Detach), ("it", VolumeAction::Attach)]
    {
        idle(cell).await;
        disks::ask_of(cell, oracle, server, action).await;
    }
    attach_to(cell, oracle, "it", POOL_VOLUME.to_owned()).await;
}

async fn create_with_many_volumes(cell: &Cell, oracle: &Mutex<Oracle>) {
    let answer = cell.ask(|control| {
        Box::pin(async move {
            let unlimited = [("volumes".to_owned(), -1)].into();
            control.servers.set_limits(&cx(&control, "req-quota"), PROJECT, &unlimited, false).await
        })
    });
    let answer = answer.await;
    cell.exec.note("operator", "lift the volume quota", &format!("{answer:?}"));
    create_with(cell, oracle, "it", ServerVariant::OnVolumes).await;
    for number in 2..WIDE_VOLUMES {
        let volume = format!("00000000-0000-4000-8000-000000000c{number:02}");
        idle(cell).await;
        disks::record(cell, (&volume, 1), None).await;
        attach_to(cell, oracle, "it", volume).await;
    }
}

pub(super) async fn roll_back(cell: &Cell, oracle: &Mutex<Oracle>) {
    let Some(server) = id_of(oracle, "it") else { return };
    let metadata = Some([("mainstay:restore".to_owned(), "all-disks".to_owned())].into());
    let change = ServerChange::Rebuild(Box::new(Rebuild { image: EARLIER.to_owned(), metadata, ..Rebuild::default() }));
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            control.servers.change(&cx(&control, "req-roll-back"), &caller(), &server, &change).await.map(drop)
        })
    });
    let answer = answer.await;
    cell.exec.note("client", "roll back", &format!("{:?}", outcome_of(&answer)));
}

pub(super) async fn attach_to(cell: &Cell, oracle: &Mutex<Oracle>, name: &str, volume: String) {
    let Some(server) = id_of(oracle, name) else { return };
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            let new = NewAttachment { volume, ..NewAttachment::default() };
            control.servers.attach(&cx(&control, "req-attach-pool"), &caller(), &server, &new).await.map(drop)
        })
    });
    let answer = answer.await;
    cell.exec.note("client", "attach", &format!("{:?}", outcome_of(&answer)));
}

pub(super) async fn back_up(cell: &Cell, oracle: &Mutex<Oracle>, image: &'static str) {
    let Some(server) = id_of(oracle, "it") else { return };
    let (name, backup_type) = ("nightly".to_owned(), "daily".to_owned());
    let new = NewBackup {
        image: image_id(image),
        name,
        backup_type,
        is_automatic: false,
        properties: <_>::default(),
        keep: Some(1),
    };
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            control.servers.back_up(&cx(&control, &format!("req-{image}")), &caller(), &server, &new).await
        })
    });
    let answer = answer.await;
    cell.exec.note("client", "createBackup", &format!("{:?}", outcome_of(&answer)));
}

async fn snapshot(cell: &Cell, oracle: &Mutex<Oracle>) {
    let Some(server) = id_of(oracle, "it") else { return };
    let new = NewImage { image: image_id(IMAGE), name: "whole".to_owned(), properties: <_>::default() };
    let answer = cell.ask(move |control| {
        Box::pin(
            async move { control.servers.snapshot_volumes(&cx(&control, "req-image"), &caller(), &server, &new).await },
        )
    });
    let answer = answer.await;
    cell.exec.note("client", "createImage", &format!("{:?}", outcome_of(&answer)));
}

async fn take_snapshot(cell: &Cell, oracle: &Mutex<Oracle>, image: &'static str) {
    let Some(server) = id_of(oracle, "it") else { return };
    let new = NewImage { image: image_id(image), name: "before".to_owned(), properties: <_>::default() };
    let answer = cell.ask(move |control| {
        Box::pin(
            async move { control.servers.take_snapshot(&cx(&control, "req-snapshot"), &caller(), &server, &new).await },
        )
    });
    let answer = answer.await;
    cell.exec.note("client", "createSnapshot", &format!("{:?}", outcome_of(&answer)));
}

async fn move_next_disk(cell: &Cell, oracle: &Mutex<Oracle>) {
    let Some(server) = id_of(oracle, "it").and_then(|id| id.parse().ok()) else { return };
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            control.migrations.move_next_disk(&cx(&control, "req-move"), server, Some(disks::POOL), 0).await
        })
    });
    let answer = answer.await;
    cell.exec.note("operator", "move the next disk", &format!("{:?}", outcome_of(&answer)));
}

async fn mark_image_as_iso(cell: &Cell) {
    let answer = cell.ask(|control| {
        Box::pin(async move {
            let decided = control.servers.view().decide(|reader, txn| {
                if let Some((image, revision)) = reader.get::<Image>(&image_id(crate::cell::IMAGE))? {
                    txn.replace(image.key(), revision, Image { disk_format: Some(DiskFormat::Iso), ..image }.encode());
                }
                Ok::<_, AcceptError>(())
            });
            decided.await.map(drop).map_err(|error| error.to_string())
        })
    });
    cell.exec.note("operator", "make the image an ISO", &format!("{:?}", answer.await));
}

async fn restore(cell: &Cell, oracle: &Mutex<Oracle>) {
    oracle.lock().creating("restored");
    let new = NewServer { image: EARLIER.to_owned(), ..plain_server("restored") };
    let answer = cell.ask(move |control| {
        Box::pin(async move { control.servers.create(&cx(&control, "req-restore"), &caller(), &new).await })
    });
    let answer = answer.await;
    let id = match &answer {
        Answer::Received(Ok(servers)) => servers.first().map(|server: &Server| server.id.to_string()),
        Answer::Received(Err(_)) | Answer::Down | Answer::Broken => None,
    };
    cell.exec.note("client", "restore", &format!("{:?}", outcome_of(&answer)));
    oracle.lock().created("restored", outcome_of(&answer), id);
}

pub(super) async fn delete_image(cell: &Cell, image: &'static str) {
    let answer = cell.ask_images(move |_, images| {
        Box::pin(async move { images.delete_with(&tenant(), image_id(image), servers::backup::delete_parts).await })
    });
    let answer = answer.await;
    cell.exec.note("client", "delete image", &format!("{answer:?}"));
}
