//! Sums the sizes in audit log entries over a period. Pure.
//!
//! Each resource has a history of samples, ordered by store revision, since the writers' clocks may disagree. Its size
//! before the first sample is that sample's previous size or, for an inventory item, its own. So any one complete
//! inventory at or after the period's start suffices, with all changes from the start up to it. Entries may come in any
//! order, and more than once.

use std::collections::{BTreeMap, BTreeSet};

use audit_log::{Entry, Usage};
use proto::usage::v1::{ProjectUsage, Total};
use world::Wall;
use world::ids::uuid::Uuid;

use crate::size::{GIB, ResourceType};

const HOUR_US: f64 = 3_600_000_000.0;

/// A size in compact form: a month may have millions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Amounts {
    resource_type: ResourceType,
    /// An index into [`Ledger::projects`].
    project: u32,
    vcpus: u32,
    memory_mib: u32,
    bytes: u64,
}

/// A resource's size from a time on; `None`: it is not billable.
#[derive(Clone, Copy, Debug)]
struct Sample {
    /// The table and the id. Users choose the ids of images, so an id alone is not unique.
    resource: (ResourceType, Uuid),
    revision: u64,
    /// At equal revisions, an inventory item precedes a change.
    is_change: bool,
    at_us: u64,
    previous: Option<Amounts>,
    size: Option<Amounts>,
}

/// An inventory of which some batches are missing so far.
#[derive(Default)]
struct PartialInventory {
    batches: BTreeSet<u32>,
    last: Option<u32>,
    samples: Vec<Sample>,
}

/// A project's id, and its newest name with the time of that entry.
struct Project {
    id: String,
    name: (u64, String),
}

/// Sums of sizes times microseconds. Integers, so that the result does not depend on the order.
#[derive(Default)]
struct Sums {
    count: u64,
    /// The last resource that was counted.
    counted: Option<Uuid>,
    time: u128,
    vcpus: u128,
    memory_mib: u128,
    bytes: u128,
}

#[derive(Default)]
pub(crate) struct Ledger {
    samples: Vec<Sample>,
    /// By the time at which each began.
    partial: BTreeMap<u64, PartialInventory>,
    has_inventory: bool,
    projects: Vec<Project>,
    project_indexes: BTreeMap<String, u32>,
}

impl Ledger {
    pub(crate) fn add(&mut self, entry: &Entry) {
        let Some(batch) = &entry.inventory else {
            let changes = self.samples_of(&entry.usage, entry.at_us, true);
            self.samples.extend(changes);
            return;
        };
        let items = self.samples_of(&entry.usage, entry.at_us, false);
        let inventory = self.partial.entry(batch.began_us).or_default();
        inventory.samples.extend(items);
        inventory.batches.insert(batch.number);
        inventory.last = inventory.last.or(batch.is_last.then_some(batch.number));
        if inventory.last.is_some_and(|last| inventory.batches.range(..=last).count() > last as usize) {
            self.samples.append(&mut inventory.samples);
            self.has_inventory = true;
        }
    }

    /// Adds a part of the cell's current state, which stands in for a missing inventory.
    pub(crate) fn add_current(&mut self, items: &[Usage], now: Wall) {
        let items = self.samples_of(items, now.as_micros(), false);
        self.samples.extend(items);
    }

    /// Whether all batches of an inventory were added.
    pub(crate) fn has_inventory(&self) -> bool {
        self.has_inventory
    }

    fn samples_of(&mut self, items: &[Usage], at_us: u64, is_change: bool) -> Vec<Sample> {
        let sample = |item: &Usage| {
            let resource = item.resource.as_ref()?;
            let resource = (ResourceType::named(&resource.r#type)?.table(), resource.id.parse().ok()?);
            let size = self.amounts(item, at_us);
            let previous = if is_change { item.previous.as_ref().and_then(|it| self.amounts(it, at_us)) } else { size };
            Some(Sample { resource, revision: item.revision, is_change, at_us, previous, size })
        };
        items.iter().filter_map(sample).collect()
    }

    fn amounts(&mut self, item: &Usage, at_us: u64) -> Option<Amounts> {
        let resource = item.resource.as_ref().filter(|_| !item.ended)?;
        let project = match self.project_indexes.get(&resource.project_id) {
            Some(known) => *known,
            None => {
                let index = u32::try_from(self.projects.len()).ok()?;
                self.projects.push(Project { id: resource.project_id.clone(), name: (0, String::new()) });
                self.project_indexes.insert(resource.project_id.clone(), index);
                index
            }
        };
        let (named_us, name) = &mut self.projects[project as usize].name;
        if at_us >= *named_us && !item.project_name.is_empty() {
            *named_us = at_us;
            name.clone_from(&item.project_name);
        }
        let narrow = |amount: u64| u32::try_from(amount).unwrap_or(u32::MAX);
        let (vcpus, memory_mib) = (narrow(item.vcpus), narrow(item.memory_mib));
        Some(Amounts {
            resource_type: ResourceType::named(&resource.r#type)?,
            project,
            vcpus,
            memory_mib,
            bytes: item.bytes,
        })
    }

    /// The usage of each project that has any between `from` and `until`.
    pub(crate) fn totals(mut self, from: Wall, until: Wall) -> Vec<ProjectUsage> {
        let until = until.later(from).as_micros();
        let from = from.as_micros();
        self.samples.sort_unstable_by_key(|sample| (sample.resource, sample.revision, sample.is_change));
        let mut sums: BTreeMap<(u32, ResourceType), Sums> = BTreeMap::new();
        for history in self.samples.chunk_by(|one, other| one.resource == other.resource) {
            let (_, id) = history[0].resource;
            let mut accrue = |size: Option<Amounts>, start: u64, end: u64| {
                // Within the period, a life that is shorter than the clocks' skew still counts as a resource.
                if let Some(size) = size.filter(|_| start < end || (from < start && start < until)) {
                    sums.entry((size.project, size.resource_type)).or_default().add(id, size, end - start);
                }
            };
            let (mut size, mut start) = (history[0].previous, from);
            for sample in history {
                if sample.size != size {
                    let end = sample.at_us.clamp(start, until);
                    accrue(size, start, end);
                    (size, start) = (sample.size, end);
                }
            }
            accrue(size, start, until);
        }
        let mut projects: BTreeMap<u32, ProjectUsage> = BTreeMap::new();
        for ((index, resource_type), sums) in sums {
            let Project { id, name: (_, name) } = &self.projects[index as usize];
            let new = || ProjectUsage { id: id.clone(), name: name.clone(), ..ProjectUsage::default() };
            let project = projects.entry(index).or_insert_with(new);
            let total = match resource_type {
                ResourceType::FloatingIp => &mut project.floating_ips,
                ResourceType::Image => &mut project.images,
                ResourceType::Balancer => &mut project.load_balancers,
                ResourceType::Server => &mut project.servers,
                ResourceType::Volume => &mut project.volumes,
                ResourceType::Snapshot => &mut project.snapshots,
                ResourceType::Backup => &mut project.backups,
            };
            *total = Some(sums.total());
        }
        projects.into_values().collect()
    }
}

impl Sums {
    fn add(&mut self, id: Uuid, size: Amounts, micros: u64) {
        let micros = u128::from(micros);
        self.count += u64::from(self.counted.replace(id) != Some(id));
        self.time += micros;
        self.vcpus += u128::from(size.vcpus) * micros;
        self.memory_mib += u128::from(size.memory_mib) * micros;
        self.bytes = self.bytes.saturating_add(u128::from(size.bytes) * micros);
    }

    fn total(&self) -> Total {
        Total {
            count: self.count,
            hours: self.time as f64 / HOUR_US,
            vcpu_hours: self.vcpus as f64 / HOUR_US,
            memory_gib_hours: self.memory_mib as f64 / 1024.0 / HOUR_US,
            storage_gib_hours: self.bytes as f64 / GIB as f64 / HOUR_US,
        }
    }
}
