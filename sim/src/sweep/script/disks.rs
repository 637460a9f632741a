//! Requests on volumes.

use std::sync::Arc;
use std::time::Duration;

use config::{ChangeRequest, Scope, Slot, keys};
use driver_fake::{DriverCall, Latency};
use images::{Change, ContainerFormat, DiskFormat, Project};
use node_spec::VolumeId;
use parking_lot::Mutex;
use placement::quota;
use recycle_bin::{BinEntry, EntryKind};
use servers::{AcceptError, NewAttachment, Server, VolumeRequest, VolumeSource};
use store::Record;
use volumes::{Attachment, Phase, ResourceKind, VolumeRecord, VolumeType, VolumeTypeId};
use volumes::{NewCopy, NewSnapshot};

use super::{cx, id_of, outcome_of};
use crate::cell::{Cell, Control, Daemon, IMAGE, PROJECT, caller, tenant};
use crate::churn::Oracle;
pub(super) use crate::content::records as all;

/// The volume under test.
const VOLUME: &str = "00000000-0000-4000-8000-0000000000f1";
/// A volume that fills all the disk space that a server leaves free on its host.
const FILLER: &str = "00000000-0000-4000-8000-0000000000f2";
const FILLER_GIB: u64 = 99;
/// Duration of the data copy during which the filler is attached.
const COPYING: Duration = Duration::from_secs(2);
/// The second volume type.
const OTHER_TYPE: &str = "other";
/// A pool.
pub(super) const POOL: &str = "fast";
/// How long hosts stay unreachable: longer than any operation waits that can proceed without them.
const OUTAGE: Duration = Duration::from_secs(90);
/// The volume's size before and after it is extended.
const GIB: u64 = 1;
const MORE_GIB: u64 = 2;

/// A tenant's request on the volume.
#[derive(Clone, Copy, Debug)]
pub(super) enum VolumeAction {
    /// Attach it.
    Attach,
    /// Attach it with delete-on-termination.
    AttachDeleteOnTermination,
    /// Attach the filler.
    Fill,
    /// Detach it.
    Detach,
    /// Force-detach it, without asking the guest OS.
    ForceDetach,
    /// Revert it to its snapshot.
    Revert,
    /// Extend it.
    Extend,
    /// Take a snapshot of it.
    Snapshot,
    /// Clone it.
    Clone,
    /// Back it up.
    BackUp,
    /// Restore it from its backup.
    Restore,
    /// Retype it to the second type, which uses another backend.
    Retype,
    /// Delete it.
    Delete,
}

/// The disk that a new server boots from, and an empty one.
pub(super) fn of_new_server() -> Vec<VolumeRequest> {
    let volume = |image: Option<&str>| VolumeRequest {
        source: VolumeSource::New { image: image.map(str::to_owned), gib: GIB, volume_type: None },
        is_root: image.is_some(),
        is_cdrom: false,
        boot_index: None,
        delete_on_termination: true,
        tag: None,
        device: None,
        bus: None,
    };
    vec![volume(Some(IMAGE)), volume(None)]
}

/// An empty SCSI disk.
pub(super) fn on_scsi() -> Vec<VolumeRequest> {
    let empty = of_new_server().into_iter().filter(|volume| !volume.is_root);
    empty.map(|volume| VolumeRequest { bus: Some("scsi".to_owned()), ..volume }).collect()
}

/// A disk that starts from the only snapshot.
pub(super) async fn of_snapshot(control: &Control) -> Result<Vec<VolumeRequest>, AcceptError> {
    let source = VolumeSource::Snapshot { id: the_snapshot(control).await?, gib: Some(MORE_GIB), volume_type: None };
    Ok(vec![VolumeRequest {
        source,
        is_root: false,
        is_cdrom: false,
        boot_index: None,
        delete_on_termination: true,
        tag: None,
        device: None,
        bus: None,
    }])
}

async fn the_snapshot(control: &Control) -> Result<String, AcceptError> {
    let found = control.servers.view().read(|reader| {
        let mut all = reader.all::<VolumeRecord>().filter_map(Result::ok);
        all.find(|(volume, _)| volume.snapshot_of().is_some()).map(|(snapshot, _)| snapshot.id.to_string())
    });
    Ok(found.await?.unwrap_or_default())
}

/// Creates the volume, which needs no operation.
pub(crate) async fn create(cell: &Cell) {
    create_in(cell, None).await;
}

/// Configures a pool that all nodes reach, and creates the volume in it.
pub(super) async fn create_in_pool(cell: &Cell) {
    configure_pool(cell).await;
    create_in(cell, Some(POOL)).await;
}

/// Creates the volume, in a pool or not, and a volume type for the other backend.
pub(super) async fn create_for_retype(cell: &Cell, is_in_pool: bool) {
    configure_pool(cell).await;
    create_in(cell, is_in_pool.then_some(POOL)).await;
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            let backend = if is_in_pool { "local" } else { POOL };
            let kind = VolumeType {
                id: VolumeTypeId::random(control.ring.world()),
                name: OTHER_TYPE.to_owned(),
                specs: [("volume_backend_name".to_owned(), backend.to_owned())].into(),
                ..VolumeType::built_in()
            };
            let decided = control.servers.view().decide(|_, txn| {
                txn.create(kind.key(), kind.encode());
                Ok::<_, AcceptError>(())
            });
            decided.await.map(drop).map_err(|error| error.to_string())
        })
    });
    cell.exec.note("operator", "create a volume type", &format!("{:?}", answer.await));
}

pub(super) async fn configure_pool(cell: &Cell) {
    let answer = cell.ask(|control| {
        Box::pin(async move {
            let slot = Slot { key: keys::POOLS.spec().name.to_owned(), scope: Scope::Cell };
            let request = ChangeRequest::Set(slot, POOL.to_owned());
            let set = config::change(control.ring.world(), control.servers.view(), "operator", &request).await;
            set.map(drop).map_err(|error| error.to_string())
        })
    });
    cell.exec.note("operator", "configure a pool", &format!("{:?}", answer.await));
}

/// Kills the agent on the named server's host, or all agents, and restarts them after a while.
pub(super) fn make_unreachable(cell: &Arc<Cell>, of: Option<&str>) {
    let host = of.and_then(|name| all::<Server>(cell).into_iter().find(|server| server.name == name)?.node);
    let is_meant = |who: &Daemon| match (who, &host) {
        (Daemon::Agent(number), Some(host)) => host.starts_with(&format!("n{number}-")),
        (Daemon::Agent(_), None) => of.is_none(),
        (
            Daemon::Store
            | Daemon::Control(_)
            | Daemon::Api(_)
            | Daemon::Coordinator(_)
            | Daemon::Scheduler
            | Daemon::Liveness(_),
            _,
        ) => false,
    };
    let agents: Vec<Daemon> = cell.daemons().into_iter().filter(is_meant).filter(|who| cell.kill(*who)).collect();
    let back = Arc::clone(cell);
    cell.outside.spawn("hosts come back", async move {
        back.outside.sleep(OUTAGE).await;
        agents.into_iter().for_each(|who| back.start(who));
    });
}

/// Migrates the volume to the disk of its last host, and fills that disk meanwhile.
pub(super) async fn retype_and_fill(cell: &Cell, oracle: &Mutex<Oracle>) {
    let copying = Latency { min: COPYING, spread: Duration::ZERO };
    cell.machine.faults(|faults| faults.latency.extend([(DriverCall::Copy, copying)]));
    ask(cell, oracle, VolumeAction::Retype).await;
    record(cell, (FILLER, FILLER_GIB), None).await;
    ask(cell, oracle, VolumeAction::Fill).await;
}

pub(super) async fn create_in(cell: &Cell, pool: Option<&'static str>) {
    record(cell, (VOLUME, GIB), pool).await;
}

/// Creates a volume with this id and size.
pub(super) async fn record(cell: &Cell, (id, gib): (&str, u64), pool: Option<&'static str>) {
    let id: VolumeId = id.parse().expect("a script's ids are UUIDs");
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            let now = control.ring.world().wall();
            let volume = VolumeRecord {
                name: "disk".into(),
                pool: pool.map(str::to_owned),
                ..VolumeRecord::minimal(id, PROJECT.parse().expect("a plain word is an id"), caller().user_id, gib, now)
            };
            let decided = control.servers.view().decide(|reader, txn| {
                let quota = quota::effective_limits(reader, PROJECT)?;
                volume.charges().into_iter().for_each(|(resource, amount)| quota.charge(&resource, amount, txn));
                txn.create(volume.key(), volume.encode());
                Ok::<_, AcceptError>(())
            });
            decided.await.map(drop).map_err(|error| error.to_string())
        })
    });
    cell.exec.note("client", "create a volume", &format!("{:?}", answer.await));
}

pub(super) async fn ask(cell: &Cell, oracle: &Mutex<Oracle>, ask: VolumeAction) {
    ask_of(cell, oracle, "it", ask).await;
}

/// Sends the request for the named server.
pub(super) async fn ask_of(cell: &Cell, oracle: &Mutex<Oracle>, name: &str, ask: VolumeAction) {
    let Some(server) = id_of(oracle, name) else { return };
    let request = format!("req-{ask:?}");
    let answer = cell
        .ask(move |control| {
            Box::pin(async move {
                let (cx, servers) = (cx(&control, &request), &control.servers);
                let new = |delete_on_termination| NewAttachment {
                    volume: VOLUME.into(),
                    delete_on_termination,
                    ..NewAttachment::default()
                };
                match ask {
                    VolumeAction::Attach => servers.attach(&cx, &caller(), &server, &new(false)).await.map(drop),
                    VolumeAction::AttachDeleteOnTermination => {
                        servers.attach(&cx, &caller(), &server, &new(true)).await.map(drop)
                    }
                    VolumeAction::Fill => {
                        let filler = NewAttachment { volume: FILLER.into(), ..new(false) };
                        servers.attach(&cx, &caller(), &server, &filler).await.map(drop)
                    }
                    VolumeAction::Detach => servers.detach(&cx, &caller(), &server, VOLUME).await,
                    VolumeAction::ForceDetach => servers.force_detach(&cx, &caller(), &server, VOLUME).await,
                    VolumeAction::Revert => {
                        Ok(control.volumes.revert(&cx, &caller(), VOLUME, &the_snapshot(&control).await?).await?)
                    }
                    VolumeAction::Extend => Ok(control.volumes.extend_volume(&cx, &caller(), VOLUME, MORE_GIB).await?),
                    VolumeAction::Snapshot => {
                        let new = NewSnapshot { force: true, ..NewSnapshot::default() };
                        Ok(control.volumes.snapshot(&cx, &caller(), VOLUME, &new).await.map(drop)?)
                    }
                    VolumeAction::Clone => {
                        let new = NewCopy { gib: Some(MORE_GIB), ..NewCopy::default() };
                        Ok(control
                            .volumes
                            .copy_volume(&cx, &caller(), (ResourceKind::Volumes, VOLUME), &new)
                            .await
                            .map(drop)?)
                    }
                    VolumeAction::BackUp => {
                        let new = NewSnapshot { force: true, ..NewSnapshot::default() };
                        Ok(control
                            .volumes
                            .back_up(
                                &cx,
                                &caller(),
                                (ResourceKind::Volumes, VOLUME),
                                &new,
                                volumes::BackupOptions { is_incremental: true, ..<_>::default() },
                            )
                            .await
                            .map(drop)?)
                    }
                    VolumeAction::Restore => {
                        let found = servers.view().read(|reader| {
                            let mut all = reader.all::<VolumeRecord>().filter_map(Result::ok);
                            all.find(|(volume, _)| volume.backup_of().is_some())
                                .map(|(backup, _)| backup.id.to_string())
                        });
                        let backup = found.await?.unwrap_or_default();
                        Ok(control.volumes.restore(&cx, &caller(), &backup, VOLUME).await.map(drop)?)
                    }
                    VolumeAction::Retype => {
                        Ok(control.volumes.retype(&cx, &caller(), VOLUME, OTHER_TYPE, true).await?)
                    }
                    VolumeAction::Delete => {
                        Ok(control.volumes.delete_volume(&cx, &caller(), (ResourceKind::Volumes, VOLUME)).await?)
                    }
                }
            })
        })
        .await;
    cell.exec.note("client", "volume", &format!("{ask:?}: {:?}", outcome_of(&answer)));
}

/// Uploads the volume as an image.
pub(super) async fn upload(cell: &Cell) {
    let answer = cell
        .ask_images(move |control, images| {
            Box::pin(async move {
                let (cx, owner) = (cx(&control, "req-upload"), Project::new(PROJECT));
                let changes = vec![
                    Change::DiskFormat(Some(DiskFormat::Qcow2)),
                    Change::ContainerFormat(Some(ContainerFormat::Bare)),
                ];
                let image = images.create(&tenant(), owner, None, changes).await.map_err(|error| error.to_string())?;
                let asked = (image.id, DiskFormat::Qcow2);
                let accepted = control.volumes.upload_volume(&cx, &caller(), VOLUME, asked, false).await;
                accepted.map_err(|error| error.to_string())
            })
        })
        .await;
    cell.exec.note("client", "upload a volume", &format!("{answer:?}"));
}

/// Whether a server has a copy of the snapshot.
pub(super) fn has_copied(cell: &Cell) -> bool {
    all::<VolumeRecord>(cell).iter().any(|volume| volume.pending_snapshot().is_some() && volume.node.is_some())
}

/// Whether the server's actions show a successful revert.
pub(super) fn has_reverted_in_place(cell: &Cell) -> bool {
    let is_recorded =
        all::<servers::Action>(cell).iter().any(|action| action.action == "revert_volume" && action.message.is_none());
    is_recorded && has_expected_result(cell, VolumeAction::Revert) && has_expected_result(cell, VolumeAction::Attach)
}

/// Whether the volume is still in its pool with its original type, and records a fault.
pub(super) fn has_stayed(cell: &Cell) -> bool {
    let stayed = |volume: &VolumeRecord| {
        let has_failed = volume.as_volume().is_some_and(|details| details.retype_succeeded == Some(false));
        has_failed && volume.pool.is_some() && volume.volume_type.is_none() && volume.fault.is_none()
    };
    all::<VolumeRecord>(cell).iter().any(stayed)
}

/// Whether the request had its expected result in a fault-free run.
pub(super) fn has_expected_result(cell: &Cell, ask: VolumeAction) -> bool {
    let (volumes, attachment) = (all::<VolumeRecord>(cell), all::<Attachment>(cell).pop());
    let copy = volumes
        .iter()
        .find(|volume| volume.id.to_string() != VOLUME && volume.node.is_some() && !volume.is_failed_copy);
    let volume = volumes.iter().find(|volume| volume.id.to_string() == VOLUME);
    match ask {
        VolumeAction::Attach | VolumeAction::AttachDeleteOnTermination | VolumeAction::Fill => {
            attachment.is_some_and(|it| it.phase == Phase::Attached)
        }
        VolumeAction::Detach | VolumeAction::ForceDetach => volume.is_some() && attachment.is_none(),
        VolumeAction::Revert => volume.is_some_and(|volume| volume.node.is_some() && volume.fault.is_none()),
        VolumeAction::Extend => volume.is_some_and(|volume| volume.gib == MORE_GIB),
        VolumeAction::Snapshot => copy.is_some_and(|copy| copy.snapshot_of().is_some()),
        VolumeAction::Clone => copy.is_some_and(|copy| copy.gib == MORE_GIB),
        VolumeAction::BackUp => {
            volumes.iter().filter(|volume| volume.backup_of().is_some() && !volume.is_failed_copy).count() == 2
        }
        VolumeAction::Restore => volume.is_some_and(|volume| volume.node.is_none() && volume.image.is_some()),
        VolumeAction::Retype => volume.is_some_and(|volume| volume.volume_type.is_some()),
        VolumeAction::Delete => volume.is_none(),
    }
}

/// The number of volumes in the recycle bin.
pub(super) fn count_deleted(cell: &Cell) -> usize {
    all::<BinEntry>(cell).iter().filter(|entry| entry.id.kind == EntryKind::Volume).count()
}
