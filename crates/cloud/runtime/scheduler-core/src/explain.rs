//! Explains why hosts are rejected for a request.
//!
//! A decision examines only eligible hosts; this examines all, and runs when nothing fits or on request. A request is a
//! list of conditions, in the order in which a person would check them, and 64 hosts are checked at a time.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::columns::Mark;
use ipnet::IpNet;

use crate::groups::RequestGroup;
use crate::hosts::{Amounts, HostNo, Hosts, Shortage};
use crate::policy::{Filter, Policy};
use crate::request::{GroupPolicy, Request};
use crate::weigh::{Scorer, Scores};

/// The maximum number of rejected hosts named per reason; the count is always complete.
const NAMED_MAX: usize = 8;

/// Why a host is rejected, in the order in which an operator would fix the causes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason<'a> {
    /// The request names another host.
    OtherHost,
    /// The request names another zone.
    OtherZone,
    /// It was excluded.
    Tried,
    /// It lacks this physical network of the server.
    Disconnected(&'a str),
    /// It cannot tag the frames of a VLAN network.
    NoVlans,
    /// It is disabled.
    Disabled(&'a str),
    /// It cannot start guests, for this reason.
    Broken(&'a str),
    /// Its capacity is held for evacuations and drains.
    Spare,
    /// Its agent is not known to be alive.
    Absent(&'a str),
    /// It already has as many members of the anti-affinity group as allowed.
    AntiAffinity,
    /// It has no member of the affinity group.
    Affinity,
    /// It has a server named by `different_host`.
    DifferentHost,
    /// It has none of the servers named by `same_host`.
    SameHost,
    /// Its address is not in this range.
    OutOfRange(IpNet),
    /// It lacks a required trait.
    MissingTrait(&'a str),
    /// It has a forbidden trait.
    ForbiddenTrait(&'a str),
    /// It is in none of the requested aggregates.
    OtherAggregate,
    /// None of its aggregates has the metadata that the flavor requires.
    MetadataMismatch(&'a str),
    /// It is reserved for other projects.
    Reserved,
    /// It has too little free capacity of this class.
    Insufficient(&'a str),
}

impl fmt::Display for Reason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::OtherHost => f.write_str("the request names another host"),
            Reason::OtherZone => f.write_str("the request names another availability zone"),
            Reason::Tried => f.write_str("it was tried already"),
            Reason::Disabled(reason) | Reason::Broken(reason) => write!(f, "disabled: {reason}"),
            Reason::Spare => f.write_str("it is held as a spare for host failures"),
            Reason::Absent(reason) => f.write_str(reason),
            Reason::Disconnected(name) => {
                write!(f, "it lacks the physical network {name}: check its network.physnets and its bridge")
            }
            Reason::NoVlans => f.write_str("it lacks the kernel module 8021q, which a VLAN network needs"),
            Reason::AntiAffinity => f.write_str("its server group allows no other member there"),
            Reason::Affinity => f.write_str("its server group is elsewhere"),
            Reason::DifferentHost => f.write_str("a server is there that the hint different_host names"),
            Reason::SameHost => f.write_str("no server is there that the hint same_host names"),
            Reason::OutOfRange(range) => {
                write!(f, "its address is not in {range}, as the hint build_near_host_ip requires")
            }
            Reason::MissingTrait(name) => write!(f, "it lacks the trait {name}"),
            Reason::ForbiddenTrait(name) => write!(f, "it has the forbidden trait {name}"),
            Reason::OtherAggregate => f.write_str("it is in none of the requested aggregates"),
            Reason::MetadataMismatch(key) => write!(f, "none of its aggregates has the {key} that the flavor requires"),
            Reason::Reserved => f.write_str("it is reserved for other projects"),
            Reason::Insufficient(class) => write!(f, "too little {class}"),
        }
    }
}

/// The rejected hosts by reason.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Refusals {
    /// For each reason, the count and some of the names.
    pub by_reason: BTreeMap<String, (u32, Vec<Arc<str>>)>,
    /// The number rejected only because their agent's status is uncertain.
    pub doubted: u32,
    /// The kind of each reason in `by_reason`.
    pub kinds: BTreeMap<String, ReasonKind>,
}

impl Refusals {
    fn hosts_for(&mut self, reason: &Reason<'_>) -> &mut RejectedHosts {
        self.by_reason.entry(reason.to_string()).or_insert_with_key(|text| {
            self.kinds.insert(text.clone(), reason.kind());
            RejectedHosts::default()
        })
    }
}

/// The part of a [`Reason`] that a tenant may learn.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants are those of `Reason`")]
pub enum ReasonKind {
    /// The host is disabled, a spare, or absent.
    Unavailable,
    Broken,
    OutOfRange,
    MetadataMismatch,
    Tried,
    Disconnected,
    OtherHost,
    OtherZone,
    AntiAffinity,
    Affinity,
    DifferentHost,
    SameHost,
    OtherAggregate,
    Reserved,
    Insufficient(String),
    MissingTrait(String),
    ForbiddenTrait(String),
}

impl Reason<'_> {
    fn kind(&self) -> ReasonKind {
        match *self {
            Reason::Disabled(_) | Reason::Spare | Reason::Absent(_) => ReasonKind::Unavailable,
            Reason::Broken(_) => ReasonKind::Broken,
            Reason::OutOfRange(_) => ReasonKind::OutOfRange,
            Reason::MetadataMismatch(_) => ReasonKind::MetadataMismatch,
            Reason::Tried => ReasonKind::Tried,
            Reason::Disconnected(_) | Reason::NoVlans => ReasonKind::Disconnected,
            Reason::OtherHost => ReasonKind::OtherHost,
            Reason::OtherZone => ReasonKind::OtherZone,
            Reason::AntiAffinity => ReasonKind::AntiAffinity,
            Reason::Affinity => ReasonKind::Affinity,
            Reason::DifferentHost => ReasonKind::DifferentHost,
            Reason::SameHost => ReasonKind::SameHost,
            Reason::OtherAggregate => ReasonKind::OtherAggregate,
            Reason::Reserved => ReasonKind::Reserved,
            Reason::Insufficient(name) => ReasonKind::Insufficient(name.to_owned()),
            Reason::MissingTrait(name) => ReasonKind::MissingTrait(name.to_owned()),
            Reason::ForbiddenTrait(name) => ReasonKind::ForbiddenTrait(name.to_owned()),
        }
    }
}

/// The reasons why hosts are rejected for `request`. Only a host's first reason counts.
pub fn explain(hosts: &Hosts, policy: &Policy, request: &Request) -> Refusals {
    let mut refusals = Refusals::default();
    let all = conditions(hosts, policy, request).into_iter();
    let mut conditions: Vec<_> = all.map(|condition| (condition, RejectedHosts::default())).collect();
    for block in 0..hosts.positions.end().div_ceil(BLOCK) {
        let mut remaining = hosts.columns.marked(hosts.facts.exists, block);
        for (condition, refused) in &mut conditions {
            let passing = condition.passing(hosts, block, remaining);
            let failed = remaining & !passing;
            remaining = passing;
            match condition {
                Condition::Disabled | Condition::Absent | Condition::Groups(_) => {
                    for host in hosts_in(hosts, block, failed) {
                        refusals.doubted += u32::from(condition.is_uncertain(hosts, host));
                        let reason = condition.reason(hosts, host);
                        note(hosts, refusals.hosts_for(&reason), 1, [host]);
                    }
                }
                Condition::Marks(..) | Condition::Positions(..) | Condition::Near(_) | Condition::Capacity(..) => {
                    note(hosts, refused, failed.count_ones(), hosts_in(hosts, block, failed));
                }
            }
        }
    }
    for (condition, (count, names)) in conditions.into_iter().filter(|(_, (count, _))| *count > 0) {
        let reason = match condition {
            Condition::Marks(reason, _) | Condition::Positions(reason, _) => reason,
            Condition::Near(range) => Reason::OutOfRange(range),
            Condition::Capacity(class, _) => Reason::Insufficient(class),
            Condition::Disabled | Condition::Absent | Condition::Groups(_) => continue,
        };
        // Two conditions may have the same reason.
        let refused = refusals.hosts_for(&reason);
        refused.0 += count;
        refused.1.extend(names);
        refused.1.truncate(NAMED_MAX);
    }
    refusals.by_reason.values_mut().for_each(|(_, names)| names.sort_unstable());
    refusals
}

/// The judgement of one host.
#[derive(Clone, Debug, PartialEq)]
pub struct Judgement {
    /// All reasons to reject it; empty if it is eligible.
    pub against: Vec<String>,
    /// The score of each weigher.
    pub scores: Scores,
    /// Its score by the policy.
    pub total: f64,
}

/// The reasons against one host, regardless of whether it is in service. An unknown host has none.
pub fn list_mismatches(hosts: &Hosts, policy: &Policy, request: &Request, host: &str) -> Vec<String> {
    let Some(HostNo(host)) = hosts.find(host) else { return Vec::new() };
    let failed = list_failed(hosts, policy, request, host);
    let reasons = failed.iter().map(|condition| condition.reason(hosts, host));
    let lasting = reasons.filter(|reason| !matches!(reason.kind(), ReasonKind::Unavailable | ReasonKind::Broken));
    lasting.map(|reason| reason.to_string()).collect()
}

fn list_failed<'a>(hosts: &'a Hosts, policy: &Policy, request: &'a Request, host: u32) -> Vec<Condition<'a>> {
    let Some(position) = hosts.row(host).map(|row| row.index()) else { return Vec::new() };
    let mut all = conditions(hosts, policy, request);
    all.retain(|condition| condition.passing(hosts, position / BLOCK, 1 << (position % BLOCK)) == 0);
    all
}

/// The judgement of one host; `None`: there is no such host.
pub fn judge(hosts: &Hosts, policy: &Policy, request: &Request, host: &str) -> Option<Judgement> {
    let HostNo(host) = hosts.find(host)?;
    let row = hosts.row(host)?;
    let failed = list_failed(hosts, policy, request, host);
    let against = failed.iter().map(|condition| condition.reason(hosts, host).to_string()).collect();
    let scales = Scorer::new(hosts, policy, request);
    Some(Judgement { against, scores: scales.scores(host, row), total: scales.total(policy, host, row) })
}

/// The number of hosts checked together: one block of the columns.
const BLOCK: usize = 64;

/// A count, and some of the names.
type RejectedHosts = (u32, Vec<Arc<str>>);

fn note(hosts: &Hosts, (count, names): &mut RejectedHosts, more: u32, which: impl IntoIterator<Item = u32>) {
    *count += more;
    let limit = NAMED_MAX - names.len();
    names.extend(which.into_iter().take(limit).map(|host| Arc::clone(hosts.name(HostNo(host)))));
}

/// The hosts for the set bits of a block.
fn hosts_in(hosts: &Hosts, block: usize, mut bits: u64) -> impl Iterator<Item = u32> {
    std::iter::from_fn(move || {
        let position = (bits != 0).then(|| block * BLOCK + bits.trailing_zeros() as usize)?;
        bits &= bits - 1;
        hosts.positions.get(position)
    })
}

/// A condition that a host must meet.
enum Condition<'a> {
    /// It must have, or lack, certain marks.
    Marks(Reason<'a>, Marks),
    /// It must be at one of these positions, or at none of them.
    Positions(Reason<'a>, Positions),
    /// It must be enabled.
    Disabled,
    /// Its agent must be alive.
    Absent,
    /// Its address must be in this range.
    Near(IpNet),
    /// It must have enough of a class; `None`: no host ever had any.
    Capacity(&'a str, Option<Amounts>),
    /// It must have a different child provider for each of these.
    Groups(&'a [RequestGroup]),
}

enum Marks {
    One(Option<Mark>),
    NotOne(Option<Mark>),
    AnyOf(Vec<Mark>),
}

enum Positions {
    AnyOf(Vec<usize>),
    NoneOf(Vec<usize>),
}

impl Condition<'_> {
    /// Those of the `remaining` hosts of a block that meet the condition.
    fn passing(&self, hosts: &Hosts, block: usize, remaining: u64) -> u64 {
        if remaining == 0 {
            return 0;
        }
        let marked = |mark: &Mark| hosts.columns.marked(*mark, block);
        let only = |holds: &dyn Fn(u32) -> bool| {
            let failed = hosts_in(hosts, block, remaining).filter(|host| !holds(*host));
            let positions = failed.filter_map(|host| Some(hosts.row(host)?.index()));
            positions.fold(remaining, |remaining, position| remaining & !(1 << (position % BLOCK)))
        };
        match self {
            Condition::Marks(_, Marks::One(mark)) => remaining & mark.as_ref().map_or(0, marked),
            Condition::Marks(_, Marks::NotOne(mark)) => remaining & !mark.as_ref().map_or(0, marked),
            Condition::Marks(_, Marks::AnyOf(marks)) => {
                remaining & marks.iter().fold(0, |any, mark| any | marked(mark))
            }
            Condition::Positions(_, Positions::AnyOf(positions)) => remaining & bits(positions, block),
            Condition::Positions(_, Positions::NoneOf(positions)) => remaining & !bits(positions, block),
            Condition::Disabled | Condition::Absent if remaining & !marked(&hosts.facts.open) == 0 => remaining,
            Condition::Disabled => only(&|host| hosts.host(host).disabled.is_none()),
            Condition::Absent => only(&|host| hosts.host(host).absence.is_none()),
            Condition::Near(range) => only(&|host| hosts.is_near(host, range)),
            Condition::Groups(groups) => only(&|host| hosts.match_groups(host, groups).is_ok()),
            Condition::Capacity(_, None) => 0,
            Condition::Capacity(_, Some(amounts)) => passing_capacity(hosts, amounts, block, remaining),
        }
    }

    /// Why a host fails the condition.
    fn reason<'b>(&'b self, hosts: &'b Hosts, number: u32) -> Reason<'b> {
        let host = hosts.host(number);
        match self {
            Condition::Groups(groups) => match hosts.match_groups(number, groups) {
                Err(Shortage::Trait(name)) => Reason::MissingTrait(name),
                Err(Shortage::Class(class)) => Reason::Insufficient(class),
                Ok(_) => Reason::Insufficient("capacity"),
            },
            Condition::Marks(reason, _) | Condition::Positions(reason, _) => reason.clone(),
            Condition::Disabled if host.is_broken => Reason::Broken(host.disabled.as_deref().unwrap_or_default()),
            Condition::Disabled => Reason::Disabled(host.disabled.as_deref().unwrap_or_default()),
            Condition::Absent => Reason::Absent(host.absence.as_ref().map_or("", |absence| &absence.reason)),
            Condition::Near(range) => Reason::OutOfRange(*range),
            Condition::Capacity(class, _) => Reason::Insufficient(class),
        }
    }

    /// Whether the host might meet the condition after all.
    fn is_uncertain(&self, hosts: &Hosts, host: u32) -> bool {
        matches!(self, Condition::Absent) && hosts.host(host).absence.as_ref().is_some_and(|absence| absence.doubtful)
    }
}

/// The hosts with enough of one class. For nearly all, the columns suffice to tell.
fn passing_capacity(hosts: &Hosts, amounts: &Amounts, block: usize, remaining: u64) -> u64 {
    let Some((class, amount)) = amounts.0.first() else { return remaining };
    let constrained = hosts.columns.marked(hosts.facts.constrained, block);
    let (mut passing, mut left) = (remaining, remaining);
    while left != 0 {
        let bit = left.isolate_lowest_one();
        left &= left - 1;
        let position = block * BLOCK + bit.trailing_zeros() as usize;
        let has = match hosts.capacities.get(*class as usize) {
            Some(capacity) if constrained & bit == 0 => {
                let row = hosts.row_at(position);
                hosts.columns.amount(row, capacity.free) >= *amount
                    && hosts.columns.amount(row, capacity.unit) >= *amount
            }
            Some(_) | None => hosts.positions.get(position).is_some_and(|host| hosts.fits(HostNo(host), amounts)),
        };
        if !has {
            passing &= !bit;
        }
    }
    passing
}

/// The bitmap of those `positions` that are in a block.
fn bits(positions: &[usize], block: usize) -> u64 {
    let here = positions.iter().filter(|position| **position / BLOCK == block);
    here.fold(0, |bits, position| bits | 1 << (position % BLOCK))
}

fn conditions<'a>(hosts: &'a Hosts, policy: &Policy, request: &'a Request) -> Vec<Condition<'a>> {
    let facts = &hosts.facts;
    let position = |name: &String| hosts.number(name).and_then(|host| hosts.row(host)).map(|row| row.index());
    let positions = |names: &[String]| names.iter().filter_map(position).collect::<Vec<_>>();
    let mut conditions = Vec::new();
    if let Some(host) = &request.host {
        conditions
            .push(Condition::Positions(Reason::OtherHost, Positions::AnyOf(position(host).into_iter().collect())));
    }
    if let Some(zone) = request.zone.as_deref().filter(|_| policy.has_filter(Filter::Zones)) {
        conditions.push(Condition::Marks(Reason::OtherZone, Marks::One(facts.zones.find(zone))));
    }
    if !request.excluded.is_empty() {
        conditions.push(Condition::Positions(Reason::Tried, Positions::NoneOf(positions(&request.excluded))));
    }
    for name in &request.physical_networks {
        let mark = facts.physical_networks.find(name.as_str());
        conditions.push(Condition::Marks(Reason::Disconnected(name), Marks::One(mark)));
    }
    if request.needs_vlans {
        conditions.push(Condition::Marks(Reason::NoVlans, Marks::One(Some(facts.vlans))));
    }
    conditions.push(Condition::Disabled);
    // Before the agent's state, so that no request waits for a spare that is unreachable.
    if !request.may_use_spare {
        conditions.push(Condition::Marks(Reason::Spare, Marks::NotOne(Some(facts.spare))));
    }
    conditions.push(Condition::Absent);
    if let Some(group) = request.group.as_ref().filter(|_| policy.has_filter(Filter::Groups)) {
        match group.policy {
            GroupPolicy::AntiAffinity => {
                conditions.push(Condition::Positions(Reason::AntiAffinity, Positions::NoneOf(positions(&group.hosts))));
            }
            GroupPolicy::Affinity if !group.hosts.is_empty() => {
                conditions.push(Condition::Positions(Reason::Affinity, Positions::AnyOf(positions(&group.hosts))));
            }
            GroupPolicy::Affinity | GroupPolicy::SoftAffinity | GroupPolicy::SoftAntiAffinity => {}
        }
    }
    if !request.different_host.is_empty() {
        conditions
            .push(Condition::Positions(Reason::DifferentHost, Positions::NoneOf(positions(&request.different_host))));
    }
    if let Some(beside) = &request.same_host {
        conditions.push(Condition::Positions(Reason::SameHost, Positions::AnyOf(positions(beside))));
    }
    conditions.extend(request.near.map(Condition::Near));
    if policy.has_filter(Filter::Traits) {
        let find = |name: &String| facts.traits.find(name.as_str());
        let required =
            request.required.iter().map(|name| Condition::Marks(Reason::MissingTrait(name), Marks::One(find(name))));
        conditions.extend(required);
        let forbidden = request
            .forbidden
            .iter()
            .map(|name| Condition::Marks(Reason::ForbiddenTrait(name), Marks::NotOne(find(name))));
        conditions.extend(forbidden);
    }
    if policy.has_filter(Filter::Aggregates) {
        for list in &request.member_of {
            let marks = list.iter().filter_map(|id| facts.aggregates.find(id)).collect();
            conditions.push(Condition::Marks(Reason::OtherAggregate, Marks::AnyOf(marks)));
        }
        for (key, value) in &request.aggregate_specs {
            conditions.push(Condition::Marks(
                Reason::MetadataMismatch(key),
                Marks::AnyOf(hosts.aggregates.matching(key, value)),
            ));
        }
    }
    if policy.has_filter(Filter::Tenants) && hosts.aggregates.any_reserved() {
        let own = hosts.aggregates.reserved_for(&request.project).iter().copied();
        conditions.push(Condition::Marks(Reason::Reserved, Marks::AnyOf(own.chain([facts.shared]).collect())));
    }
    conditions.extend(request.resources.iter().map(|(class, amount)| {
        let alone = BTreeMap::from([(class.clone(), *amount)]);
        Condition::Capacity(class, hosts.amounts(&alone).ok())
    }));
    if !request.groups.is_empty() {
        conditions.push(Condition::Groups(&request.groups));
    }
    conditions
}
