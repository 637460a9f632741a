//! A deleted disk keeps its acknowledged content until it is released, and an undo ends completely.
//!
//! The audit compares the entries with the nodes' inventories, so this covers only what an inventory does not show.

use node_spec::VolumeLocation;
use recycle_bin::{BinEntry, Location};
use servers::Server;
use undo::UndoRun;
use volumes::VolumeRecord;

use super::{Scene, all};
use crate::cell::Cell;
use crate::content::records;

/// The undos and releases that have not ended. Large cells are not searched, because this is polled.
pub(crate) fn pending(cell: &Cell) -> Vec<String> {
    if cell.size.large {
        return Vec::new();
    }
    let runs =
        records::<UndoRun>(cell).into_iter().filter(UndoRun::is_running).map(|run| format!("undo {} runs", run.id));
    let entries = records::<BinEntry>(cell).into_iter().filter(|entry| !entry.is_retained());
    runs.chain(entries.map(|entry| format!("{} is {}", entry.id, entry.state.as_str()))).collect()
}

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let Ok(entries) = all::<BinEntry>(scene.reader) else { return vec!["the recycle bin cannot be read".to_owned()] };
    let mut complaints = Vec::new();
    for entry in entries.iter().filter(|entry| entry.is_retained() && entry.needs_erase()) {
        complaints
            .extend(entry.saved_all::<VolumeRecord>().flatten().filter_map(|volume| check_volume(scene, &volume)));
        for holding in &entry.holdings {
            if let (Location::Node(node), Ok(server)) = (&holding.location, entry.saved::<Server>()) {
                complaints.extend(check_root_disk(scene, &server, node));
            }
        }
    }
    for server in scene.servers.values() {
        complaints.extend(check_root_disk(scene, server, server.node.as_deref().unwrap_or("no node")));
    }
    if let Some((node, content)) = &scene.oracle.replaced_disk {
        let retained = entries.iter().filter(|entry| entry.is_retained()).flat_map(BinEntry::saved::<Server>);
        let mut owners = retained.chain(scene.servers.values().cloned()).filter(|it| it.node.as_ref() == Some(node));
        if !owners.any(|server| scene.machine.disk_content(node, server.id.guest()) == Some(*content)) {
            complaints.push(format!("neither a server nor the recycle bin has the replaced disk on {node}"));
        }
    }
    // A resource in the bin accounts for its ports and attachments.
    if entries.iter().all(|entry| entry.id.kind.is_connection()) {
        let missing = scene.oracle.restorable.iter().filter(|key| scene.reader.entry(key).is_none());
        complaints.extend(missing.map(|key| format!("{key} was neither restored nor retained")));
    }
    complaints
}

fn check_volume(scene: &Scene<'_>, volume: &VolumeRecord) -> Option<String> {
    let id = volume.id;
    let found = scene.machine.content(volume.node.as_ref()?, &VolumeLocation { volume: id, pool: volume.pool.clone() });
    let acknowledged = scene.machine.acknowledged(id);
    (found != Some(acknowledged) && !scene.files.damage.volumes.contains(&id))
        .then(|| format!("the deleted volume {id} has the content {found:?}, and not {acknowledged}"))
}

fn check_root_disk(scene: &Scene<'_>, server: &Server, node: &str) -> Option<String> {
    let acknowledged = *scene.oracle.root_disks.get(&server.id.guest())?;
    let found = scene.machine.disk_content(node, server.id.guest());
    (found != Some(acknowledged))
        .then(|| format!("the disk of {} has the content {found:?} on {node}, and not {acknowledged}", server.name))
}
