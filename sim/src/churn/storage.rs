//! A tenant that uses volumes, snapshots and backups at random, guests that write to them, and faults that damage
//! stored data.
//!
//! Most requests are refused. The invariant for content judges those that are accepted.

use std::sync::Arc;

use images::Replica;
use node_spec::VolumeId;
use servers::{AcceptError, NewAttachment};
use volumes::NewSnapshot;
use volumes::{Attachment, NewVolume, ResourceKind, VolumeRecord};

use super::{Storm, client, rng_for};
use crate::cell::{Answer, Control, caller};
use crate::content::{self, records};
use crate::rng::Rng;

/// One in this many storms has this tenant.
const STORMS: u64 = 2;
/// The range of the pause between two requests, in microseconds.
const PAUSE_US: (u64, u64) = (20_000, 400_000);
const VOLUMES: usize = 3;

/// Runs until the storm is over.
pub(super) async fn run(storm: Arc<Storm>) {
    let cell = &storm.cell;
    let mut rng = rng_for(cell, "storage");
    if !rng.chance(1, STORMS) {
        return;
    }
    loop {
        cell.exec.sleep(cell.outside_process, rng.span_nanos(PAUSE_US.0, PAUSE_US.1) * storm.stretch).await;
        if storm.is_over() {
            return;
        }
        content::write(cell);
        if rng.chance(1, 20) {
            damage(&storm, &mut rng).await;
        }
        let (known, all) = (storm.oracle.lock().known(true), records::<VolumeRecord>(cell));
        if known.is_empty() {
            continue;
        }
        let is_enough = all.iter().filter(|it| it.resource_kind() == ResourceKind::Volumes).count() >= VOLUMES;
        let target = is_enough.then(|| rng.pick(&all).clone());
        let (server, draw, request) = (rng.pick(&known).1.clone(), rng.below(100), client::request_id(&mut rng));
        let answer =
            cell.ask(move |control| Box::pin(async move { ask(&control, &request, (target, &server), draw).await }));
        let outcome = match answer.await {
            Answer::Received(Ok(action)) => action.to_owned(),
            Answer::Received(Err(error)) => error.to_string(),
            Answer::Down | Answer::Broken => "no answer".to_owned(),
        };
        cell.exec.note("storage", "request", &outcome);
    }
}

/// Sends the request that `draw` selects for `target`, or creates a volume. Returns its name.
async fn ask(
    control: &Control,
    request: &str,
    (target, server): (Option<VolumeRecord>, &str),
    draw: u64,
) -> Result<&'static str, AcceptError> {
    let (cx, caller, servers) = (client::cx(control, request), caller(), &control.servers);
    let Some(target) = target else {
        let (new, made) =
            (NewVolume { gib: 1, ..NewVolume::default() }, (VolumeId::random(cx.world()), cx.world().wall()));
        let created = servers.view().decide(|reader, txn| Ok(volumes::new_volume(reader, txn, &caller, &new, made)?));
        return created.await.map(|_| "create");
    };
    let (id, forced) = (target.id.to_string(), NewSnapshot { force: true, ..NewSnapshot::default() });
    let original = target.snapshot_of().or(target.backup_of()).map(|it| it.to_string()).unwrap_or_default();
    let attachment = servers.view().peek_or_fetch(|reader| reader.get::<Attachment>(&target.id)).await??;
    match (target.resource_kind(), attachment, draw) {
        (kind, _, 90..) => Ok(control.volumes.delete_volume(&cx, &caller, (kind, &id)).await.map(|()| "delete")?),
        // The invariant could not distinguish a volume that was emptied on request from one that lost its content.
        (ResourceKind::Snapshots | ResourceKind::Backups, ..) if target.node.is_none() && target.image.is_none() => {
            Ok("nothing")
        }
        (ResourceKind::Snapshots, ..) => {
            Ok(control.volumes.revert(&cx, &caller, &original, &id).await.map(|()| "revert")?)
        }
        (ResourceKind::Backups, ..) => {
            Ok(control.volumes.restore(&cx, &caller, &id, &original).await.map(|_| "restore")?)
        }
        (ResourceKind::Volumes, _, 0..12) => {
            Ok(control.volumes.snapshot(&cx, &caller, &id, &forced).await.map(|_| "snapshot")?)
        }
        (ResourceKind::Volumes, _, 12..24) => Ok(control
            .volumes
            .back_up(
                &cx,
                &caller,
                (ResourceKind::Volumes, &id),
                &forced,
                volumes::BackupOptions { is_incremental: draw < 18, ..<_>::default() },
            )
            .await
            .map(|_| "backup")?),
        (ResourceKind::Volumes, Some((it, _)), _) => {
            servers.detach(&cx, &caller, &it.server.to_string(), &id).await.map(|()| "detach")
        }
        (ResourceKind::Volumes, None, _) => {
            let new = NewAttachment { volume: id, ..NewAttachment::default() };
            servers.attach(&cx, &caller, server, &new).await.map(|_| "attach")
        }
    }
}

/// Damages one replica of a blob that has another, or the disk of a node whose volumes are idle.
async fn damage(storm: &Storm, rng: &mut Rng) {
    let cell = &storm.cell;
    let (recorded, degraded) = (records::<Replica>(cell), cell.damage.lock().degraded.clone());
    let has_other = |one: &&Replica| recorded.iter().any(|other| other.hash == one.hash && other.holder != one.holder);
    let replicas: Vec<&Replica> = recorded.iter().filter(has_other).filter(|it| !degraded.contains(&it.hash)).collect();
    if !replicas.is_empty() && rng.chance(2, 3) {
        let replica = *rng.pick(&replicas);
        return content::damage_replica(cell, replica, rng.chance(1, 2)).await;
    }
    let node = rng.pick(&cell.nodes()).clone();
    let is_idle = |volume: &VolumeId| {
        records::<Attachment>(cell).iter().all(|it| it.volume != *volume)
            && records::<coordinator::Operation>(cell).iter().all(|it| it.subject != volume.to_string())
    };
    let hosted = cell.machine.volumes(&node);
    if !hosted.is_empty() && hosted.keys().all(is_idle) {
        content::lose_disk(cell, &node);
    }
}
