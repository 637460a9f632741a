//! The content of volumes and blobs: guests write, and faults corrupt or lose data.

use std::collections::BTreeSet;
use std::sync::Arc;

use images::{Image, Replica, Sha256};
use node_spec::VolumeId;
use recycle_bin::BinEntry;
use store::Record;
use volumes::{Attachment, Phase};

use crate::cell::{BLOBS, Cell, Daemon};

/// The data that faults have damaged. The invariants excuse this, and nothing else.
#[derive(Clone, Debug, Default)]
pub struct Damage {
    /// Blobs with a corrupt or lost replica.
    pub degraded: BTreeSet<Sha256>,
    /// Those of them that have no other replica.
    pub destroyed: BTreeSet<Sha256>,
    /// Volumes whose node has lost its disk.
    pub volumes: BTreeSet<VolumeId>,
}

/// The durable records of one table.
pub(crate) fn records<R: Record>(cell: &Cell) -> Vec<R> {
    let page = cell.store.durable().range(&R::all(), usize::MAX);
    page.entries.iter().filter_map(|(_, entry)| Some(R::decode_entry(entry).ok()?.0)).collect()
}

/// The images whose data `entries` hold.
pub(crate) fn list_deleted_images(entries: &[BinEntry]) -> Vec<Image> {
    entries.iter().flat_map(|entry| entry.saved_all::<Image>()).flatten().collect()
}

/// Every running guest writes to the volumes whose attachment was acknowledged.
pub(crate) fn write(cell: &Cell) {
    for attachment in records::<Attachment>(cell).iter().filter(|it| it.phase == Phase::Attached && !it.is_fresh) {
        cell.machine.write_volume(attachment.server, attachment.volume);
    }
}

/// Corrupts or removes the replica of a blob on one image service.
pub(crate) async fn damage_replica(cell: &Cell, replica: &Replica, removes: bool) {
    let is_holder = |daemon: &Daemon| replica.holder.ends_with(&format!("/{daemon}"));
    let Some(daemon) = cell.daemons().into_iter().find(is_holder) else { return };
    cell.damage.lock().degraded.insert(replica.hash);
    cell.blobs.damage(daemon, &format!("{BLOBS}{}", replica.hash), removes).await;
    cell.exec.note("fault", "replica", &format!("{} on {daemon}, removed: {removes}", replica.hash));
}

/// The host of `node` restarts without the data of its volumes.
pub(crate) fn lose_disk(cell: &Arc<Cell>, node: &String) {
    let Some(daemon) = cell.daemons().into_iter().find(|daemon| cell.nodes_of(*daemon).contains(node)) else { return };
    let was_running = cell.kill(daemon);
    cell.damage.lock().volumes.extend(cell.machine.lose_volumes(node));
    cell.exec.note("fault", "disk", node);
    if was_running {
        cell.start(daemon);
    }
}
