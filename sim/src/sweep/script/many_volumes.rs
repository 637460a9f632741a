//! A server with more volumes than one transaction can change.

use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use placement::quota::Limits;
use servers::{AcceptError, NewAttachment, Server};
use store::Record;
use volumes::{Attachment, Phase, VolumeRecord};

use super::create::{ServerVariant, create_with, volume};
use super::{Change, cx, disks, id_of, outcome_of};
use crate::cell::{Cell, PROJECT, caller};
use crate::churn::Oracle;
use crate::sweep::trial;

/// The volumes of the sweep case: three batches to claim, and two to release.
const SOME: usize = 34;
/// The volumes of a create request: one batch to accept, and two to add.
const MAPPED: usize = 20;
/// The limit of a server. The first volume is created with the server, and makes the SCSI bus available.
const ALL: usize = 250;
/// The volumes on a host's disk; the others are in a pool.
const LOCAL: Range<usize> = 1..80;

/// A case with many volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ManyVolumes {
    /// A create request with several batches of new and existing volumes.
    Boot,
    /// The server is deleted meanwhile.
    DeleteDuringBoot,
    /// Live migration with several batches of local volumes.
    Live,
    /// A server with 250 volumes and 16 NICs is created, migrated live and cold, evacuated and deleted. Too long to
    /// sweep, so it runs only without faults.
    Lifetime,
}

impl ManyVolumes {
    pub(super) const fn name(self) -> &'static str {
        match self {
            ManyVolumes::Boot => "boot-many-volumes",
            ManyVolumes::DeleteDuringBoot => "delete-during-boot-many-volumes",
            ManyVolumes::Live => "migrate-many-volumes",
            ManyVolumes::Lifetime => "lifetime-250-volumes",
        }
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        disks::configure_pool(cell).await;
        lift_quota(cell).await;
        if matches!(self, ManyVolumes::Boot | ManyVolumes::DeleteDuringBoot) {
            for number in (1..MAPPED).step_by(2) {
                disks::record(cell, (&volume(number), 1), (number % 4 == 1).then_some(disks::POOL)).await;
            }
            return;
        }
        let count = if self == ManyVolumes::Live { SOME } else { ALL };
        for number in 1..count {
            disks::record(cell, (&volume(number), 1), (!LOCAL.contains(&number)).then_some(disks::POOL)).await;
        }
        if self == ManyVolumes::Live {
            create_with(cell, oracle, "it", ServerVariant::WithScsiVolume).await;
            idle(cell).await;
            send(cell, oracle, 1..count, Request::Attach).await;
        } else {
            create_with(cell, oracle, "it", ServerVariant::WideWithVolumes(count)).await;
            idle(cell).await;
        }
        assert_attached(cell, count);
    }

    pub(super) async fn execute(self, cell: &Arc<Cell>, oracle: &Mutex<Oracle>) {
        match self {
            ManyVolumes::Live => return Change::Live.execute(cell, oracle).await,
            ManyVolumes::Boot => return create_with(cell, oracle, "it", ServerVariant::WithMixedVolumes(MAPPED)).await,
            ManyVolumes::DeleteDuringBoot => {
                create_with(cell, oracle, "it", ServerVariant::WithMixedVolumes(MAPPED)).await;
                return super::delete(cell, oracle).await;
            }
            ManyVolumes::Lifetime => {}
        }
        let change = async |change: Change| {
            change.execute(cell, oracle).await;
            idle(cell).await;
            assert_eq!(change.missed(cell), None, "{change:?}");
        };
        for next in [Change::Live, Change::Cold, Change::Revert, Change::Cold, Change::Confirm] {
            change(next).await;
            assert_attached(cell, ALL);
        }
        // A server is not evacuated from the host of its volumes, so the local ones stay behind and are exported.
        let first = disks::all::<Attachment>(cell).into_iter().find(|it| it.is_new).expect("the server has it");
        send_for(cell, oracle, first.volume.to_string(), Request::Detach).await;
        send(cell, oracle, LOCAL, Request::Detach).await;
        change(Change::Live).await;
        send_for(cell, oracle, first.volume.to_string(), Request::Attach).await;
        send(cell, oracle, LOCAL, Request::Attach).await;
        assert_eq!(disks::all::<Attachment>(cell).iter().filter(|it| it.export.is_some()).count(), LOCAL.end);
        change(Change::Fence).await;
        assert_attached(cell, ALL);
        super::delete(cell, oracle).await;
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        if self == ManyVolumes::Live {
            return Change::Live.missed(cell);
        }
        let (servers, attachments) = (disks::all::<Server>(cell).len(), disks::all::<Attachment>(cell).len());
        let left = (servers, attachments, disks::all::<VolumeRecord>(cell).len());
        let expected = match self {
            ManyVolumes::Boot => (1, MAPPED, MAPPED),
            // An aborted boot deletes only the volumes that it has created.
            ManyVolumes::DeleteDuringBoot => (0, 0, MAPPED / 2),
            ManyVolumes::Live | ManyVolumes::Lifetime => (0, 0, 0),
        };
        (left != expected).then(|| format!("servers, attachments and volumes are left: {left:?}"))
    }
}

#[derive(Clone, Copy, Debug)]
enum Request {
    /// With delete-on-termination.
    Attach,
    Detach,
}

async fn lift_quota(cell: &Cell) {
    let answer = cell.ask(|control| {
        Box::pin(async move {
            let decided = control.servers.view().decide(|reader, txn| {
                let (mut quota, revision) = reader.get::<Limits>(PROJECT)?.expect("the tenant has a quota");
                quota.limits.insert("volumes".to_owned(), -1);
                txn.replace(quota.key(), revision, quota.encode());
                Ok::<_, AcceptError>(())
            });
            decided.await.map(drop).map_err(|error| error.to_string())
        })
    });
    cell.exec.note("operator", "lift the volume quota", &format!("{:?}", answer.await));
}

async fn idle(cell: &Cell) {
    assert_eq!(trial::wait_idle(cell).await, Ok(()));
}

/// Asserts that the server has `count` volumes, all on its node.
fn assert_attached(cell: &Cell, count: usize) {
    let attached = disks::all::<Attachment>(cell).iter().filter(|it| it.phase == Phase::Attached).count();
    let node = disks::all::<Server>(cell).into_iter().find(|server| server.name == "it").and_then(|it| it.node);
    let on_node = disks::all::<VolumeRecord>(cell).iter().filter(|volume| volume.node == node).count();
    assert_eq!((attached, on_node), (count, count));
}

async fn send(cell: &Cell, oracle: &Mutex<Oracle>, numbers: Range<usize>, request: Request) {
    for number in numbers {
        send_for(cell, oracle, volume(number), request).await;
    }
    idle(cell).await;
}

async fn send_for(cell: &Cell, oracle: &Mutex<Oracle>, volume: String, request: Request) {
    let Some(server) = id_of(oracle, "it") else { return };
    let name = format!("req-{}-{volume}", cell.exec.now());
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            let (cx, servers) = (cx(&control, &name), &control.servers);
            match request {
                Request::Attach => {
                    let new = NewAttachment { volume, delete_on_termination: true, ..NewAttachment::default() };
                    servers.attach(&cx, &caller(), &server, &new).await.map(drop)
                }
                Request::Detach => servers.detach(&cx, &caller(), &server, &volume).await,
            }
        })
    });
    let answer = answer.await;
    cell.exec.note("client", "volume", &format!("{request:?}: {:?}", outcome_of(&answer)));
}
