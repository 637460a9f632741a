//! Chooses the backup from which each server and volume returns after the loss of its site. It reads only a file of records.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

use images::Image;
use serde::{Deserialize, Serialize};
use servers::Server;
use servers::backup_manifest::BackupManifest;
use servers::restart_policy::RestartPolicy;
use store::{Entry, Key};
use store_admin::copy::backup::{BackupError, Reader};
use volumes::{Attachment, VolumeId, VolumeRecord};
use world::Wall;

use crate::inventory::decode;

/// A chosen backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Choice {
    /// Its id.
    pub id: String,
    /// The time of its data, in microseconds since 1970.
    pub taken_us: u64,
    /// Whether the data of a newer one is missing or damaged.
    pub is_fallback: bool,
}

/// A server that had a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedServer {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its backup.
    pub backup: Option<Choice>,
    /// Without one: whether its boot volume has a backup of its own.
    pub has_boot_volume: bool,
    /// Servers with a lower rank start first.
    pub rank: u32,
    /// Its vCPUs.
    pub vcpus: u32,
    /// Its memory.
    pub ram_mib: u64,
    /// The size of all its disks.
    pub disk_gib: u64,
    /// Whether it has a NIC.
    pub has_nic: bool,
}

impl PlannedServer {
    /// Whether it can return.
    pub fn has_data(&self) -> bool {
        self.backup.is_some() || self.has_boot_volume
    }
}

/// A volume or a snapshot that had data on a host, or that has a pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedVolume {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its pool in the lost site.
    pub pool: Option<String>,
    /// Its newest backup.
    pub backup: Option<Choice>,
    /// Whether an operator needs to see it: it is a volume with data that no server's backup has.
    pub is_listed: bool,
}

/// The data that returns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The servers, in their start order.
    pub servers: Vec<PlannedServer>,
    /// The volumes and snapshots.
    pub volumes: Vec<PlannedVolume>,
    /// The number of snapshots, which have no backups.
    pub lost_snapshots: usize,
    /// The number of nodes of the lost site.
    pub nodes: usize,
}

impl Plan {
    /// The pools of the lost site that volumes use.
    pub fn list_pools(&self) -> BTreeSet<&str> {
        self.volumes.iter().filter_map(|volume| volume.pool.as_deref()).collect()
    }
}

/// The records that a plan needs.
pub struct SiteRecords {
    taken: Wall,
    servers: Vec<Server>,
    volumes: BTreeMap<VolumeId, VolumeRecord>,
    attachments: BTreeMap<String, Vec<Attachment>>,
    manifests: BTreeMap<String, Vec<BackupManifest>>,
    /// The times of the complete images, by id.
    images: BTreeMap<String, Wall>,
    nodes: usize,
}

/// A backup, and whether the destination has all its data.
struct Candidate {
    id: String,
    taken: Wall,
    is_intact: bool,
}

impl SiteRecords {
    /// Reads an entire backup of the store.
    ///
    /// # Errors
    /// If it is incomplete, or this release cannot restore it.
    pub fn read(from: impl Read) -> Result<SiteRecords, BackupError> {
        let mut reader = Reader::open(from)?;
        let mut records = SiteRecords {
            taken: reader.header.at,
            servers: Vec::new(),
            volumes: BTreeMap::new(),
            attachments: BTreeMap::new(),
            manifests: BTreeMap::new(),
            images: BTreeMap::new(),
            nodes: 0,
        };
        loop {
            let page = reader.page()?;
            if page.is_empty() {
                return Ok(records);
            }
            page.iter().for_each(|(key, entry)| records.add(key, entry));
        }
    }

    fn add(&mut self, key: &Key, entry: &Entry) {
        if let Some(server) = decode::<Server>(key, entry) {
            self.servers.extend(server.node.is_some().then_some(server));
        } else if let Some(volume) = decode::<VolumeRecord>(key, entry) {
            self.volumes.insert(volume.id, volume);
        } else if let Some(attachment) = decode::<Attachment>(key, entry) {
            self.attachments.entry(attachment.server.to_string()).or_default().push(attachment);
        } else if let Some(manifest) = decode::<BackupManifest>(key, entry) {
            // The copy of the server is large, and is not needed.
            self.manifests
                .entry(manifest.server.to_string())
                .or_default()
                .push(BackupManifest { original: None, ..manifest });
        } else if let Some(image) = decode::<Image>(key, entry) {
            self.images.extend(image.content().map(|_| (image.id.to_string(), image.created)));
        } else if let Some(node) = decode::<placement::Node>(key, entry) {
            self.nodes += usize::from(!node.is_retired());
        }
    }

    /// `lacking` has the ids of the images and backups whose data is missing or damaged.
    pub fn plan(&self, lacking: &BTreeSet<String>) -> Plan {
        let mut candidates: BTreeMap<VolumeId, Vec<Candidate>> = BTreeMap::new();
        for record in self.volumes.values().filter(|record| !record.is_failed_copy) {
            if let (Some(backup), Some(origin)) = (record.as_backup(), &record.image)
                && !origin.sha256.is_empty()
            {
                let taken = backup.snapshot_created.unwrap_or(record.created);
                let is_intact = self.images.contains_key(&origin.image) && !lacking.contains(&origin.image);
                candidates.entry(backup.volume).or_default().push(Candidate {
                    id: record.id.to_string(),
                    taken,
                    is_intact,
                });
            }
        }
        let choices: BTreeMap<VolumeId, Choice> = candidates
            .into_iter()
            .filter_map(|(volume, candidates)| Some((volume, self.choose(candidates)?)))
            .collect();
        let mut covered = BTreeSet::new();
        let mut servers: Vec<PlannedServer> =
            self.servers.iter().map(|server| self.plan_server(server, lacking, &choices, &mut covered)).collect();
        servers.sort_by(|one, other| (one.rank, &one.name).cmp(&(other.rank, &other.name)));
        let describe = |volume: &VolumeRecord| PlannedVolume {
            id: volume.id.to_string(),
            name: volume.name.clone(),
            pool: volume.pool.clone(),
            backup: choices.get(&volume.id).cloned(),
            is_listed: volume.node.is_some()
                && volume.as_volume().is_some()
                && !volume.is_server_disk()
                && !covered.contains(&volume.id),
        };
        Plan {
            servers,
            volumes: self.volumes.values().filter(|it| it.node.is_some() || it.pool.is_some()).map(describe).collect(),
            lost_snapshots: self.volumes.values().filter(|it| it.node.is_some() && it.snapshot_of().is_some()).count(),
            nodes: self.nodes,
        }
    }

    /// Adds the volumes that its backup has to `covered`.
    fn plan_server(
        &self,
        server: &Server,
        lacking: &BTreeSet<String>,
        volume_backups: &BTreeMap<VolumeId, Choice>,
        covered: &mut BTreeSet<VolumeId>,
    ) -> PlannedServer {
        let id = server.id.to_string();
        let manifests = self.manifests.get(&id).map(Vec::as_slice).unwrap_or_default();
        let attached = self.attachments.get(&id).map(Vec::as_slice).unwrap_or_default();
        let describe = |manifest: &BackupManifest| {
            let id = manifest.image.to_string();
            // A server snapshot has a manifest too, whose parts are not backups.
            let is_backup = |part: &VolumeId| self.volumes.get(part).is_some_and(|part| part.as_backup().is_some());
            let taken =
                *self.images.get(&id).filter(|_| manifest.volumes.iter().all(|part| is_backup(&part.backup)))?;
            Some(Candidate { is_intact: !lacking.contains(&id), id, taken })
        };
        let backup = self.choose(manifests.iter().filter_map(describe).collect());
        let chosen =
            manifests.iter().filter(|manifest| backup.as_ref().is_some_and(|it| it.id == manifest.image.to_string()));
        let in_backup = chosen.flat_map(|manifest| &manifest.volumes).map(|part| part.attachment.volume);
        covered.extend(in_backup.filter(|volume| attached.iter().any(|it| it.volume == *volume)));
        let volumes = attached.iter().filter_map(|it| self.volumes.get(&it.volume)).filter(|it| !it.is_server_disk());
        PlannedServer {
            id,
            name: server.name.clone(),
            has_boot_volume: server.boots_from_volume()
                && attached.iter().any(|it| it.is_root && volume_backups.contains_key(&it.volume)),
            backup,
            rank: RestartPolicy::of(&server.metadata).rank(),
            vcpus: server.flavor.vcpus,
            ram_mib: server.flavor.ram_mib,
            disk_gib: volumes.map(|volume| volume.gib).sum::<u64>()
                + server.flavor.disk_gib
                + server.flavor.ephemeral_gib,
            has_nic: !server.nics.is_empty(),
        }
    }

    /// The newest intact one. A date after that of the records is wrong, and counts as the oldest.
    fn choose(&self, mut candidates: Vec<Candidate>) -> Option<Choice> {
        let limit = self.taken + std::time::Duration::from_secs(3600);
        candidates.sort_by_key(|it| (limit.is_before(it.taken), std::cmp::Reverse(it.taken.sort_key())));
        let position = candidates.iter().position(|it| it.is_intact)?;
        let Candidate { id, taken, .. } = candidates.swap_remove(position);
        Some(Choice { id, taken_us: taken.as_micros(), is_fallback: position > 0 })
    }
}
