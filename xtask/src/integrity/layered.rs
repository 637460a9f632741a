//! The scenario `layered`: live migrations of a huge, sparse volume with a snapshot, under writes and discards.
//!
//! A mirror first scans the top layer for data. Some releases of QEMU miss the writes during that scan. And a small
//! discard can mark a cluster whose data is in a lower layer, which the mirror must not take for a hole.

use std::time::Duration;

use serde_json::json;

use super::disk::{Disk, Geometry};
use super::server::Guest;
use super::site::{NODES, Site};
use super::tally::Category;

const ROUNDS: usize = 3;
const VOLUME_GIB: u64 = 500;
/// The part of a disk that one L2 table of qcow2 maps.
const TABLE_SPAN: usize = 512 << 20;
const CLUSTER_BLOCKS: usize = 16;
/// The scan passes these clusters first. They are so many that most writes allocate one in the top layer.
const GEOMETRY: Geometry = Geometry { extents: 1024, extent_slots: 2, stride: 64 << 10, hot_extents: 1024 };
const WRITE_INTERVAL: Duration = Duration::from_millis(5);

pub(super) fn run(site: &Site, seed: u64) -> anyhow::Result<()> {
    let guest = Guest::boot(&site.api, NODES[0], seed, WRITE_INTERVAL)?;
    let disk = Disk::empty(&site.api.create("volume", json!({ "size": VOLUME_GIB }))?, GEOMETRY);
    guest.attach(&disk)?;
    guest.lock().fill(&disk, 1)?;
    let tables = (0..VOLUME_GIB << 30).step_by(TABLE_SPAN);
    let discards: Vec<String> = tables.map(|offset| format!("discard:{offset}:{CLUSTER_BLOCKS}")).collect();
    for _ in 0..ROUNDS {
        let mut session = guest.lock();
        let snapshot = site.api.create("snapshot", json!({ "volume_id": disk.id, "force": true }))?;
        // Each discard adds a table to the top layer. After a new attachment, the scan must read them from the disk.
        session.send(&disk, &discards)?;
        drop(session);
        guest.detach(&disk)?;
        guest.attach(&disk)?;
        guest.server.migrate_live(guest.server.list_other_nodes()?[0])?;
        site.tally.record(Category::Operation, "live migration", "");
        guest.lock().verify_all()?;
        site.api.delete("snapshot", &snapshot)?;
        site.cell.purge_bin();
    }
    site.await_clean_audit()
}
