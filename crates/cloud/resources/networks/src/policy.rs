//! Sharing between projects: Neutron's RBAC policies.
//!
//! A policy lets a project use another project's network, security group or address group. Sharing a network with all projects is
//! stored as the network's `shared` flag, not as a record. It is presented as a policy whose id derives from the
//! network's, and creating or deleting that policy sets the flag.
//!
//! Each change writes the shared object's record. Using another project's object requires that record to be unchanged,
//! and unsharing requires that no port was added meanwhile, so one of two such concurrent commits is retried.

use store::{DecodeError, Reader, Record, Revision};

use crate::address_group::{self, AddressGroup};
use crate::error::NetError;
use crate::group::{self, SecurityGroup};
use crate::keys::{self, PolicyTerm, PortTerm};
use crate::kind::NetResourceKind;
use crate::name::{NetworkId, PolicyId, PortId, ProjectId};
use crate::network::{self, Network};
use crate::plan::{self, Plan, Requester};
use crate::port::Port;
use crate::quota::{self, Resource};
use crate::sharing::{groups_for, has};

pub use crate::record::policy::{Object, Policy, Target};

/// A policy to create.
#[derive(Clone, Debug)]
pub struct NewPolicy {
    /// Its owner, if that is not the caller's project.
    pub project: Option<ProjectId>,
    /// The shared object.
    pub object: Object,
    /// The target project.
    pub target: Target,
}

/// Other projects' groups that `project` may use on its ports.
pub fn shared_groups(reader: &Reader<'_>, project: &ProjectId) -> Result<Vec<SecurityGroup>, DecodeError> {
    let found = groups_for(reader, project).into_iter().filter_map(|id| reader.get::<SecurityGroup>(&id).transpose());
    let groups = found.map(|found| found.map(|(group, _)| group));
    groups.filter(|found| !matches!(found, Ok(group) if group.standard.project == *project)).collect()
}

/// The policy with `id`, and the revision of its record if it has one.
pub fn find(reader: &Reader<'_>, requester: &Requester, id: PolicyId) -> Result<(Policy, Option<Revision>), NetError> {
    let stored = reader.get::<Policy>(&id)?.map(|(policy, revision)| (policy, Some(revision)));
    let found = match stored {
        Some(found) => Some(found),
        None => {
            let network =
                reader.get::<Network>(&NetworkId::from_uuid(crate::record::policy::counterpart(id.as_uuid())))?;
            network.filter(|(network, _)| network.shared).map(|(network, _)| (Policy::of_all(&network), None))
        }
    };
    found
        .filter(|(policy, _)| requester.owns(&policy.project))
        .ok_or_else(|| NetError::missing(NetResourceKind::Policy, &id))
}

/// The policy that shares `object` with `target`.
pub fn like(reader: &Reader<'_>, requester: &Requester, object: Object, target: &Target) -> Result<Policy, NetError> {
    let found = match (object, target) {
        (Object::Network(id), Target::All) => {
            let network = reader.get::<Network>(&id)?.filter(|(network, _)| network.shared);
            network.map(|(network, _)| Policy::of_all(&network))
        }
        (Object::Network(_), Target::Project(_)) | (Object::SecurityGroup(_) | Object::AddressGroup(_), _) => {
            let term = PolicyTerm::Share(object, target).text();
            reader.by::<Policy>(keys::POLICIES, &term).next().transpose()?.map(|(policy, _)| policy)
        }
    };
    found
        .filter(|policy| requester.owns(&policy.project))
        .ok_or_else(|| NetError::missing(NetResourceKind::Policy, &object))
}

/// Whether the caller may share `object` with `target`.
fn permit(plan: &Plan<'_>, object: Object, target: &Target) -> Result<(), NetError> {
    if *target == Target::All && !plan.requester.admin {
        return Err(NetError::Forbidden("only an administrator may share a resource with every project".into()));
    }
    let owned = match object {
        Object::Network(id) => plan::owned::<Network>(plan.reader, plan.requester, &id).map(drop),
        Object::SecurityGroup(id) => plan::owned::<SecurityGroup>(plan.reader, plan.requester, &id).map(drop),
        Object::AddressGroup(id) => plan::owned::<AddressGroup>(plan.reader, plan.requester, &id).map(drop),
    };
    match &owned {
        // Neutron reports this as a bad request, and clients expect that.
        Err(NetError::Forbidden(reason)) => Err(NetError::Invalid(reason.clone())),
        Ok(()) | Err(_) => owned,
    }
}

fn touch(plan: &mut Plan<'_>, object: Object) -> Result<(), NetError> {
    match object {
        Object::Network(id) => network::touch(plan, id),
        Object::SecurityGroup(id) => group::touch(plan, id),
        Object::AddressGroup(id) => address_group::touch(plan, id),
    }
}

fn share_network(plan: &mut Plan<'_>, id: NetworkId, shared: bool) -> Result<Network, NetError> {
    network::update(plan, id, network::Change { shared: Some(shared), ..network::Change::default() })
}

/// Creates a policy.
pub fn create(plan: &mut Plan<'_>, new: NewPolicy) -> Result<Policy, NetError> {
    permit(plan, new.object, &new.target)?;
    if let (Object::Network(id), Target::All) = (new.object, &new.target) {
        let (network, _) = plan::owned::<Network>(plan.reader, plan.requester, &id)?;
        if network.shared {
            return Err(NetError::PolicyExists);
        }
        if new.project.is_some_and(|project| project != network.standard.project) {
            let text = "The policy that shares a network with every project belongs to the network's project.";
            return Err(NetError::Invalid(text.into()));
        }
        return Ok(Policy::of_all(&share_network(plan, id, true)?));
    }
    let project = plan.requester.owner_of_new(new.project)?;
    if has(plan.reader, new.object, &new.target) {
        return Err(NetError::PolicyExists);
    }
    let id = PolicyId::random(plan.world);
    let policy = Policy { id, project, object: new.object, target: new.target, created: plan.now() };
    quota::claim(plan.reader, &mut plan.txn, &policy.project, Resource::RbacPolicy, 1)?;
    touch(plan, policy.object)?;
    plan.txn.create(policy.key(), policy.encode());
    Ok(policy)
}

/// Changes a policy's target.
pub fn update(plan: &mut Plan<'_>, id: PolicyId, target: Target) -> Result<Policy, NetError> {
    let (mut policy, revision) = find(plan.reader, plan.requester, id)?;
    permit(plan, policy.object, &target)?;
    if policy.target == target {
        return Ok(policy);
    }
    let revision = match (policy.object, &target, revision) {
        (Object::Network(_), Target::Project(_), Some(revision))
        | (Object::SecurityGroup(_) | Object::AddressGroup(_), _, Some(revision)) => revision,
        (Object::Network(_), Target::All, _) | (_, _, None) => {
            let text = "The policy of a network cannot change between one project and all: delete it and create \
                 another one.";
            return Err(NetError::Invalid(text.into()));
        }
    };
    if has(plan.reader, policy.object, &target) {
        return Err(NetError::PolicyExists);
    }
    // Sharing with all projects covers the previous target.
    if target != Target::All {
        check_unneeded(plan, &policy)?;
    }
    policy.target = target;
    touch(plan, policy.object)?;
    plan.txn.replace(policy.key(), revision, policy.encode());
    Ok(policy)
}

/// Deletes a policy that no port or rule depends on.
pub fn delete(plan: &mut Plan<'_>, id: PolicyId) -> Result<(), NetError> {
    let (policy, revision) = find(plan.reader, plan.requester, id)?;
    check_unneeded(plan, &policy)?;
    match (revision, policy.object) {
        (Some(revision), object) => {
            match touch(plan, object) {
                // A release without RBAC policies may have deleted the object but not its policies.
                Ok(()) | Err(NetError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
            remove(plan, &policy);
            plan.txn.unchanged(policy.key(), revision);
        }
        (None, Object::Network(id)) => drop(share_network(plan, id, false)?),
        (None, Object::SecurityGroup(_) | Object::AddressGroup(_)) => {}
    }
    Ok(())
}

fn check_unneeded(plan: &mut Plan<'_>, policy: &Policy) -> Result<(), NetError> {
    if let Object::AddressGroup(id) = policy.object
        && let Some(group) = address_group::needs_share(plan, id, &policy.target)?
    {
        let by = format!("a rule of the security group {group} depends on it");
        return Err(NetError::in_use(NetResourceKind::Policy, &policy.id, by));
    }
    match needed_by(plan, policy)? {
        Some(port) => {
            Err(NetError::in_use(NetResourceKind::Policy, &policy.id, format!("the port {port} depends on it")))
        }
        None => Ok(()),
    }
}

/// A port that depends on this policy. If there is none, the plan requires that none is added before the commit.
pub(crate) fn needed_by(plan: &mut Plan<'_>, policy: &Policy) -> Result<Option<PortId>, NetError> {
    let (owner, all, counter) = match policy.object {
        Object::Network(id) => {
            let Some((network, _)) = plan.reader.get::<Network>(&id)? else { return Ok(None) };
            if network.shared && policy.target != Target::All {
                return Ok(None);
            }
            (network.standard.project, PortTerm::Network(id), keys::network_use(id))
        }
        Object::SecurityGroup(id) => {
            let Some((group, _)) = plan.reader.get::<SecurityGroup>(&id)? else { return Ok(None) };
            let counter = Resource::Port.use_key(&group.standard.project);
            (group.standard.project, PortTerm::Group(id), counter)
        }
        Object::AddressGroup(_) => return Ok(None),
    };
    plan.require_unchanged(counter);
    let reader = plan.reader;
    let uses = |port: &Port| match policy.object {
        Object::Network(id) => port.network == id,
        Object::SecurityGroup(id) => port.groups.contains(&id),
        Object::AddressGroup(_) => false,
    };
    let term = match &policy.target {
        Target::All => all,
        Target::Project(target) => PortTerm::Project(target),
    };
    let is_covered = |project: &ProjectId| {
        let other = match &policy.target {
            Target::All => Target::Project(project.clone()),
            Target::Project(_) => Target::All,
        };
        has(reader, policy.object, &other)
    };
    let needs = |port: &Port| {
        let project = &port.standard.project;
        *project != owner && !port.holder.is_external() && uses(port) && !is_covered(project)
    };
    Ok(plan::ports(reader, term)?.into_iter().find(|(port, _)| needs(port)).map(|(port, _)| port.id))
}

/// The policies that share `object`.
pub(crate) fn on(reader: &Reader<'_>, object: Object) -> Result<Vec<Policy>, NetError> {
    let term = PolicyTerm::On(object).text();
    let found = reader.by::<Policy>(keys::POLICIES, &term);
    Ok(found.map(|found| found.map(|(policy, _)| policy)).collect::<Result<_, _>>()?)
}

/// Removes the policies of a deleted object. Their existence follows from its record, which is written whenever one is
/// created or deleted.
pub(crate) fn delete_with_object(plan: &mut Plan<'_>, policies: &[Policy]) {
    policies.iter().for_each(|policy| remove(plan, policy));
}

/// Removes as many policies of `object` as fit the transaction. The caller writes the object's record.
pub(crate) fn delete_batch(plan: &mut Plan<'_>, object: Object) -> Result<(), NetError> {
    for policy in on(plan.reader, object)? {
        // The record, and its project's quota.
        if !plan.has_capacity(2) {
            break;
        }
        remove(plan, &policy);
    }
    Ok(())
}

fn remove(plan: &mut Plan<'_>, policy: &Policy) {
    plan.txn.delete(policy.key());
    quota::release(&mut plan.txn, &policy.project, Resource::RbacPolicy, 1);
}
