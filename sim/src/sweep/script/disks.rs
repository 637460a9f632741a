//! What is asked about volumes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use config::{Scope, Slot, Wish, keys};
use driver_fake::{Latency, Operation};
use images::{Change, ContainerFormat, DiskFormat, Project};
use node_spec::VolumeId;
use parking_lot::Mutex;
use placement::quota;
use servers::accept::{NewAttachment, NewCopy, NewSnapshot, VolumeRequest, VolumeSource};
use servers::{AcceptError, Server};
use store::Record;
use volumes::{Attachment, Kind, KindId, Phase, Shelf, Volume};

use super::{asked, cx, id_of};
use crate::cell::{Cell, Control, IMAGE, PROJECT, Who, caller, tenant};
use crate::churn::Oracle;
pub(super) use crate::content::records as all;

/// The volume that all is about.
const VOLUME: &str = "00000000-0000-4000-8000-0000000000f1";
/// One that takes all the room that a server leaves on the disk of its host.
const FILLER: &str = "00000000-0000-4000-8000-0000000000f2";
const FILLER_GIB: u64 = 99;
/// How long data is copied while the filler comes.
const COPYING: Duration = Duration::from_secs(2);
/// The other type.
const OTHER_KIND: &str = "other";
/// A pool.
const POOL: &str = "fast";
/// How long hosts are away: longer than anything waits for them that does not need them.
const AWAY: Duration = Duration::from_secs(90);
/// Its sizes, before and after it has grown.
const GIB: u64 = 1;
const MORE_GIB: u64 = 2;

/// What an owner asks about a volume.
#[derive(Clone, Copy, Debug)]
pub(super) enum Ask {
    /// A server shall have it.
    Attach,
    /// The same, and that it goes with the server.
    AttachForGood,
    /// A server shall have the filler.
    Fill,
    /// The server shall let go of it.
    Detach,
    /// The same, and its system is not asked.
    CutOff,
    /// It shall have the data of its snapshot.
    Revert,
    /// It shall be larger.
    Extend,
    /// A snapshot shall be made of it.
    Snapshot,
    /// Another volume shall start from it.
    Clone,
    /// A backup shall be made of it.
    BackUp,
    /// It shall have the data of its backup.
    Restore,
    /// It shall have the other type, whose volumes are in other storage.
    Move,
    /// It shall go.
    Delete,
}

/// The disk that a new server boots from, and an empty one.
pub(super) fn of_new_server() -> Vec<VolumeRequest> {
    let volume = |image: Option<&str>| VolumeRequest {
        source: VolumeSource::New { image: image.map(str::to_owned), gib: GIB, kind: None },
        is_root: image.is_some(),
        goes_with_server: true,
        tag: None,
        device: None,
    };
    vec![volume(Some(IMAGE)), volume(None)]
}

/// A disk that starts from the only snapshot.
pub(super) async fn of_snapshot(control: &Control) -> Result<Vec<VolumeRequest>, AcceptError> {
    let source = VolumeSource::Snapshot { id: the_snapshot(control).await?, gib: Some(MORE_GIB) };
    Ok(vec![VolumeRequest { source, is_root: false, goes_with_server: true, tag: None, device: None }])
}

async fn the_snapshot(control: &Control) -> Result<String, AcceptError> {
    let found = control.servers.view().read(|reader| {
        let mut all = reader.all::<Volume>().filter_map(Result::ok);
        all.find(|(volume, _)| volume.snapshot_of.is_some()).map(|(snapshot, _)| snapshot.id.to_string())
    });
    Ok(found.await?.unwrap_or_default())
}

/// Makes the volume, which costs no work.
pub(super) async fn make(cell: &Cell) {
    make_in(cell, None).await;
}

/// The same in a pool that all nodes reach from now on.
pub(super) async fn make_in_pool(cell: &Cell) {
    name_pool(cell).await;
    make_in(cell, Some(POOL)).await;
}

/// The same in a pool or not, and a type whose volumes are in the other place.
pub(super) async fn make_to_move(cell: &Cell, is_in_pool: bool) {
    name_pool(cell).await;
    make_in(cell, is_in_pool.then_some(POOL)).await;
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            let place = if is_in_pool { "local" } else { POOL };
            let kind = Kind {
                id: KindId::random(control.ring.world()),
                name: OTHER_KIND.to_owned(),
                specs: [("volume_backend_name".to_owned(), place.to_owned())].into(),
                ..Kind::usual()
            };
            let decided = control.servers.view().decide(|_, txn| {
                txn.create(kind.key(), kind.encode());
                Ok::<_, AcceptError>(())
            });
            decided.await.map(drop).map_err(|error| error.to_string())
        })
    });
    cell.exec.note("operator", "make a type", &format!("{:?}", answer.await));
}

async fn name_pool(cell: &Cell) {
    let answer = cell.ask(|control| {
        Box::pin(async move {
            let slot = Slot { key: keys::POOLS.spec().name.to_owned(), scope: Scope::Cell };
            let wish = Wish::Set(slot, POOL.to_owned());
            let set = config::change(control.ring.world(), control.servers.view(), "operator", &wish).await;
            set.map(drop).map_err(|error| error.to_string())
        })
    });
    cell.exec.note("operator", "name a pool", &format!("{:?}", answer.await));
}

/// The host of the server with this name, or all hosts, are away, and come back after a while.
pub(super) fn away(cell: &Arc<Cell>, of: Option<&str>) {
    let host = of.and_then(|name| all::<Server>(cell).into_iter().find(|server| server.name == name)?.node);
    let is_meant = |who: &Who| match (who, &host) {
        (Who::Agent(number), Some(host)) => host.starts_with(&format!("n{number}-")),
        (Who::Agent(_), None) => of.is_none(),
        (Who::Store | Who::Api(_) | Who::Coordinator(_) | Who::Scheduler | Who::Liveness(_), _) => false,
    };
    let agents: Vec<Who> = cell.everybody().into_iter().filter(is_meant).filter(|who| cell.kill(*who)).collect();
    let back = Arc::clone(cell);
    cell.outside.spawn("hosts come back", async move {
        back.outside.sleep(AWAY).await;
        agents.into_iter().for_each(|who| back.start(who));
    });
}

/// The volume is to come to the disk of its last host, which is filled meanwhile.
pub(super) async fn move_and_fill(cell: &Cell, oracle: &Mutex<Oracle>) {
    let copying = Latency { least: COPYING, spread: Duration::ZERO };
    cell.machine.faults(|faults| faults.latency.extend([(Operation::Copy, copying)]));
    ask(cell, oracle, Ask::Move).await;
    record(cell, (FILLER, FILLER_GIB), None).await;
    ask(cell, oracle, Ask::Fill).await;
}

async fn make_in(cell: &Cell, pool: Option<&'static str>) {
    record(cell, (VOLUME, GIB), pool).await;
}

async fn record(cell: &Cell, (id, gib): (&'static str, u64), pool: Option<&'static str>) {
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            let now = control.ring.world().wall();
            let volume = Volume {
                id: id.parse::<VolumeId>().expect("the constant is a UUID"),
                project: PROJECT.parse().expect("a plain word is an id"),
                user: caller().user_id,
                name: "disk".into(),
                description: None,
                gib,
                image: None,
                node: None,
                pool: pool.map(str::to_owned),
                zone: None,
                metadata: BTreeMap::new(),
                bootable: false,
                fault: None,
                snapshot_of: None,
                backup_of: None,
                kept_metadata: BTreeMap::new(),
                copy_of: None,
                awaits: None,
                is_void: false,
                kind: None,
                sealed: None,
                is_read_only: None,
                properties: None,
                failed_migration: None,
                created: now,
                updated: now,
            };
            let decided = control.servers.view().decide(|reader, txn| {
                let quota = quota::in_force(reader, PROJECT)?;
                volume.charges().into_iter().for_each(|(resource, amount)| quota.charge(&resource, amount, txn));
                txn.create(volume.key(), volume.encode());
                Ok::<_, AcceptError>(())
            });
            decided.await.map(drop).map_err(|error| error.to_string())
        })
    });
    cell.exec.note("client", "create a volume", &format!("{:?}", answer.await));
}

pub(super) async fn ask(cell: &Cell, oracle: &Mutex<Oracle>, ask: Ask) {
    ask_of(cell, oracle, "it", ask).await;
}

/// The same about the server of this name.
pub(super) async fn ask_of(cell: &Cell, oracle: &Mutex<Oracle>, name: &str, ask: Ask) {
    let Some(server) = id_of(oracle, name) else { return };
    let request = format!("req-{ask:?}");
    let answer = cell
        .ask(move |control| {
            Box::pin(async move {
                let (cx, servers) = (cx(&control, &request), &control.servers);
                let new = |goes_with_server| NewAttachment {
                    volume: VOLUME.into(),
                    goes_with_server,
                    ..NewAttachment::default()
                };
                match ask {
                    Ask::Attach => servers.attach(&cx, &caller(), &server, &new(false)).await.map(drop),
                    Ask::AttachForGood => servers.attach(&cx, &caller(), &server, &new(true)).await.map(drop),
                    Ask::Fill => {
                        let filler = NewAttachment { volume: FILLER.into(), ..new(false) };
                        servers.attach(&cx, &caller(), &server, &filler).await.map(drop)
                    }
                    Ask::Detach => servers.detach(&cx, &caller(), &server, VOLUME).await,
                    Ask::CutOff => servers.cut_off(&cx, &caller(), &server, VOLUME).await,
                    Ask::Revert => servers.revert(&cx, &caller(), VOLUME, &the_snapshot(&control).await?).await,
                    Ask::Extend => servers.extend_volume(&cx, &caller(), VOLUME, MORE_GIB).await,
                    Ask::Snapshot => {
                        let new = NewSnapshot { force: true, ..NewSnapshot::default() };
                        servers.snapshot(&cx, &caller(), VOLUME, &new).await.map(drop)
                    }
                    Ask::Clone => {
                        let new = NewCopy { gib: Some(MORE_GIB), ..NewCopy::default() };
                        servers.copy_volume(&cx, &caller(), (Shelf::Volumes, VOLUME), &new).await.map(drop)
                    }
                    Ask::BackUp => {
                        let new = NewSnapshot { force: true, ..NewSnapshot::default() };
                        servers.back_up(&cx, &caller(), (Shelf::Volumes, VOLUME), &new, true).await.map(drop)
                    }
                    Ask::Restore => {
                        let found = servers.view().read(|reader| {
                            let mut all = reader.all::<Volume>().filter_map(Result::ok);
                            all.find(|(volume, _)| volume.backup_of.is_some()).map(|(backup, _)| backup.id.to_string())
                        });
                        let backup = found.await?.unwrap_or_default();
                        servers.restore(&cx, &caller(), &backup, VOLUME).await.map(drop)
                    }
                    Ask::Move => servers.retype(&cx, &caller(), VOLUME, OTHER_KIND, true).await,
                    Ask::Delete => servers.delete_volume(&cx, &caller(), (Shelf::Volumes, VOLUME)).await,
                }
            })
        })
        .await;
    cell.exec.note("client", "volume", &format!("{ask:?}: {:?}", asked(&answer)));
}

/// The volume becomes an image.
pub(super) async fn upload(cell: &Cell) {
    let answer = cell
        .ask_images(move |control, images| {
            Box::pin(async move {
                let (cx, owner) = (cx(&control, "req-upload"), Project::new(PROJECT));
                let changes = vec![
                    Change::DiskFormat(Some(DiskFormat::Qcow2)),
                    Change::ContainerFormat(Some(ContainerFormat::Bare)),
                ];
                let made = images.create(&tenant(), owner, None, changes).await.map_err(|error| error.to_string())?;
                let asked = (made.id, DiskFormat::Qcow2);
                let accepted = control.servers.upload_volume(&cx, &caller(), VOLUME, asked, false).await;
                accepted.map_err(|error| error.to_string())
            })
        })
        .await;
    cell.exec.note("client", "upload a volume", &format!("{answer:?}"));
}

/// Whether a server has a copy of the snapshot.
pub(super) fn has_copied(cell: &Cell) -> bool {
    all::<Volume>(cell).iter().any(|volume| volume.awaits.is_some() && volume.node.is_some())
}

/// Whether the volume is in its pool with its first type, and says why.
pub(super) fn has_stayed(cell: &Cell) -> bool {
    let stayed = |volume: &Volume| volume.pool.is_some() && volume.kind.is_none() && volume.fault.is_some();
    all::<Volume>(cell).iter().any(stayed)
}

/// Whether it is as it was asked to be, where nobody has done any harm.
pub(super) fn is_so(cell: &Cell, ask: Ask) -> bool {
    let (volumes, attachment) = (all::<Volume>(cell), all::<Attachment>(cell).pop());
    let copy =
        volumes.iter().find(|volume| volume.id.to_string() != VOLUME && volume.node.is_some() && !volume.is_void);
    let volume = volumes.iter().find(|volume| volume.id.to_string() == VOLUME);
    match ask {
        Ask::Attach | Ask::AttachForGood | Ask::Fill => attachment.is_some_and(|it| it.phase == Phase::There),
        Ask::Detach | Ask::CutOff => volume.is_some() && attachment.is_none(),
        Ask::Revert => volume.is_some_and(|volume| volume.node.is_some() && volume.fault.is_none()),
        Ask::Extend => volume.is_some_and(|volume| volume.gib == MORE_GIB),
        Ask::Snapshot => copy.is_some_and(|copy| copy.snapshot_of.is_some()),
        Ask::Clone => copy.is_some_and(|copy| copy.gib == MORE_GIB),
        Ask::BackUp => volumes.iter().filter(|volume| volume.backup_of.is_some() && !volume.is_void).count() == 2,
        Ask::Restore => volume.is_some_and(|volume| volume.node.is_none() && volume.image.is_some()),
        Ask::Move => volume.is_some_and(|volume| volume.kind.is_some()),
        Ask::Delete => volume.is_none(),
    }
}
