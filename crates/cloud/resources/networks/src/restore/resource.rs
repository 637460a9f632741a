//! Creates a deleted resource again, through [`crate::import`].

use std::collections::BTreeSet;
use std::fmt::Display;

use recycle_bin::EntryKind;
use store::{Reader, Record};

use super::forecast;
use crate::deleted::DeletedResource;
use crate::error::NetError;
use crate::group::{self, Remote, SecurityGroup};
use crate::import::{self, Blueprint, edit};
use crate::kind::Resource;
use crate::name::{ProjectId, QosPolicyId};
use crate::plan::{self, Plan};
use crate::port::{self, Holder, Port};
use crate::record::address_group::AddressGroup;
use crate::record::pool::SubnetPool;
use crate::record::qos::QosPolicy;
use crate::record::scope::AddressScope;
use crate::record::subnet::Subnet;
use crate::standard::OwnedResource;
use crate::{address_group, keys, qos, quota};

/// The name of a default group whose project has received another.
const REPLACED_DEFAULT_NAME: &str = "default-restored";
/// Maximum remote groups that are each a precondition of a group's restore.
const REMOTE_GROUPS_MAX: usize = 32;

/// A deleted resource, as it can return now.
#[derive(Clone, Debug)]
pub struct AdjustedResource {
    /// Its record.
    pub blueprint: Blueprint,
    /// Its differences from the original.
    pub notes: BTreeSet<String>,
}

struct Adjuster<'a> {
    reader: &'a Reader<'a>,
    project: &'a ProjectId,
    notes: BTreeSet<String>,
}

impl Adjuster<'_> {
    /// Whether a resource neither exists nor is in the project's bin. That is noted.
    fn is_lost<R: OwnedResource>(&mut self, kind: EntryKind, id: &R::Id) -> bool {
        if self.reader.entry_of::<R>(id).is_some() || self.is_retained(kind, &id) {
            return false;
        }
        self.notes.insert(format!("the {} {id} no longer exists, so the references to it are omitted", R::KIND));
        true
    }

    fn is_retained(&self, kind: EntryKind, id: &dyn Display) -> bool {
        match recycle_bin::find_latest(self.reader, kind, id) {
            Ok(found) => found.is_some_and(|(entry, _)| entry.is_retained() && entry.project == *self.project),
            // An unreadable entry is no proof of absence.
            Err(_) => true,
        }
    }

    fn adjust_qos(&mut self, policy: &mut Option<QosPolicyId>) {
        policy.take_if(|id| self.is_lost::<QosPolicy>(EntryKind::QosPolicy, id));
    }

    /// Clears `is_default` if another resource has become the default. Returns whether it did.
    fn yield_default(&mut self, is_default: &mut bool, has_successor: bool) -> bool {
        let yields = *is_default && has_successor;
        if yields {
            *is_default = false;
            self.notes.insert("another default exists now, and remains the default".to_owned());
        }
        yields
    }

    fn adjust_subnet(&mut self, subnet: &mut Subnet) {
        subnet.subnet_pool.take_if(|id| self.is_lost::<SubnetPool>(EntryKind::SubnetPool, id));
        // A pool gives a freed range to its next subnet, and the project cannot delete another project's.
        let successors = forecast::list_successors(self.reader, subnet).unwrap_or_default();
        if successors.iter().any(|other| other.owner() != self.project) {
            subnet.subnet_pool = None;
            self.notes.insert("its pool has given the range to another project, so it leaves the pool".to_owned());
        }
    }

    fn adjust_group(&mut self, group: &mut SecurityGroup) {
        if self.yield_default(&mut group.is_default, group::find_default(self.reader, self.project).is_some()) {
            group.standard.name = REPLACED_DEFAULT_NAME.to_owned();
            self.notes.insert(format!("its name becomes {REPLACED_DEFAULT_NAME}"));
        }
        group.rules.retain(|rule| match &rule.remote {
            Remote::Any | Remote::Prefix(_) => true,
            Remote::Group(id) => *id == group.id || !self.is_lost::<SecurityGroup>(EntryKind::SecurityGroup, id),
            Remote::AddressGroup(id) => !self.is_lost::<AddressGroup>(EntryKind::AddressGroup, id),
        });
    }
}

/// Omits the optional references to resources that are gone for good. Otherwise another project's deletion of a shared
/// group would block a port, and thus the disks of its server.
pub fn adjust(reader: &Reader<'_>, original: &Blueprint) -> AdjustedResource {
    let project = &original.standard().project;
    let mut adjuster = Adjuster { reader, project, notes: BTreeSet::new() };
    let mut blueprint = original.clone();
    match &mut blueprint {
        Blueprint::SubnetPool(pool) => {
            pool.scope.take_if(|id| adjuster.is_lost::<AddressScope>(EntryKind::AddressScope, id));
            adjuster.yield_default(&mut pool.is_default, reader.entry(&keys::default_pool(pool.ipv6)).is_some());
        }
        Blueprint::QosPolicy(policy) => {
            adjuster.yield_default(&mut policy.is_default, qos::default_of(reader, project).is_some());
        }
        Blueprint::SecurityGroup(group) | Blueprint::Rules(group) => adjuster.adjust_group(group),
        Blueprint::Network(network) => {
            adjuster.adjust_qos(&mut network.qos_policy);
            adjuster.yield_default(&mut network.is_default, reader.entry(&keys::default_external()).is_some());
        }
        Blueprint::Subnet(subnet) => adjuster.adjust_subnet(subnet),
        Blueprint::Port(port) => {
            adjuster.adjust_qos(&mut port.qos_policy);
            port.groups.retain(|id| !adjuster.is_lost::<SecurityGroup>(EntryKind::SecurityGroup, id));
        }
        Blueprint::FloatingIp(ip) => adjuster.adjust_qos(&mut ip.qos_policy),
        Blueprint::AddressScope(_)
        | Blueprint::AddressGroup(_)
        | Blueprint::Trunk { .. }
        | Blueprint::Router { .. }
        | Blueprint::Routes(_) => {}
    }
    AdjustedResource { blueprint, notes: adjuster.notes }
}

pub(super) fn create(plan: &mut Plan<'_>, resource: &DeletedResource) -> Result<(), NetError> {
    let blueprint = adjust(plan.reader, &resource.blueprint).blueprint;
    if let Blueprint::Subnet(subnet) = &blueprint {
        forecast::check_subnet(plan.reader, subnet)?;
    }
    let given = plan.given.get_or_insert_default();
    given.vni = resource.vni;
    given.mac = resource.port.as_ref().map(|port| port.mac);
    import::create(plan, &blueprint, blueprint.standard().import)?;
    // The attributes that a takeover sets in later commits, or does not have.
    match &blueprint {
        Blueprint::SecurityGroup(group) | Blueprint::Rules(group) => add_rules(plan, group),
        Blueprint::Network(network) => write(plan, network),
        Blueprint::Port(port) => write_unattached(plan, port),
        Blueprint::Trunk { trunk, .. } => write(plan, trunk),
        Blueprint::FloatingIp(_) => resource.port.iter().try_for_each(|saved| restore_standard(plan, saved)),
        Blueprint::AddressScope(_)
        | Blueprint::SubnetPool(_)
        | Blueprint::QosPolicy(_)
        | Blueprint::AddressGroup(_)
        | Blueprint::Subnet(_)
        | Blueprint::Router { .. }
        | Blueprint::Routes(_) => Ok(()),
    }
}

/// Replaces the record that this plan creates.
pub(super) fn write<R: OwnedResource + Clone>(plan: &mut Plan<'_>, saved: &R) -> Result<(), NetError> {
    edit(plan, saved, |_, planned| {
        planned.clone_from(saved);
        Ok(())
    })
}

/// Gives the port of a floating IP or a gateway its previous name and times.
pub(super) fn restore_standard(plan: &mut Plan<'_>, saved: &Port) -> Result<(), NetError> {
    edit(plan, saved, |_, planned| {
        planned.standard.clone_from(&saved.standard);
        Ok(())
    })
}

fn write_unattached(plan: &mut Plan<'_>, saved: &Port) -> Result<(), NetError> {
    let mut port = saved.clone();
    // The deletion of a SLAAC subnet removes its addresses from ports, and it may have returned before this one.
    let subnets: Vec<Subnet> = plan.subnets(port.network)?.into_iter().map(|(subnet, _)| subnet).collect();
    port::add_slaac_addresses(&mut port, &subnets);
    // The restore of its server or load balancer attaches it. If that fails, it remains an ordinary port.
    if !matches!(port.holder, Holder::Free { .. }) {
        port.holder = Holder::Free { device_id: String::new(), device_owner: String::new() };
    }
    write(plan, &port)
}

fn add_rules(plan: &mut Plan<'_>, saved: &SecurityGroup) -> Result<(), NetError> {
    let mut remote_groups = BTreeSet::new();
    for rule in &saved.rules {
        match rule.remote {
            Remote::Any | Remote::Prefix(_) => {}
            Remote::Group(id) => remote_groups.extend((id != saved.id).then_some(id)),
            Remote::AddressGroup(id) => address_group::require_usable(plan, id, saved.owner())?,
        }
    }
    for id in &remote_groups {
        let (remote, _) = plan::visible_cached::<SecurityGroup>(plan.reader, plan.requester, id)?;
        if remote_groups.len() <= REMOTE_GROUPS_MAX {
            plan.txn.exists(SecurityGroup::key_of(id));
        } else {
            // The deletion of any group of that project changes this counter.
            plan.require_unchanged(Resource::SecurityGroup.use_key(remote.owner()));
        }
    }
    quota::claim(plan.reader, &mut plan.txn, saved.owner(), Resource::SecurityRule, saved.rules.len() as u64)?;
    write(plan, saved)
}
