//! The capacity that resources need in the cell, and the downtime of their cutover. Pure.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::Value;

use crate::cell::Capacity;
use crate::copy::Disk;
use crate::document::{Document, Inventory, ItemKind};
use crate::handover;

/// The time for fencing, adopting and activating.
const HANDOVER_SECONDS: u64 = 15;
/// The assumed throughput of all copies together: a 1 Gbit/s link.
const COPY_MIB_PER_SECOND: u64 = 100;
/// A disk is copied into Glance, from there to the cell, and then to its node.
const COPY_TRANSFERS: u64 = 3;

/// The capacity for a set of resources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Demand {
    /// The servers that a cutover reboots.
    pub running_servers: u64,
    /// Of all servers but shelved ones.
    pub vcpus: u64,
    /// Of the same servers.
    pub memory_mib: u64,
    /// Root, ephemeral and swap disks on nodes.
    pub disk_gib: u64,
    /// Root disks and volumes that stay in their Ceph pools.
    pub adopted_gib: u64,
    /// Root disks and volumes that are copied during the downtime.
    pub copied_gib: u64,
    /// Snapshots that are copied before it.
    pub snapshot_gib: u64,
    /// The data of images.
    pub image_bytes: u64,
}

impl Demand {
    pub(super) fn add(&mut self, other: &Demand) {
        self.running_servers += other.running_servers;
        self.vcpus += other.vcpus;
        self.memory_mib += other.memory_mib;
        self.disk_gib += other.disk_gib;
        self.adopted_gib += other.adopted_gib;
        self.copied_gib += other.copied_gib;
        self.snapshot_gib += other.snapshot_gib;
        // A tenant can declare any size for an image.
        self.image_bytes = self.image_bytes.saturating_add(other.image_bytes);
    }

    /// Only a warning: nodes can join between cutovers, and each cutover claims its capacity before the downtime.
    pub(super) fn warn_of_shortage(&self, free: &Capacity) -> Vec<String> {
        let warn = |needed: u64, free: u64, unit: &str| {
            (needed > free)
                .then(|| format!("The servers need {needed} {unit}, but the cell has {free} free. Add nodes."))
        };
        let warnings = [
            warn(self.vcpus, free.vcpus, "vCPUs"),
            warn(self.memory_mib, free.memory_mib, "MiB of memory"),
            warn(self.disk_gib, free.disk_gib, "GiB of local disk"),
        ];
        warnings.into_iter().flatten().collect()
    }
}

/// The time for which a group's servers are off, in addition to the shutdown and the boot of their guests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Downtime {
    /// The whole time.
    pub seconds: u64,
    /// The part of it in which disks are copied.
    pub copy_seconds: u64,
}

impl Downtime {
    pub(super) fn estimate(demand: &Demand) -> Option<Downtime> {
        let copy_seconds = (demand.copied_gib * 1024 * COPY_TRANSFERS).div_ceil(COPY_MIB_PER_SECOND);
        (demand.running_servers > 0).then_some(Downtime { seconds: HANDOVER_SECONDS + copy_seconds, copy_seconds })
    }
}

pub(super) fn list_assumptions() -> Vec<String> {
    vec![
        "A group's servers stop together, and wait for the slowest shutdown and for all copies.".to_owned(),
        format!(
            "The handover takes {HANDOVER_SECONDS} s. Hundreds of ports or a slow source extend it; adopted data does not."
        ),
        format!("A copied disk is full, and is transferred {COPY_TRANSFERS} times at {COPY_MIB_PER_SECOND} MiB/s."),
        "Root disks in Ceph count as copied unless --nova-pool names their pool.".to_owned(),
    ]
}

/// Measures the documents of one inventory.
pub(super) struct Estimator {
    copied: BTreeSet<Disk>,
}

impl Estimator {
    pub(super) fn new(inventory: &Inventory) -> Estimator {
        let roots = handover::compute::disks_to_copy(inventory);
        Estimator { copied: roots.into_iter().chain(handover::volume::disks_to_copy(inventory)).collect() }
    }

    pub(super) fn measure(&self, document: &Document) -> Demand {
        let size = &document.body["size"];
        let id = document.id.clone();
        let none = Demand::default();
        if document.kind == ItemKind::Server {
            self.measure_server(document)
        } else if document.kind == ItemKind::Image {
            Demand { image_bytes: size.as_u64().unwrap_or(0), ..none }
        } else if document.kind == ItemKind::Volume {
            self.measure_disk(&Disk::Volume { id }, read_size(size))
        } else if document.kind == ItemKind::Snapshot && self.copied.contains(&Disk::Snapshot { id }) {
            Demand { snapshot_gib: read_size(size), ..none }
        } else {
            none
        }
    }

    fn measure_disk(&self, disk: &Disk, gib: u64) -> Demand {
        if self.copied.contains(disk) {
            Demand { copied_gib: gib, ..Demand::default() }
        } else {
            Demand { adopted_gib: gib, ..Demand::default() }
        }
    }

    fn measure_server(&self, server: &Document) -> Demand {
        let body = &server.body;
        if body["status"] == "SHELVED_OFFLOADED" {
            return Demand::default();
        }
        let flavor = &body["flavor"];
        let root = self.measure_disk(&Disk::Root { server: server.id.clone() }, measure_root(body));
        Demand {
            running_servers: u64::from(body["status"] == "ACTIVE"),
            vcpus: read_size(&flavor["vcpus"]),
            memory_mib: read_size(&flavor["ram"]),
            disk_gib: root.copied_gib + read_size(&flavor["ephemeral"]) + read_size(&flavor["swap"]).div_ceil(1024),
            ..root
        }
    }
}

/// The size of the root disk in GiB, unless that is a volume.
fn measure_root(server: &Value) -> u64 {
    if server["mainstay:attachments"].as_array().into_iter().flatten().any(|attachment| attachment["is_root"] == true) {
        return 0;
    }
    // With a flavor's disk of zero, it has the size of the image.
    let image_bytes = server["mainstay:image"]["virtual_size"].as_str().and_then(|text| text.parse::<u64>().ok());
    read_size(&server["flavor"]["disk"]).max(image_bytes.unwrap_or(0).div_ceil(1 << 30))
}

/// Nova and Cinder store sizes in 32 bits, so that sums cannot overflow.
fn read_size(value: &Value) -> u64 {
    value.as_u64().unwrap_or(0).min(u32::MAX.into())
}
