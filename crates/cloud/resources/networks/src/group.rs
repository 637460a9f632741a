//! Security groups and their rules.

use std::cell::RefCell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use ipnet::IpNet;
use store::{Reader, Record, Revision};
use world::ids::uuid::Uuid;
use world::{Wall, World};

use crate::address_group;
use crate::error::{DefaultGroupError, GroupError, InputError, NetError};
use crate::keys::{self, GroupTerm};
use crate::kind::NetResourceKind;
use crate::name::{GroupId, ProjectId, RuleId};
use crate::plan::{self, Plan, Requester};
use crate::policy::{self, Object};
use crate::port;
use crate::quota::{self, Resource};
use crate::standard::Standard;

pub use crate::record::group::{Remote, RuleDirection, SecurityGroup, SecurityRule};

/// The name of every project's default group.
pub const DEFAULT_NAME: &str = "default";
/// Maximum rules per group, so that its record stays well below the store's size limit and nodes can handle it.
pub const RULES_MAX: usize = 1000;

/// Protocols that have a name.
const PROTOCOLS: [(&str, u8); 22] = [
    ("ah", 51),
    ("dccp", 33),
    ("egp", 8),
    ("esp", 50),
    ("gre", 47),
    ("hopopt", 0),
    ("icmp", 1),
    ("icmpv6", 58),
    ("igmp", 2),
    ("ip", 0),
    ("ipip", 4),
    ("ipv6-encap", 41),
    ("ipv6-frag", 44),
    ("ipv6-icmp", 58),
    ("ipv6-nonxt", 59),
    ("ipv6-opts", 60),
    ("ipv6-route", 43),
    ("ospf", 89),
    ("pgm", 113),
    ("rsvp", 46),
    ("sctp", 132),
    ("vrrp", 112),
];

/// The protocols that Neutron accepts only in IPv6 rules.
const IPV6_PROTOCOLS: [u8; 6] = [41, 43, 44, 58, 59, 60];
/// The protocols with ports, apart from TCP and UDP: DCCP, SCTP and UDP-Lite.
const OTHER_TRANSPORTS: [u8; 3] = [33, 132, 136];

/// The number of a protocol given by name or number. `None` if it is unknown. `any` and `ip` have no number of their
/// own: they mean no protocol.
pub fn protocol_number(text: &str) -> Option<u8> {
    match text {
        "tcp" => Some(6),
        "udp" => Some(17),
        "udplite" => Some(136),
        _ => {
            let named = PROTOCOLS.iter().find(|(name, _)| *name == text).map(|(_, number)| *number);
            named.or_else(|| text.parse().ok())
        }
    }
}

/// A rule to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewRule {
    /// The group that it is for.
    pub group: GroupId,
    /// Direction.
    pub direction: RuleDirection,
    /// Whether the ethertype is IPv6.
    pub ipv6: bool,
    /// Protocol by name or number.
    pub protocol: Option<String>,
    /// First port, or ICMP type.
    pub port_min: Option<u16>,
    /// Last port, or ICMP code.
    pub port_max: Option<u16>,
    /// The remote end.
    pub remote: Remote,
    /// Description.
    pub description: String,
}

/// A project's default group: allows all egress, and ingress from its own members.
pub(crate) fn default_of(world: &World, project: &ProjectId) -> SecurityGroup {
    let id = GroupId::random(world);
    let now = world.wall();
    let mut rules = open_egress(world, now);
    for ipv6 in [false, true] {
        rules.push(rule(world, now, RuleDirection::Ingress, ipv6, Remote::Group(id)));
    }
    let standard = Standard::new(DEFAULT_NAME.into(), "Default security group".into(), project.clone(), now);
    SecurityGroup { id, standard, is_default: true, is_stateless: false, rules }
}

fn open_egress(world: &World, now: Wall) -> Vec<SecurityRule> {
    [false, true].map(|ipv6| rule(world, now, RuleDirection::Egress, ipv6, Remote::Any)).into()
}

fn rule(world: &World, created: Wall, direction: RuleDirection, ipv6: bool, remote: Remote) -> SecurityRule {
    SecurityRule {
        id: RuleId::random(world),
        direction,
        ipv6,
        protocol: None,
        port_min: None,
        port_max: None,
        remote,
        description: String::new(),
        created,
        tags: BTreeSet::new(),
        revision: 0,
        updated: created,
    }
}

/// A group to create.
#[derive(Clone, Debug, Default)]
pub struct NewGroup {
    /// Name.
    pub name: String,
    /// Description.
    pub description: String,
    /// Its owner, if that is not the caller's project.
    pub project: Option<ProjectId>,
    /// See [`SecurityGroup::is_stateless`].
    pub is_stateless: bool,
}

/// Creates a stateful group that allows all egress and no ingress.
pub fn create(
    plan: &mut Plan<'_>,
    name: String,
    description: String,
    project: Option<ProjectId>,
) -> Result<SecurityGroup, NetError> {
    create_from(plan, NewGroup { name, description, project, is_stateless: false })
}

/// Creates a group that allows all egress and no ingress.
pub fn create_from(plan: &mut Plan<'_>, new: NewGroup) -> Result<SecurityGroup, NetError> {
    let NewGroup { name, description, project, is_stateless } = new;
    if name == DEFAULT_NAME {
        return Err(NetError::DefaultGroup(DefaultGroupError::Exists));
    }
    let project = plan.requester.owner_of_new(project)?;
    plan.default_group(&project)?;
    let now = plan.now();
    let group = SecurityGroup {
        id: GroupId::random(plan.world),
        standard: Standard::new(name, description, project, now),
        is_default: false,
        is_stateless,
        rules: open_egress(plan.world, now),
    };
    insert(plan, &group)?;
    Ok(group)
}

/// Stores a new group, and claims its quota.
pub(crate) fn insert(plan: &mut Plan<'_>, group: &SecurityGroup) -> Result<(), NetError> {
    let project = &group.standard.project;
    quota::claim(plan.reader, &mut plan.txn, project, Resource::SecurityGroup, 1)?;
    quota::claim(plan.reader, &mut plan.txn, project, Resource::SecurityRule, group.rules.len() as u64)?;
    plan.txn.create(group.key(), group.encode());
    Ok(())
}

/// Renames or describes a group, or changes the statefulness of one without ports.
pub fn update(
    plan: &mut Plan<'_>,
    id: GroupId,
    name: Option<String>,
    description: Option<String>,
    is_stateless: Option<bool>,
) -> Result<SecurityGroup, NetError> {
    let (mut group, revision) = plan::owned::<SecurityGroup>(plan.reader, plan.requester, &id)?;
    if let Some(name) = name.filter(|name| *name != group.standard.name) {
        if group.is_default {
            return Err(NetError::DefaultGroup(DefaultGroupError::Rename));
        }
        if name == DEFAULT_NAME {
            return Err(NetError::DefaultGroup(DefaultGroupError::Exists));
        }
        group.standard.name = name;
    }
    if let Some(is_stateless) = is_stateless.filter(|wanted| *wanted != group.is_stateless) {
        if let Some(port) = port::any_in_group(plan, id) {
            let by = format!("the port {port} is in it; remove it from all ports before changing 'stateful'");
            return Err(NetError::in_use(NetResourceKind::SecurityGroup, &id, by));
        }
        // A port that joins concurrently with other groups changes this counter, so the commit is retried.
        plan.require_unchanged(Resource::Port.use_key(&group.standard.project));
        group.is_stateless = is_stateless;
    }
    group.standard.description = description.unwrap_or(group.standard.description);
    plan.save(&mut group, revision);
    Ok(group)
}

/// Deletes a group without ports, and the rules of other groups that reference it. Only administrators may delete a
/// default group; it is recreated when its project next needs one.
pub fn delete(plan: &mut Plan<'_>, id: GroupId) -> Result<(), NetError> {
    let (group, revision) = plan::owned::<SecurityGroup>(plan.reader, plan.requester, &id)?;
    if group.is_default && !plan.requester.admin {
        return Err(NetError::DefaultGroup(DefaultGroupError::Removal));
    }
    if let Some(port) = port::any_in_group(plan, id) {
        return Err(NetError::in_use(NetResourceKind::SecurityGroup, &id, format!("the port {port} is in it")));
    }
    for (referrer, revision) in find_referrers(plan.reader, id)? {
        remove_references(plan, referrer, revision, id);
    }
    policy::delete_with_object(plan, Object::SecurityGroup(id))?;
    // A port that joins concurrently changes this counter, so the commit is retried.
    let uses = Resource::Port.use_key(&group.standard.project);
    plan.require_unchanged(uses);
    quota::release(&mut plan.txn, &group.standard.project, Resource::SecurityGroup, 1);
    quota::release(&mut plan.txn, &group.standard.project, Resource::SecurityRule, group.rules.len() as u64);
    plan.txn.remove(group.key(), revision);
    if group.is_default {
        let named = keys::default_group(&group.standard.project);
        if let Some(entry) = plan.reader.entry(&named) {
            plan.txn.remove(named, entry.modified);
        }
    }
    Ok(())
}

/// Deletes some referring rules and RBAC policies of a group that [`delete`] accepts, but cannot delete in one transaction.
/// Returns true once it can. The revision number stays, so a conditional deletion still applies afterwards.
pub fn delete_reference_batch(plan: &mut Plan<'_>, id: GroupId) -> Result<bool, NetError> {
    let fits = plan.fits(|plan| delete(plan, id))?;
    let (group, revision) = plan::owned::<SecurityGroup>(plan.reader, plan.requester, &id)?;
    let mut referrers = find_referrers(plan.reader, id)?;
    // The recycle bin's copies of the group and of the removed rules need space too.
    let mut bytes = group.encode().len();
    let first_excess = referrers.iter().position(|(referrer, _)| {
        bytes += estimate_removal_bytes(referrer, id);
        !plan.has_space(bytes)
    });
    match first_excess {
        Some(position) => referrers.truncate(position.max(1)),
        None if fits => return Ok(true),
        None => {}
    }
    // A port that joins concurrently changes this counter.
    plan.require_unchanged(Resource::Port.use_key(&group.standard.project));
    if referrers.is_empty() {
        plan.txn.replace(group.key(), revision, group.encode());
        policy::delete_batch(plan, Object::SecurityGroup(id))?;
    }
    for (referrer, revision) in referrers {
        // The record, its revision, and its project's quota.
        if !plan.has_capacity(3) {
            break;
        }
        remove_references(plan, referrer, revision, id);
    }
    Ok(false)
}

/// The most bytes that [`remove_references`] writes: each rule is then either in the record or in the recycle bin.
fn estimate_removal_bytes(referrer: &SecurityGroup, remote: GroupId) -> usize {
    /// The key, ids and times of the group, which the bin saves with each rule.
    const SAVED_GROUP_BYTES: usize = 256;
    let removed = referrer.rules.iter().filter(|rule| rule.remote == Remote::Group(remote)).count();
    referrer.encode().len() + removed * (SAVED_GROUP_BYTES + referrer.standard.name.len())
}

/// The other groups with a rule whose remote group is `id`.
fn find_referrers(reader: &Reader<'_>, id: GroupId) -> Result<Vec<(SecurityGroup, Revision)>, NetError> {
    let term = GroupTerm::Remote(id).text();
    let mut referrers = reader.by::<SecurityGroup>(keys::GROUPS, &term).collect::<Result<Vec<_>, _>>()?;
    referrers.retain(|(referrer, _)| referrer.id != id);
    Ok(referrers)
}

fn remove_references(plan: &mut Plan<'_>, mut referrer: SecurityGroup, revision: Revision, remote: GroupId) {
    let before = referrer.rules.len();
    referrer.rules.retain(|rule| rule.remote != Remote::Group(remote));
    let removed = (before - referrer.rules.len()) as u64;
    referrer.standard.touch(plan.now());
    quota::release(&mut plan.txn, &referrer.standard.project, Resource::SecurityRule, removed);
    plan.txn.replace(referrer.key(), revision, referrer.encode());
}

/// Deletes the default group of the requester's project, unless that would lose a rule, a tag or a reference that a user
/// has added. Returns the deleted group.
pub fn delete_unused_default(plan: &mut Plan<'_>) -> Result<Option<GroupId>, NetError> {
    let Some(id) = find_default(plan.reader, &plan.requester.project) else { return Ok(None) };
    let (group, _) = plan::owned::<SecurityGroup>(plan.reader, plan.requester, &id)?;
    let is_initial = |rule: &SecurityRule| {
        let remote = if rule.direction == RuleDirection::Ingress { Remote::Group(id) } else { Remote::Any };
        rule.remote == remote && rule.protocol.is_none() && rule.description.is_empty() && rule.tags.is_empty()
    };
    let is_customised = !group.rules.iter().all(is_initial) || !group.standard.tags.is_empty();
    let term = GroupTerm::Remote(id).text();
    let is_used = plan.reader.keys_by(keys::GROUPS, &term).any(|referrer| *referrer != group.key())
        || port::any_in_group(plan, id).is_some()
        || !policy::on(plan.reader, Object::SecurityGroup(id))?.is_empty();
    if is_customised || is_used {
        return Ok(None);
    }
    delete(plan, id).map(|()| Some(id))
}

/// The default group of `project`, if it has been created.
pub fn find_default(reader: &Reader<'_>, project: &ProjectId) -> Option<GroupId> {
    let id = reader.entry(&keys::default_group(project))?.record()?;
    Uuid::from_slice(id).ok().map(GroupId::from_uuid)
}

/// The group's existing rule that is equivalent to `new`.
pub fn rule_like(
    reader: &Reader<'_>,
    requester: &Requester,
    new: NewRule,
) -> Result<(Arc<SecurityGroup>, SecurityRule), NetError> {
    let new = checked(new)?;
    // The replay of a bulk request looks up every rule of a group.
    let (group, _) = plan::visible_cached::<SecurityGroup>(reader, requester, &new.group)?;
    let found = group.rules.iter().find(|rule| same(rule, &new)).cloned();
    let rule =
        found.ok_or_else(|| NetError::NotFound { kind: NetResourceKind::SecurityRule, id: new.group.to_string() })?;
    Ok((group, rule))
}

/// Adds rules to their groups. Returns them in request order, with their owners.
pub fn add_rules(plan: &mut Plan<'_>, all: &[NewRule]) -> Result<Vec<(ProjectId, SecurityRule)>, NetError> {
    let groups = RefCell::new(BTreeMap::new());
    let created = plan.each(all, |plan, new| {
        let mut groups = groups.borrow_mut();
        let (group, _, added) = match groups.entry(new.group) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(slot) => {
                let (group, revision) = plan::owned::<SecurityGroup>(plan.reader, plan.requester, &new.group)?;
                slot.insert((group, revision, 0))
            }
        };
        let rule = add_rule(plan, group, new.clone())?;
        *added += 1;
        Ok((group.standard.project.clone(), rule))
    })?;
    for (mut group, revision, added) in groups.into_inner().into_values() {
        if group.rules.len() > RULES_MAX {
            return Err(NetError::OverQuota(Resource::SecurityRule));
        }
        group.standard.touch(plan.now());
        quota::claim(plan.reader, &mut plan.txn, &group.standard.project, Resource::SecurityRule, added)?;
        plan.txn.replace(group.key(), revision, group.encode());
    }
    Ok(created)
}

/// Adds a rule to `group`. The caller writes its record, and claims the quota.
pub(crate) fn add_rule(plan: &mut Plan<'_>, group: &mut SecurityGroup, new: NewRule) -> Result<SecurityRule, NetError> {
    let new = checked(new)?;
    match new.remote {
        Remote::Group(remote) => {
            plan::visible::<SecurityGroup>(plan.reader, plan.requester, &remote)?;
            plan.txn.exists(SecurityGroup::key_of(&remote));
        }
        Remote::AddressGroup(remote) => address_group::require_usable(plan, remote, &group.standard.project)?,
        Remote::Any | Remote::Prefix(_) => {}
    }
    // Neutron distinguishes some spellings that are equivalent here.
    if !plan.is_import()
        && let Some(same) = group.rules.iter().find(|rule| same(rule, &new))
    {
        // The id of an earlier item of this request is never stored.
        if plan.reader.count_by(keys::GROUPS, &GroupTerm::Rule(same.id).text()) == 0 {
            return Err(GroupError::DuplicateRule.into());
        }
        return Err(NetError::RuleExists(same.id.to_string()));
    }
    let rule = SecurityRule {
        id: RuleId::from_uuid(plan.draw_id()),
        direction: new.direction,
        ipv6: new.ipv6,
        protocol: new.protocol,
        port_min: new.port_min,
        port_max: new.port_max,
        remote: new.remote,
        description: new.description,
        created: plan.now(),
        tags: BTreeSet::new(),
        revision: 0,
        updated: plan.now(),
    };
    group.rules.push(rule.clone());
    Ok(rule)
}

/// The rule with its group, if `requester` may see it.
pub fn find_rule(
    reader: &store::Reader<'_>,
    requester: &plan::Requester,
    id: RuleId,
) -> Result<(SecurityGroup, SecurityRule), NetError> {
    let term = GroupTerm::Rule(id).text();
    for found in reader.by::<SecurityGroup>(keys::GROUPS, &term) {
        let (group, _) = found?;
        if requester.owns(&group.standard.project)
            && let Some(rule) = group.rules.iter().find(|rule| rule.id == id).cloned()
        {
            return Ok((group, rule));
        }
    }
    Err(NetError::missing(NetResourceKind::SecurityRule, &id))
}

/// Replaces the tags of a rule, if it has the revision `seen`.
pub fn set_rule_tags(
    plan: &mut Plan<'_>,
    id: RuleId,
    seen: Option<u64>,
    change: impl FnOnce(&mut BTreeSet<String>),
) -> Result<SecurityRule, NetError> {
    let (mut group, revision) = group_of(plan, id, seen)?;
    let now = plan.now();
    let rule = group.rules.iter_mut().find(|rule| rule.id == id);
    let rule = rule.ok_or_else(|| NetError::missing(NetResourceKind::SecurityRule, &id))?;
    plan::change_tags(&mut rule.tags, change)?;
    rule.revision += 1;
    rule.updated = now;
    let changed = rule.clone();
    group.standard.touch(now);
    plan.txn.replace(group.key(), revision, group.encode());
    Ok(changed)
}

/// The group of a rule to be changed. Fails if the rule's revision differs from `seen`.
fn group_of(plan: &Plan<'_>, id: RuleId, seen: Option<u64>) -> Result<(SecurityGroup, Revision), NetError> {
    let (group, rule) = find_rule(plan.reader, plan.requester, id)?;
    match seen {
        Some(expected) if expected != rule.revision => Err(NetError::Changed { expected, current: rule.revision }),
        Some(_) | None => plan::owned::<SecurityGroup>(plan.reader, plan.requester, &group.id),
    }
}

/// Deletes a rule, if it has the revision `seen`.
pub fn delete_rule(plan: &mut Plan<'_>, id: RuleId, seen: Option<u64>) -> Result<(), NetError> {
    let (mut group, revision) = group_of(plan, id, seen)?;
    group.rules.retain(|rule| rule.id != id);
    group.standard.touch(plan.now());
    quota::release(&mut plan.txn, &group.standard.project, Resource::SecurityRule, 1);
    plan.txn.replace(group.key(), revision, group.encode());
    Ok(())
}

pub(crate) fn same(rule: &SecurityRule, new: &NewRule) -> bool {
    let number = |protocol: &Option<String>| protocol.as_deref().and_then(protocol_number);
    rule.direction == new.direction
        && rule.ipv6 == new.ipv6
        && number(&rule.protocol) == number(&new.protocol)
        && (rule.port_min, rule.port_max) == (new.port_min, new.port_max)
        && rule.remote.normalized() == new.remote.normalized()
}

/// Validates and normalises a rule.
fn checked(mut new: NewRule) -> Result<NewRule, NetError> {
    new.protocol = new.protocol.map(|text| text.to_ascii_lowercase()).filter(|text| text != "any" && text != "ip");
    let number = match new.protocol.as_deref() {
        None => None,
        Some(text) => match protocol_number(text) {
            // Some programs read a number that begins with 0 as octal.
            Some(number) if text == "0" || !text.starts_with(['0', '+']) => Some(number),
            Some(_) | None => return Err(InputError::Protocol(text.to_owned()).into()),
        },
    };
    if let Remote::Prefix(prefix) = new.remote
        && prefix.addr().is_ipv4() == new.ipv6
    {
        return Err(InputError::PrefixVersion(if new.ipv6 { 6 } else { 4 }, prefix).into());
    }
    if !new.ipv6 && number.is_some_and(|number| IPV6_PROTOCOLS.contains(&number)) {
        return Err(InputError::Ipv6Protocol(new.protocol.unwrap_or_default()).into());
    }
    let is_transport = number.is_some_and(|number| matches!(number, 6 | 17) || OTHER_TRANSPORTS.contains(&number));
    // As in Neutron, the range of all ports is accepted with every protocol.
    if !is_transport && new.port_min == Some(1) && new.port_max == Some(u16::MAX) {
        new.port_min = None;
        new.port_max = None;
    }
    match number {
        // Either ICMP name is accepted; the ethertype selects the version.
        Some(1 | 58) => check_icmp(&new)?,
        Some(_) if is_transport => check_ports(&new)?,
        Some(_) | None if new.port_min.is_none() && new.port_max.is_none() => {}
        Some(number) => return Err(InputError::ProtocolWithoutPorts(number).into()),
        None => return Err(InputError::PortsWithoutProtocol.into()),
    }
    Ok(new)
}

fn check_icmp(new: &NewRule) -> Result<(), InputError> {
    match (new.port_min, new.port_max) {
        (Some(kind @ 256..), _) => Err(InputError::IcmpValue("type (port_range_min)", kind)),
        (_, Some(code @ 256..)) => Err(InputError::IcmpValue("code (port_range_max)", code)),
        (None, Some(code)) => Err(InputError::IcmpCodeWithoutType(code)),
        (Some(_), _) | (None, None) => Ok(()),
    }
}

fn check_ports(new: &NewRule) -> Result<(), InputError> {
    match (new.port_min, new.port_max) {
        (None, None) => Ok(()),
        (Some(0), _) | (_, Some(0)) => Err(InputError::Port("0".to_owned())),
        (Some(min), Some(max)) if min <= max => Ok(()),
        (Some(_), _) | (None, Some(_)) => Err(InputError::PortRange),
    }
}

/// Whether the prefix covers a whole IP version, which is equivalent to [`Remote::Any`].
pub fn is_everything(prefix: &IpNet) -> bool {
    prefix.prefix_len() == 0
}

impl Plan<'_> {
    /// The default group of `project`, created by this plan if missing.
    pub fn default_group(&mut self, project: &ProjectId) -> Result<GroupId, NetError> {
        if let Some(id) = self.defaults.get(project) {
            return Ok(*id);
        }
        let id = match find_default(self.reader, project) {
            Some(id) => {
                // An administrator may delete it concurrently.
                self.txn.exists(SecurityGroup::key_of(&id));
                id
            }
            None => {
                let created = default_of(self.world, project);
                self.txn.create(created.key(), created.encode());
                self.txn.create(keys::default_group(project), Bytes::copy_from_slice(created.id.as_uuid().as_bytes()));
                // Every project needs one, so it counts against the quota but is never rejected.
                self.txn.add(Resource::SecurityGroup.use_key(project), 1, None);
                let rules = i64::try_from(created.rules.len()).unwrap_or(i64::MAX);
                self.txn.add(Resource::SecurityRule.use_key(project), rules, None);
                created.id
            }
        };
        self.defaults.insert(project.clone(), id);
        Ok(id)
    }
}
