//! Finds eligible hosts: those with the right marks and enough resources, starting at a point on the ring.

use std::ops::ControlFlow;

use crate::columns::{Mark, Row, RowFilter};
use ipnet::IpNet;

use crate::groups::RequestGroup;
use crate::hosts::{Amounts, DISK, HostNo, Hosts, MAIN, image_id};
use crate::mix;
use crate::policy::{Filter, Policy, Weigher};
use crate::request::{GroupPolicy, Request};

/// The part of a sample reserved for hosts that a weigher prefers: if they are rare, a random sample might contain
/// none.
const PREFERRED_SHARE: usize = 4;

/// A request resolved against one table.
pub(crate) struct Search<'a> {
    hosts: &'a Hosts,
    wanted: RowFilter,
    /// The amounts to check per host if marks are insufficient: all of them for hosts with unit constraints, and those
    /// without columns for other hosts.
    amounts: Option<(Amounts, Amounts)>,
    groups: &'a [RequestGroup],
    /// Hosts that must not be chosen, sorted.
    refused: Vec<u32>,
    /// If given, only these hosts are eligible.
    only: Option<Vec<u32>>,
    /// If given, only hosts with an address in this range are eligible.
    near: Option<IpNet>,
    /// The requested disk space.
    pub(crate) disk_gib: u64,
    /// The starting position.
    from: usize,
}

impl<'a> Search<'a> {
    /// `None`: no host can satisfy the request.
    pub(crate) fn new(hosts: &'a Hosts, policy: &Policy, request: &'a Request) -> Option<Search<'a>> {
        let facts = &hosts.facts;
        let amounts = hosts.amounts(&request.resources).ok()?;
        let disk_gib = amounts.0.iter().find(|(class, _)| *class as usize == DISK).map_or(0, |(_, gib)| *gib);
        let mut wanted = RowFilter { all: vec![facts.open], ..RowFilter::default() };
        if !request.may_use_spare {
            wanted.none.push(facts.spare);
        }
        if let Some(zone) = request.zone.as_deref().filter(|_| policy.has_filter(Filter::Zones)) {
            wanted.all.push(facts.zones.find(zone)?);
        }
        // No policy turns this off: the server would be connected to nothing.
        for name in &request.physical_networks {
            wanted.all.push(facts.physical_networks.find(name.as_str())?);
        }
        wanted.all.extend(request.needs_vlans.then_some(facts.vlans));
        if policy.has_filter(Filter::Traits) {
            for name in &request.required {
                wanted.all.push(facts.traits.find(name.as_str())?);
            }
            wanted.none.extend(request.forbidden.iter().filter_map(|name| facts.traits.find(name.as_str())));
        }
        if policy.has_filter(Filter::Aggregates) {
            let among = request.member_of.iter();
            wanted.any.extend(among.map(|list| list.iter().filter_map(|id| facts.aggregates.find(id)).collect()));
            let specs = request.aggregate_specs.iter();
            wanted.any.extend(specs.map(|(key, value)| hosts.aggregates.matching(key, value)));
        }
        if policy.has_filter(Filter::Tenants) && hosts.aggregates.any_reserved() {
            let own = hosts.aggregates.reserved_for(&request.project).iter().copied();
            wanted.any.push(own.chain([facts.shared]).collect());
        }
        let amounts = match hosts.shape(&amounts) {
            Some(mark) => {
                wanted.all.push(mark);
                None
            }
            None => {
                let main = |class: u32| hosts.capacities.get(class as usize);
                for (capacity, amount) in amounts.0.iter().filter_map(|(class, amount)| Some((main(*class)?, *amount)))
                {
                    wanted.amounts.extend([(capacity.free, amount), (capacity.unit, amount)]);
                }
                let further = amounts.0.iter().filter(|(class, _)| *class as usize >= MAIN.len()).copied();
                let further = Amounts(further.collect());
                for (class, _) in &further.0 {
                    wanted.all.push(facts.classes.find(class)?);
                }
                Some((amounts, further))
            }
        };
        for class in request.groups.iter().flat_map(|group| group.resources.keys()) {
            let class = hosts.class(class)?;
            if class as usize >= MAIN.len() {
                wanted.all.push(facts.classes.find(&class)?);
            }
        }
        let numbers = |names: &[String]| names.iter().filter_map(|name| hosts.number(name)).collect::<Vec<_>>();
        let mut refused = [numbers(&request.excluded), numbers(&request.different_host)].concat();
        let mut only: Option<Vec<u32>> = None;
        let mut restrict = |these: Vec<u32>| {
            only = Some(match only.take() {
                Some(others) => others.into_iter().filter(|host| these.contains(host)).collect(),
                None => these,
            });
        };
        if let Some(group) = request.group.as_ref().filter(|_| policy.has_filter(Filter::Groups)) {
            match group.policy {
                GroupPolicy::AntiAffinity => refused.extend(numbers(&group.hosts)),
                GroupPolicy::Affinity if !group.hosts.is_empty() => restrict(numbers(&group.hosts)),
                GroupPolicy::Affinity | GroupPolicy::SoftAffinity | GroupPolicy::SoftAntiAffinity => {}
            }
        }
        if let Some(beside) = &request.same_host {
            restrict(numbers(beside));
        }
        if let Some(host) = &request.host {
            restrict(vec![hosts.number(host)?]);
        }
        refused.sort_unstable();
        let from = hosts.positions.home(mix(request.subject));
        Some(Search {
            hosts,
            wanted,
            amounts,
            groups: &request.groups,
            refused,
            only,
            near: request.near,
            disk_gib,
            from,
        })
    }

    /// The same search without `hosts`.
    pub(crate) fn without(mut self, hosts: impl Iterator<Item = HostNo>) -> Search<'a> {
        self.refused.extend(hosts.map(|host| host.0));
        self.refused.sort_unstable();
        self
    }

    /// Distinct eligible hosts with their rows, up to the sample size of `policy`. A second sample is added if the
    /// request would displace retained disks on every host of the first.
    pub(crate) fn sample(mut self, policy: &Policy, request: &Request) -> Vec<(u32, Row)> {
        if let Some(only) = self.only.take() {
            let rows = only.into_iter().filter_map(|host| Some((host, self.hosts.row(host)?)));
            let mut found: Vec<_> = rows.filter(|(host, row)| self.fits(*host, *row)).collect();
            found.sort_unstable();
            found.dedup();
            return found;
        }
        let mut found = Vec::with_capacity(policy.sample);
        if let Some(group) = request.group.as_ref().filter(|group| group.policy == GroupPolicy::SoftAffinity) {
            let rows = group.hosts.iter().filter_map(|name| self.hosts.number(name));
            for (host, row) in rows.filter_map(|host| Some((host, self.hosts.row(host)?))) {
                if found.len() < policy.sample && !found.contains(&(host, row)) && self.fits(host, row) {
                    found.push((host, row));
                }
            }
        }
        for preferred in self.preferred(policy, request).into_iter().flatten() {
            self.wanted.all.push(preferred);
            self.find(&mut found, policy.sample / PREFERRED_SHARE);
            self.wanted.all.pop();
        }
        let rest = policy.sample.saturating_sub(found.len());
        self.find(&mut found, rest);
        // A short sample already has all eligible hosts.
        let is_full = found.len() >= policy.sample;
        if is_full && found.iter().all(|(_, row)| self.hosts.displaces_retained(*row, self.disk_gib)) {
            self.wanted.amounts.push((self.hosts.vacant_disk, self.disk_gib));
            self.find(&mut found, policy.sample);
        }
        found
    }

    /// The marks of hosts that weighers prefer.
    fn preferred(&self, policy: &Policy, request: &Request) -> [Option<Mark>; 2] {
        let weighs = |weigher| policy.weight(weigher) > 0.0;
        let image = weighs(Weigher::Images).then(|| self.hosts.guests.image(&image_id(&request.image))).flatten();
        [image, weighs(Weigher::Pack).then_some(self.hosts.facts.in_use)]
    }

    /// Adds up to `count` further hosts to `found`.
    fn find(&self, found: &mut Vec<(u32, Row)>, count: usize) {
        let (known, most) = (found.len(), found.len() + count);
        if count == 0 {
            return;
        }
        let _enough_or_all = self.hosts.columns.find(&self.wanted, self.from).try_for_each(|row| {
            let host = self.hosts.positions.get(row.index()).expect("only rows of hosts are marked as open");
            if self.refused.binary_search(&host).is_err()
                && self.suffices(host, row)
                && !found[..known].iter().any(|(other, _)| *other == host)
            {
                found.push((host, row));
            }
            if found.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
    }

    fn fits(&self, host: u32, row: Row) -> bool {
        self.refused.binary_search(&host).is_err()
            && self.wanted.fits(&self.hosts.columns, row)
            && self.suffices(host, row)
    }

    fn suffices(&self, host: u32, row: Row) -> bool {
        let has_capacity = self.amounts.as_ref().is_none_or(|(all, further)| {
            let is_constrained = self.hosts.columns.has(row, self.hosts.facts.constrained);
            self.hosts.fits(HostNo(host), if is_constrained { all } else { further })
        });
        has_capacity
            && (self.groups.is_empty() || self.hosts.match_groups(host, self.groups).is_ok())
            && self.near.is_none_or(|range| self.hosts.is_near(host, &range))
    }
}
