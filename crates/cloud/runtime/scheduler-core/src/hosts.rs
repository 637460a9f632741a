//! The table of hosts: the free resources and properties of each, in columns.
//!
//! It receives facts about nodes, providers, aggregates and servers, in any order and possibly twice ([`Changes`]), and
//! is consistent again when [`Hosts::change`] returns. A host is a tree of providers. Its capacity for a resource class
//! is that of the provider with the most free, because a claim allocates each class from one provider.

mod aggregates;
mod facts;
mod groups;
mod guests;
mod names;
mod parts;
mod positions;
mod shapes;
pub mod specs;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use crate::columns::{Columns, Mark, Number, Row};
use ipnet::IpNet;

use crate::input::{Absence, Aggregate, Id, Node, Provider, Server};
use aggregates::Aggregates;
use facts::Facts;
use guests::{Guest, Guests};
use names::Names;
use parts::ProviderTable;
use positions::{Positions, Relocations};
use shapes::Shapes;

pub(crate) use groups::Shortage;
pub(crate) use guests::{hash_project, image_id};

/// Classes that nearly every host has and every server uses, stored in columns. Their numbers come first.
pub(crate) const MAIN: [&str; 3] = ["VCPU", "MEMORY_MB", "DISK_GB"];
/// The number of `DISK_GB`.
pub(crate) const DISK: usize = 2;

/// A host's number, valid in this table and its copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostNo(pub(crate) u32);

/// Amounts by class number, valid in one table and its copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Amounts(pub(crate) Vec<(u32, u64)>);

/// An allocation on a host, by provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostAllocation {
    host: u32,
    from: Vec<(u32, u32, u64)>,
}

/// Which part of a host's row must be rewritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
enum Staleness {
    #[default]
    Nothing,
    /// Its free capacity.
    Capacity,
    Everything,
}

#[derive(Clone, Debug)]
pub(crate) struct Host {
    hash: u64,
    /// Its position; `None` if no node has its name.
    position: Option<u32>,
    provider: Option<Id>,
    pub(crate) zone: u32,
    pub(crate) disabled: Option<Arc<str>>,
    pub(crate) is_broken: bool,
    pub(crate) is_spare: bool,
    pub(crate) address: Option<IpAddr>,
    /// The marks of its physical networks, and of VLANs on them.
    uplinks: Box<[Mark]>,
    pub(crate) absence: Option<Arc<Absence>>,
    pub(crate) parts: Box<[u32]>,
    pub(crate) facts: Arc<[Mark]>,
    pub(crate) traits: u32,
    /// The size of its disks in the recycle bin, which have no claims.
    retained_gib: u64,
    stale: Staleness,
}

/// A host's capacity for a class: that of the provider that can supply most to one claim. Also used for the columns
/// that store it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Capacity<N = u64> {
    /// The free amount.
    pub(crate) free: N,
    /// The maximum amount of one claim.
    pub(crate) unit: N,
    /// The total amount.
    pub(crate) size: N,
}

/// The free and total amounts of each main class, summed over a zone's hosts.
pub(crate) type ZoneCapacity = [(u64, u64); MAIN.len()];

/// The table.
#[derive(Clone, Debug)]
pub struct Hosts {
    pub(crate) columns: Columns,
    rows: Vec<Row>,
    pub(crate) positions: Positions,
    names: Names,
    hosts: Vec<Host>,
    /// The host of each node provider.
    nodes: BTreeMap<Id, u32>,
    parts: ProviderTable,
    classes: Names,
    zones: Names,
    pub(crate) zone_capacities: Vec<ZoneCapacity>,
    pub(crate) capacities: [Capacity<Number>; MAIN.len()],
    /// The free disk space that the recycle bin does not occupy.
    pub(crate) vacant_disk: Number,
    pub(crate) facts: Facts,
    shapes: Shapes,
    pub(crate) aggregates: Aggregates,
    pub(crate) guests: Guests,
    /// The largest number of traits that any host has had.
    pub(crate) traits_max: u32,
    stale: Vec<u32>,
}

impl Default for Hosts {
    fn default() -> Hosts {
        let mut columns = Columns::new();
        let (facts, mut classes) = (Facts::new(&mut columns), Names::default());
        let capacities = MAIN.map(|class| {
            classes.number(class);
            Capacity { free: columns.number(), unit: columns.number(), size: columns.number() }
        });
        let mut hosts = Hosts {
            vacant_disk: columns.number(),
            columns,
            rows: Vec::new(),
            positions: Positions::default(),
            names: Names::default(),
            hosts: Vec::new(),
            nodes: BTreeMap::new(),
            parts: ProviderTable::default(),
            classes,
            zones: Names::default(),
            zone_capacities: Vec::new(),
            capacities,
            facts,
            shapes: Shapes::default(),
            aggregates: Aggregates::default(),
            guests: Guests::default(),
            traits_max: 0,
            stale: Vec::new(),
        };
        // Hosts without a zone are in the unnamed zone.
        hosts.zones.number("");
        hosts.zone_capacities.push(ZoneCapacity::default());
        hosts.add_rows();
        hosts
    }
}

impl Hosts {
    /// How many hosts there are.
    pub fn len(&self) -> usize {
        self.positions.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Applies the changes that `apply` makes.
    pub fn change(&mut self, apply: impl FnOnce(&mut Changes<'_>)) {
        apply(&mut Changes(self));
        while let Some(host) = self.stale.pop() {
            match std::mem::take(&mut self.hosts[host as usize].stale) {
                Staleness::Nothing => {}
                Staleness::Capacity => self.write_capacity(host),
                Staleness::Everything => self.refresh(host),
            }
        }
    }

    /// The host of this name.
    pub fn find(&self, name: &str) -> Option<HostNo> {
        self.names.find(name).filter(|host| self.host(*host).position.is_some()).map(HostNo)
    }

    /// Its name.
    pub fn name(&self, host: HostNo) -> &Arc<str> {
        self.names.name(host.0)
    }

    /// Every host, in position order.
    pub fn iter(&self) -> impl Iterator<Item = HostNo> {
        (0..self.positions.end()).filter_map(|position| self.positions.get(position)).map(HostNo)
    }

    /// Converts `resources` to this table's class numbers.
    ///
    /// # Errors
    /// The name of a class that no host has ever had.
    pub fn amounts(&self, resources: &BTreeMap<String, u64>) -> Result<Amounts, String> {
        let wanted = resources.iter().filter(|(_, amount)| **amount > 0);
        let number = |class: &String| self.classes.find(class).ok_or_else(|| class.clone());
        let mut amounts =
            wanted.map(|(class, amount)| Ok((number(class)?, *amount))).collect::<Result<Vec<_>, String>>()?;
        amounts.sort_unstable();
        Ok(Amounts(amounts))
    }

    /// Whether a host has capacity for `amounts`.
    pub fn fits(&self, host: HostNo, amounts: &Amounts) -> bool {
        fits(self.host(host.0), &self.parts, amounts)
    }

    /// How many times `amounts` fits on a host, ignoring unit constraints.
    pub fn times(&self, host: HostNo, amounts: &Amounts) -> u64 {
        let times = amounts.0.iter().map(|(class, amount)| self.capacity(host.0, *class).free / amount);
        times.min().unwrap_or_default()
    }

    /// Whether a host has any allocations.
    pub fn is_in_use(&self, host: HostNo) -> bool {
        self.row(host.0).is_some_and(|row| self.columns.has(row, self.facts.in_use))
    }

    /// Allocates `amounts` on a host as a claim would: from its own provider where possible, otherwise from its
    /// descendants.
    pub fn allocate(&mut self, host: HostNo, amounts: &Amounts) -> Option<HostAllocation> {
        let parts = &self.host(host.0).parts;
        let supplier = |(class, amount): &(u32, u64)| {
            let able = |part: &&u32| {
                self.parts.get(**part).inventory(*class).is_some_and(|inventory| inventory.can_allocate(*amount))
            };
            parts.iter().find(able).map(|part| (*part, *class, *amount))
        };
        let from = amounts.0.iter().map(supplier).collect::<Option<Vec<_>>>()?;
        let taken = HostAllocation { host: host.0, from };
        self.reapply(&taken);
        Some(taken)
    }

    /// Applies an allocation made on a copy of this table, regardless of capacity.
    pub fn reapply(&mut self, taken: &HostAllocation) {
        for (part, class, amount) in &taken.from {
            self.parts.get_mut(*part).inventory_mut(*class).used += amount;
        }
        self.write_capacity(taken.host);
    }

    /// Releases an allocation.
    pub fn release(&mut self, taken: &HostAllocation) {
        for (part, class, amount) in &taken.from {
            let used = &mut self.parts.get_mut(*part).inventory_mut(*class).used;
            *used = used.saturating_sub(*amount);
        }
        self.write_capacity(taken.host);
    }

    /// Whether the hosts with capacity for `amounts` are tracked by a mark.
    pub fn has_shape(&self, amounts: &Amounts) -> bool {
        self.shapes.find(amounts).is_some()
    }

    /// Starts tracking the hosts with capacity for `amounts`: for frequently requested sizes. Costs one pass over the
    /// hosts, and changes no decision.
    pub fn add_shape(&mut self, amounts: &Amounts) {
        if self.has_shape(amounts) {
            return;
        }
        let mark = self.shapes.add(&mut self.columns, amounts);
        for position in 0..self.rows.len() {
            let fits = self.positions.get(position).is_some_and(|host| fits(self.host(host), &self.parts, amounts));
            self.columns.set_mark(self.rows[position], mark, fits);
        }
    }

    pub(crate) fn host(&self, host: u32) -> &Host {
        &self.hosts[host as usize]
    }

    pub(crate) fn row_at(&self, position: usize) -> Row {
        self.rows[position]
    }

    /// The number of a name that has been seen, whether or not the host still exists.
    pub(crate) fn number(&self, name: &str) -> Option<u32> {
        self.names.find(name)
    }

    pub(crate) fn row(&self, host: u32) -> Option<Row> {
        self.host(host).position.map(|position| self.rows[position as usize])
    }

    pub(crate) fn class(&self, class: &str) -> Option<u32> {
        self.classes.find(class)
    }

    /// Whether the address of a host is in `range`.
    pub(crate) fn is_near(&self, host: u32, range: &IpNet) -> bool {
        self.host(host).address.is_some_and(|address| range.contains(&address))
    }

    /// Whether a claim of `disk_gib` would make the recycle bin release disks of a host.
    pub(crate) fn displaces_retained(&self, row: Row, disk_gib: u64) -> bool {
        self.columns.amount(row, self.vacant_disk) < disk_gib
    }

    pub(crate) fn zone_of(&self, host: u32) -> &Arc<str> {
        self.zones.name(self.host(host).zone)
    }

    pub(crate) fn shape(&self, amounts: &Amounts) -> Option<Mark> {
        self.shapes.find(amounts)
    }

    /// A host's capacity for `class`.
    pub(crate) fn capacity(&self, host: u32, class: u32) -> Capacity {
        let parts = self.host(host).parts.iter().filter_map(|part| self.parts.get(*part).inventory(class));
        let capacities = parts.map(|inventory| Capacity {
            free: inventory.free(),
            unit: inventory.max_unit,
            size: inventory.capacity,
        });
        capacities
            .max_by_key(|capacity| (capacity.free.min(capacity.unit), capacity.size, capacity.free))
            .unwrap_or_default()
    }

    fn mark_stale(&mut self, host: u32, staleness: Staleness) {
        let stale = &mut self.hosts[host as usize].stale;
        if *stale == Staleness::Nothing {
            self.stale.push(host);
        }
        *stale = staleness.max(*stale);
    }

    /// The number of the host with this name, assigned on first use.
    fn intern(&mut self, name: &str) -> u32 {
        let number = self.names.number(name);
        if number as usize == self.hosts.len() {
            self.hosts.push(Host {
                hash: positions::order(name),
                position: None,
                provider: None,
                zone: 0,
                disabled: None,
                is_broken: false,
                is_spare: false,
                address: None,
                uplinks: Box::default(),
                absence: None,
                parts: Box::default(),
                facts: Arc::default(),
                traits: 0,
                retained_gib: 0,
                stale: Staleness::Nothing,
            });
        }
        number
    }

    /// Rewrites a host's row after it was added, changed or removed.
    fn refresh(&mut self, host: u32) {
        self.clear_row(host);
        self.rebuild(host);
        let (position, exists) = (self.host(host).position, self.host(host).provider.is_some());
        let order = |host: u32| (self.hosts[host as usize].hash, &**self.names.name(host));
        let moved = match position {
            None if exists => self.positions.insert(host, order),
            Some(position) if !exists => {
                let moved = self.positions.remove(position as usize, order);
                self.hosts[host as usize].position = None;
                moved
            }
            Some(_) => return self.write(host),
            None => return,
        };
        self.apply_positions(&moved);
    }

    fn apply_positions(&mut self, moved: &Relocations) {
        moved.iter().for_each(|(host, _)| self.clear_row(*host));
        self.add_rows();
        for (host, position) in moved {
            self.hosts[*host as usize].position = u32::try_from(*position).ok();
            self.write(*host);
        }
    }

    fn add_rows(&mut self) {
        while self.rows.len() < self.positions.end() {
            self.rows.push(self.columns.insert());
        }
    }

    /// Recomputes a host's providers and marks.
    fn rebuild(&mut self, number: u32) {
        let provider = self.host(number).provider;
        let is_other = |id: &Id| self.nodes.get(id).is_some_and(|other| *other != number);
        let parts = provider.map(|provider| self.parts.tree(provider, is_other)).unwrap_or_default();
        let before = std::mem::replace(&mut self.hosts[number as usize].parts, parts);
        for part in &before {
            let host = &mut self.parts.get_mut(*part).host;
            *host = host.filter(|host| *host != number);
        }
        let Hosts { columns, hosts, parts, facts, aggregates, zones, .. } = self;
        let host = &mut hosts[number as usize];
        let mut marks = vec![facts.exists, facts.zones.mark(columns, Arc::clone(zones.name(host.zone)))];
        host.traits = 0;
        for part in &host.parts {
            let part = parts.get_mut(*part);
            part.host = Some(number);
            host.traits += part.traits;
            marks.extend_from_slice(&part.facts);
            let further = part
                .inventories
                .iter()
                .filter(|(class, inventory)| *class as usize >= MAIN.len() && inventory.capacity > 0);
            marks.extend(further.map(|(class, _)| facts.classes.mark(columns, *class)));
            marks.extend(
                part.inventories
                    .iter()
                    .any(|(_, inventory)| inventory.has_unit_constraints())
                    .then_some(facts.constrained),
            );
        }
        marks.extend(aggregates.of(number).map(|entry| entry.mark));
        marks.extend((!aggregates.is_reserved(number)).then_some(facts.shared));
        marks.extend(host.is_spare.then_some(facts.spare));
        marks.extend_from_slice(&host.uplinks);
        let list = facts.list(marks);
        let before = std::mem::replace(&mut host.facts, list);
        facts.release(before);
        self.traits_max = self.traits_max.max(host.traits);
    }

    /// Clears a host's row.
    fn clear_row(&mut self, host: u32) {
        let Some(row) = self.row(host) else { return };
        let Hosts { columns, hosts, facts, shapes, guests, .. } = self;
        let shapes = shapes.iter().map(|(_, mark)| mark);
        let marks = hosts[host as usize].facts.iter().copied().chain([facts.open, facts.in_use]).chain(shapes);
        marks.chain(guests.images_of(host)).for_each(|mark| columns.set_mark(row, mark, false));
        for class in 0..MAIN.len() {
            self.set_capacity(host, row, class, Capacity::default());
        }
    }

    /// Fills a host's cleared row.
    fn write(&mut self, host: u32) {
        let Some(row) = self.row(host) else { return };
        let Hosts { columns, hosts, guests, .. } = self;
        let facts = hosts[host as usize].facts.iter().copied();
        facts.chain(guests.images_of(host)).for_each(|mark| columns.set_mark(row, mark, true));
        self.write_open(host);
        self.write_capacity(host);
    }

    fn write_open(&mut self, host: u32) {
        let Some(row) = self.row(host) else { return };
        let Host { disabled, absence, .. } = self.host(host);
        let is_open = disabled.is_none() && absence.is_none();
        self.columns.set_mark(row, self.facts.open, is_open);
    }

    fn write_capacity(&mut self, number: u32) {
        let Some(row) = self.row(number) else { return };
        for class in 0..MAIN.len() {
            let capacity = self.capacity(number, u32::try_from(class).expect("there are three"));
            self.set_capacity(number, row, class, capacity);
        }
        let Hosts { columns, hosts, parts, facts, shapes, .. } = self;
        let host = &hosts[number as usize];
        let in_use =
            host.parts.iter().any(|part| parts.get(*part).inventories.iter().any(|(_, inventory)| inventory.used > 0));
        columns.set_mark(row, facts.in_use, in_use);
        for (amounts, mark) in shapes.iter() {
            let fits = fits(host, parts, amounts);
            if columns.has(row, mark) != fits {
                columns.set_mark(row, mark, fits);
            }
        }
    }

    fn set_capacity(&mut self, host: u32, row: Row, class: usize, new: Capacity) {
        let (capacity, columns) = (self.capacities[class], &mut self.columns);
        let zone = &mut self.zone_capacities[self.hosts[host as usize].zone as usize][class];
        let (free, size) = (columns.amount(row, capacity.free), columns.amount(row, capacity.size));
        *zone = (zone.0 - free + new.free, zone.1 - size + new.size);
        columns.set_amount(row, capacity.free, new.free);
        if class == DISK {
            columns.set_amount(row, self.vacant_disk, new.free.saturating_sub(self.hosts[host as usize].retained_gib));
        }
        // These hardly ever change.
        if size != new.size || columns.amount(row, capacity.unit) != new.unit {
            columns.set_amount(row, capacity.size, new.size);
            columns.set_amount(row, capacity.unit, new.unit);
        }
    }
}

fn fits(host: &Host, parts: &ProviderTable, amounts: &Amounts) -> bool {
    let able = |class: u32, amount: u64| {
        host.parts
            .iter()
            .any(|part| parts.get(*part).inventory(class).is_some_and(|inventory| inventory.can_allocate(amount)))
    };
    amounts.0.iter().all(|(class, amount)| able(*class, *amount))
}

/// Applies changes to the table. The last value for each item wins.
pub struct Changes<'a>(&'a mut Hosts);

impl Changes<'_> {
    /// Sets or removes the node with this name.
    pub fn node(&mut self, name: &str, node: Option<Node>) {
        let hosts = &mut *self.0;
        let number = hosts.intern(name);
        // Subtracts its capacity from its zone's totals.
        hosts.clear_row(number);
        let zone = hosts.zones.number(node.as_ref().map_or("", |node| &node.zone));
        hosts.zone_capacities.resize(hosts.zones.len(), ZoneCapacity::default());
        let host = &mut hosts.hosts[number as usize];
        host.zone = zone;
        host.is_broken = node.as_ref().is_some_and(|node| node.is_broken);
        host.is_spare = node.as_ref().is_some_and(|node| node.is_spare);
        host.disabled = node.as_ref().and_then(|node| node.disabled.as_deref().map(Arc::from));
        host.address = node.as_ref().and_then(|node| node.address);
        let vlans = node.as_ref().is_some_and(|node| node.has_vlans).then_some(hosts.facts.vlans);
        let names = node.iter().flat_map(|node| &node.physical_networks);
        let marks = names.map(|name| hosts.facts.physical_networks.mark(&mut hosts.columns, name.as_str()));
        host.uplinks = marks.chain(vlans).collect();
        let before = std::mem::replace(&mut host.provider, node.map(|node| node.provider));
        let now = host.provider;
        if before != now {
            // Providers may move between this host's tree and another's.
            if let Some(before) = before {
                self.0.nodes.remove(&before);
            }
            before.into_iter().chain(now).for_each(|provider| self.touch(provider));
            if let Some(now) = now {
                self.0.nodes.insert(now, number);
            }
        }
        self.0.mark_stale(number, Staleness::Everything);
    }

    /// Sets or removes a provider. Its usage is unchanged.
    pub fn provider(&mut self, id: Id, provider: Option<Provider>) {
        self.touch(id);
        let Some(provider) = provider else { return self.0.parts.remove(&id) };
        let Hosts { columns, parts, facts, classes, .. } = &mut *self.0;
        let slot = parts.slot(id);
        parts.set_parent(id, slot, provider.parent);
        let traits = provider.traits.iter().map(|name| facts.traits.mark(columns, name.as_str()));
        let mut marks: Vec<Mark> = traits.collect();
        marks.extend(provider.aggregates.iter().map(|id| facts.aggregates.mark(columns, *id)));
        let list = facts.list(marks);
        let part = parts.get_mut(slot);
        facts.release(std::mem::replace(&mut part.facts, list));
        part.traits = u32::try_from(provider.traits.len()).unwrap_or(u32::MAX);
        for (_, inventory) in &mut part.inventories {
            *inventory = crate::ClassInventory { used: inventory.used, ..crate::ClassInventory::default() };
        }
        for (class, inventory) in provider.inventories {
            let entry = part.inventory_mut(classes.number(&class));
            *entry = crate::ClassInventory { used: entry.used, ..inventory };
        }
        self.touch(id);
    }

    /// Sets a provider's usage of `class`.
    pub fn used(&mut self, id: Id, class: &str, used: u64) {
        let hosts = &mut *self.0;
        let slot = hosts.parts.slot(id);
        let class = hosts.classes.number(class);
        let part = hosts.parts.get_mut(slot);
        part.inventory_mut(class).used = used;
        if let Some(host) = part.host {
            hosts.mark_stale(host, Staleness::Capacity);
        }
        // Counters outlive their providers.
        hosts.parts.forget(&id);
    }

    /// Sets the size of a node's disks in the recycle bin.
    pub fn retained(&mut self, node: &str, gib: u64) {
        let host = self.0.intern(node);
        self.0.hosts[host as usize].retained_gib = gib;
        self.0.mark_stale(host, Staleness::Capacity);
    }

    /// Sets or removes an aggregate.
    pub fn aggregate(&mut self, number: u64, aggregate: Option<Aggregate>) {
        let mut key = Id::default();
        key[8..].copy_from_slice(&number.to_be_bytes());
        let entry = aggregate.map(|aggregate| aggregates::AggregateEntry {
            mark: self.0.facts.aggregates.mark(&mut self.0.columns, aggregate.id),
            hosts: aggregate.hosts.iter().map(|host| self.0.intern(host)).collect(),
            metadata: aggregate.metadata,
        });
        for host in self.0.aggregates.put(key, entry) {
            self.0.mark_stale(host, Staleness::Everything);
        }
    }

    /// Sets or removes a server's placement on a node.
    pub fn server(&mut self, id: Id, server: Option<&Server>) {
        let guest = server.map(|server| Guest {
            host: self.0.intern(&server.node),
            project: hash_project(&server.project),
            image: image_id(&server.image),
        });
        for (host, mark, has) in self.0.guests.put(&mut self.0.columns, id, guest) {
            if let Some(row) = self.0.row(host) {
                self.0.columns.set_mark(row, mark, has);
            }
        }
    }

    /// Sets the hosts whose agents are not known to be alive; all others are assumed alive.
    pub fn absent(&mut self, absent: &BTreeMap<String, Absence>) {
        let mut changed = Vec::new();
        for (name, absence) in absent {
            let host = self.0.intern(name);
            let entry = &mut self.0.hosts[host as usize].absence;
            if entry.as_deref() != Some(absence) {
                *entry = Some(Arc::new(absence.clone()));
                changed.push(host);
            }
        }
        for (number, host) in (0..).zip(&mut self.0.hosts) {
            if host.absence.is_some() && !absent.contains_key(&**self.0.names.name(number)) {
                host.absence = None;
                changed.push(number);
            }
        }
        changed.into_iter().for_each(|host| self.0.write_open(host));
    }

    /// Marks the host that `provider` belongs to as stale.
    fn touch(&mut self, provider: Id) {
        let hosts = &mut *self.0;
        let was = hosts.parts.find(&provider).and_then(|slot| hosts.parts.get(slot).host);
        let is = hosts.parts.nearest(provider, |id| hosts.nodes.get(id).copied());
        for host in was.into_iter().chain(is) {
            hosts.mark_stale(host, Staleness::Everything);
        }
    }
}
