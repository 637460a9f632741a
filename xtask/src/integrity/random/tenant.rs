//! A tenant: one guest with its volumes, snapshots and backups. Between steps, the guest writes to all the volumes.

use std::sync::Arc;
use std::time::Duration;

use harness::SeededRng;
use serde_json::json;

use crate::integrity::api::{Api, read_text};
use crate::integrity::block;
use crate::integrity::bucket::Bucket;
use crate::integrity::disk::{Content, Disk, Geometry};
use crate::integrity::server::Guest;
use crate::integrity::site::{Backend, NODES, Site, find_qemus};
use crate::integrity::tally::Category;

const WRITE_INTERVAL: Duration = Duration::from_millis(80);
/// Leaves some clusters of a new volume unallocated.
const FILL_STEP: usize = 11;

/// The reason why a step had no effect. It is not a finding.
#[derive(Debug)]
pub(super) struct Skip(pub(super) String);

impl std::fmt::Display for Skip {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// A snapshot or a backup.
#[derive(Clone)]
pub(super) struct VolumeCopy {
    pub(super) id: String,
    pub(super) volume: String,
    pub(super) placement: Placement,
    pub(super) content: Content,
}

/// The size and location of a disk, which drains change too.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Placement {
    pub(super) gib: u64,
    pub(super) backend: Backend,
    /// The node of a local volume.
    pub(super) node: Option<&'static str>,
    /// Whether that node exports it over NBD.
    pub(super) is_remote: bool,
}

impl Placement {
    pub(super) fn describe(self) -> &'static str {
        if self.is_remote { "remote" } else { self.backend.name() }
    }
}

pub(super) struct Tenant<'a> {
    pub(super) site: &'a Site,
    pub(super) api: &'a Api,
    pub(super) bucket: &'a Bucket,
    pub(super) guest: Guest<'a>,
    pub(super) rng: SeededRng,
    pub(super) volumes: Vec<Arc<Disk>>,
    /// The oldest is first, as in `backups`.
    pub(super) snapshots: Vec<VolumeCopy>,
    pub(super) backups: Vec<VolumeCopy>,
    pub(super) operations: usize,
    pub(super) faults: usize,
}

impl<'a> Tenant<'a> {
    pub(super) fn start(site: &'a Site, bucket: &'a Bucket, node: &str, seed: u64) -> anyhow::Result<Tenant<'a>> {
        let mut tenant = Tenant {
            site,
            api: &site.api,
            bucket,
            guest: Guest::boot(&site.api, node, seed, WRITE_INTERVAL)?,
            rng: SeededRng::new(seed),
            volumes: Vec::new(),
            snapshots: Vec::new(),
            backups: Vec::new(),
            operations: 0,
            faults: 0,
        };
        for backend in Backend::ALL {
            tenant.create_volume(backend)?;
        }
        Ok(tenant)
    }

    pub(super) fn choose<T: Clone>(&mut self, candidates: &[T]) -> T {
        candidates[self.rng.below(candidates.len())].clone()
    }

    pub(super) fn choose_volume(&mut self) -> Arc<Disk> {
        self.choose(&self.volumes.clone())
    }

    pub(super) fn count_operation(&mut self, name: &str, details: &str) {
        self.operations += 1;
        self.site.tally.record(Category::Operation, name, details);
    }

    pub(super) fn count_on_volume(&mut self, name: &str, disk: &Disk) -> anyhow::Result<()> {
        self.count_operation(&format!("{name}: {}", self.locate(disk)?.describe()), &disk.id);
        Ok(())
    }

    pub(super) fn count_fault(&mut self, name: &str, details: &str) {
        self.faults += 1;
        self.site.tally.record(Category::Fault, name, details);
    }

    pub(super) fn locate(&self, disk: &Disk) -> anyhow::Result<Placement> {
        if disk.id == block::ROOT_DISK {
            return Ok(Placement { gib: 1, backend: Backend::Local, node: None, is_remote: false });
        }
        let volume = self.api.settle("volume", &disk.id)?;
        let host = read_text(&volume, "/os-vol-host-attr:host")?;
        let node = NODES.into_iter().find(|node| host.starts_with(node));
        let backend = match node {
            Some(_) => Backend::Local,
            None if host.contains(Backend::Nfs.name()) => Backend::Nfs,
            None => Backend::Ceph,
        };
        let is_remote = node.is_some() && !find_qemus(&disk.id).is_empty();
        Ok(Placement { gib: volume["size"].as_u64().unwrap_or_default(), backend, node, is_remote })
    }

    pub(super) fn find_volumes(&self, is_match: impl Fn(Placement) -> bool) -> anyhow::Result<Vec<Arc<Disk>>> {
        let mut matches = Vec::new();
        for disk in &self.volumes {
            if is_match(self.locate(disk)?) {
                matches.push(Arc::clone(disk));
            }
        }
        Ok(matches)
    }

    /// Finds or creates a volume on the server's own node.
    pub(super) fn provide_local_volume(&mut self) -> anyhow::Result<Arc<Disk>> {
        let local = self.find_volumes(|placement| placement.backend == Backend::Local && !placement.is_remote)?;
        if local.is_empty() { self.create_volume(Backend::Local) } else { Ok(self.choose(&local)) }
    }

    fn create_volume(&mut self, backend: Backend) -> anyhow::Result<Arc<Disk>> {
        let id = self.api.create("volume", json!({ "size": 1, "volume_type": backend.name() }))?;
        let disk = Disk::empty(&id, Geometry::SMALL);
        self.adopt("create", &disk)?;
        self.guest.lock().fill(&disk, FILL_STEP)?;
        Ok(disk)
    }

    /// Attaches and verifies a new volume, and counts the operation that has created it.
    pub(super) fn adopt(&mut self, operation: &str, disk: &Arc<Disk>) -> anyhow::Result<()> {
        self.attach(disk)?;
        self.volumes.push(Arc::clone(disk));
        self.count_on_volume(operation, disk)
    }

    pub(super) fn attach(&mut self, disk: &Arc<Disk>) -> anyhow::Result<()> {
        self.guest.attach(disk)?;
        self.count_on_volume("attach", disk)
    }

    pub(super) fn detach(&mut self, disk: &Disk) -> anyhow::Result<()> {
        let placement = self.locate(disk)?;
        self.guest.detach(disk)?;
        self.count_operation(&format!("detach: {}", placement.describe()), &disk.id);
        Ok(())
    }

    /// Detaches a volume for `action`. The attachment afterwards verifies it.
    pub(super) fn while_detached(
        &mut self,
        disk: &Arc<Disk>,
        action: impl FnOnce(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.detach(disk)?;
        match action(self) {
            Err(finding) if !finding.is::<Skip>() => Err(finding),
            result => self.attach(disk).and(result),
        }
    }
}
