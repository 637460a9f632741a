//! Sharing between projects: Neutron's RBAC policies.
//!
//! A policy lets one project, or all, use another project's [`Object`]. Most objects store the latter as a flag: see
//! [`wildcard`].
//!
//! Each change writes the shared object's record. Using another project's object requires that record to be unchanged,
//! and unsharing requires that no use was added meanwhile, so one of two such concurrent commits is retried.

mod object;
mod users;
pub(crate) mod wildcard;

use store::{DecodeError, Reader, Record};

use crate::error::NetError;
use crate::keys::{self, PolicyTerm};
use crate::kind::NetResourceKind;
use crate::name::{NetworkId, PolicyId, ProjectId};
use crate::plan::{Plan, Requester};
use crate::quota::{self, Resource};
use crate::record::group::SecurityGroup;
use crate::record::pool::SubnetPool;
use crate::sharing;
use object::Effect;

pub use crate::record::policy::{Object, ObjectKind, Policy, Target};
pub(crate) use users::check_no_external_ports;
pub use wildcard::list_implicit;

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
    let sources = sharing::list_sources(reader, ObjectKind::SecurityGroup, project);
    let groups = reader.walk::<SecurityGroup>(sources, None, false);
    groups.filter(|found| !matches!(found, Ok(group) if group.standard.project == *project)).collect()
}

/// The policy with `id`, if `requester` owns it.
pub fn find(reader: &Reader<'_>, requester: &Requester, id: PolicyId) -> Result<Policy, NetError> {
    let found = match reader.get::<Policy>(&id)? {
        Some((policy, _)) => Some(policy),
        None => wildcard::find_by_id(reader, id)?,
    };
    found
        .filter(|policy| requester.owns(&policy.project))
        .ok_or_else(|| NetError::missing(NetResourceKind::Policy, &id))
}

/// The policy that shares `object` with `target`, if `requester` owns it.
pub fn like(reader: &Reader<'_>, requester: &Requester, object: Object, target: &Target) -> Result<Policy, NetError> {
    find_share(reader, object, target)?
        .filter(|policy| requester.owns(&policy.project))
        .ok_or_else(|| NetError::missing(NetResourceKind::Policy, &object))
}

fn find_share(reader: &Reader<'_>, object: Object, target: &Target) -> Result<Option<Policy>, DecodeError> {
    let term = PolicyTerm::Share(object, target).text();
    let stored = reader.by::<Policy>(keys::POLICIES, &term).next().transpose()?;
    match stored {
        None if *target == Target::All => wildcard::find_implicit(reader, object),
        stored => Ok(stored.map(|(policy, _)| policy)),
    }
}

/// Checks that the caller may share `object` with `target`.
fn permit(plan: &Plan<'_>, object: Object, target: &Target) -> Result<(), NetError> {
    if *target == Target::All && !plan.requester.admin {
        return Err(NetError::Forbidden("only an administrator may share a resource with every project".into()));
    }
    match object::check_owned(plan, object) {
        // Neutron reports this as a bad request, and clients expect that.
        Err(NetError::Forbidden(reason)) => {
            Err(NetError::Invalid(format!("Only admins can manipulate policies on objects they do not own: {reason}.")))
        }
        // Its project could pass a higher limit on to projects that the operator has given a lower one.
        Ok(()) if object.kind() == ObjectKind::QosPolicy && !plan.requester.admin => {
            Err(NetError::Forbidden("only an administrator may share a QoS policy".into()))
        }
        other => other,
    }
}

/// Checks that `object` is not shared with `target` yet, and can be.
fn check_new_share(plan: &Plan<'_>, object: Object, target: &Target) -> Result<(), NetError> {
    if find_share(plan.reader, object, target)?.is_some() {
        return Err(NetError::PolicyExists);
    }
    if let Object::SubnetPool(id) = object
        && let Some(scope) = plan.reader.get::<SubnetPool>(&id)?.and_then(|(pool, _)| pool.scope)
        && find_share(plan.reader, Object::AddressScope(scope), target)?.is_none()
        && find_share(plan.reader, Object::AddressScope(scope), &Target::All)?.is_none()
    {
        return Err(NetError::Invalid(format!(
            "Failed to create RBAC policy on object {id} because target project doesn't have access to associated \
             address scope. Share the address scope {scope} first."
        )));
    }
    Ok(())
}

/// Creates policies in one transaction.
pub fn create_many(plan: &mut Plan<'_>, all: &[NewPolicy]) -> Result<Vec<Policy>, NetError> {
    for (position, new) in all.iter().enumerate() {
        if all.iter().take(position).any(|other| other.object == new.object && other.target == new.target) {
            return Err(NetError::PolicyExists.of_item(position, all.len()));
        }
    }
    plan.each(all, |plan, new| create(plan, new.clone()))
}

/// Creates a policy. The first one for an [`Object::ExternalNetwork`] makes that network external.
pub fn create(plan: &mut Plan<'_>, new: NewPolicy) -> Result<Policy, NetError> {
    let NewPolicy { project, object, target } = new;
    permit(plan, object, &target)?;
    check_new_share(plan, object, &target)?;
    object::write(plan, object, if target == Target::All { Effect::Open } else { Effect::Unchanged })?;
    if target == Target::All && wildcard::has_flag(object) {
        return wildcard::add(plan, object, project);
    }
    let project = plan.requester.owner_of_new(project)?;
    let policy = Policy { id: PolicyId::random(plan.world), project, object, target, created: plan.now() };
    quota::claim(plan.reader, &mut plan.txn, &policy.project, Resource::RbacPolicy, 1)?;
    plan.txn.create(policy.key(), policy.encode());
    Ok(policy)
}

/// Stores an imported policy. One for every project replaces the implicit policy, whose id cannot be given.
pub(crate) fn import(plan: &mut Plan<'_>, policy: &Policy) -> Result<(), NetError> {
    object::write(plan, policy.object, if policy.target == Target::All { Effect::Open } else { Effect::Unchanged })?;
    store_without_limit(plan, policy);
    Ok(())
}

/// Whether a deleted policy, or an equivalent one, exists.
pub(crate) fn is_restored(reader: &Reader<'_>, policy: &Policy) -> Result<bool, NetError> {
    // An object returns with its flag, whose implicit policy has another id than a stored one.
    let has_flag = wildcard::is_implicit(policy) && wildcard::find_implicit(reader, policy.object)?.is_some();
    Ok(has_flag || reader.entry(&policy.key()).is_some() || sharing::has(reader, policy.object, &policy.target))
}

/// Creates a deleted policy again.
pub(crate) fn restore(plan: &mut Plan<'_>, policy: &Policy) -> Result<(), NetError> {
    if wildcard::is_implicit(policy) {
        return object::write(plan, policy.object, Effect::Open);
    }
    if policy.target == Target::All && wildcard::has_flag(policy.object) {
        return import(plan, policy);
    }
    object::write(plan, policy.object, Effect::Unchanged)?;
    plan.txn.create(policy.key(), policy.encode());
    quota::claim(plan.reader, &mut plan.txn, &policy.project, Resource::RbacPolicy, 1)
}

/// Changes a policy's target.
pub fn update(plan: &mut Plan<'_>, id: PolicyId, target: Target) -> Result<Policy, NetError> {
    let mut policy = find(plan.reader, plan.requester, id)?;
    permit(plan, policy.object, &target)?;
    if policy.target == target {
        return Ok(policy);
    }
    check_new_share(plan, policy.object, &target)?;
    let effect = match &target {
        // Sharing with all projects covers the previous target.
        Target::All => Effect::Open,
        Target::Project(successor) => revoke(plan, &policy, Some(successor))?,
    };
    object::write(plan, policy.object, effect)?;
    policy.target = target;
    store_without_limit(plan, &policy);
    Ok(policy)
}

/// Deletes a policy that no resource depends on. An external network becomes internal with its last one.
pub fn delete(plan: &mut Plan<'_>, id: PolicyId) -> Result<(), NetError> {
    let policy = find(plan.reader, plan.requester, id)?;
    // A release without RBAC policies may have deleted the object but not its policies.
    if object::read(plan.reader, policy.object)?.is_some() {
        let mut effect = revoke(plan, &policy, None)?;
        if let Object::ExternalNetwork(network) = policy.object
            && is_last(plan.reader, &policy)?
        {
            check_no_external_ports(plan, network)?;
            effect = Effect::EndExternal;
        }
        object::write(plan, policy.object, effect)?;
    }
    // The recycle bin recognises the deletion of an implicit policy by this precondition.
    plan.require_unchanged(policy.key());
    remove(plan, &policy);
    Ok(())
}

/// Checks that the target of `policy` can lose its access. `successor` is the policy's next target.
fn revoke(plan: &mut Plan<'_>, policy: &Policy, successor: Option<&ProjectId>) -> Result<Effect, NetError> {
    let is_for_all = policy.target == Target::All;
    // An implicit policy belongs to the object's project, although only an administrator can have set its flag.
    if is_for_all && wildcard::has_flag(policy.object) && !plan.requester.admin {
        return Err(NetError::Forbidden("only an administrator may end the sharing with every project".into()));
    }
    users::check_unneeded(plan, policy, successor)?;
    Ok(if is_for_all { Effect::Close } else { Effect::Unchanged })
}

/// Whether no other policy shares the same object in the same way.
fn is_last(reader: &Reader<'_>, policy: &Policy) -> Result<bool, NetError> {
    let mut all = on(reader, policy.object)?;
    all.extend(wildcard::find_implicit(reader, policy.object)?);
    Ok(all.iter().all(|other| other.object != policy.object || other.id == policy.id))
}

/// Whether a stored policy agrees with the record of its object. For audits.
pub fn is_consistent(reader: &Reader<'_>, policy: &Policy) -> Result<bool, DecodeError> {
    let Some(summary) = object::read(reader, policy.object)? else {
        // See `delete`.
        return Ok(matches!(policy.object, Object::Network(_) | Object::SecurityGroup(_)));
    };
    let lacks_flag = policy.target == Target::All && wildcard::has_flag(policy.object) && !summary.is_open;
    Ok(!lacks_flag)
}

/// The stored policies that share `object`. For a network, those of both kinds.
pub(crate) fn on(reader: &Reader<'_>, object: Object) -> Result<Vec<Policy>, NetError> {
    let term = PolicyTerm::On(object).text();
    let found = reader.by::<Policy>(keys::POLICIES, &term);
    Ok(found.map(|found| found.map(|(policy, _)| policy)).collect::<Result<_, _>>()?)
}

/// Removes the policies of a deleted object. Their existence follows from its record, which is written whenever one is
/// created or deleted.
pub(crate) fn delete_with_object(plan: &mut Plan<'_>, object: Object) -> Result<(), NetError> {
    on(plan.reader, object)?.iter().for_each(|policy| remove(plan, policy));
    Ok(())
}

/// Removes the policies that make a network external. The caller writes its record.
pub(crate) fn delete_external(plan: &mut Plan<'_>, id: NetworkId) -> Result<(), NetError> {
    /// The operations of a network's update, apart from these.
    const UPDATE_OPERATIONS: usize = 10;
    let object = Object::ExternalNetwork(id);
    for policy in on(plan.reader, object)?.iter().filter(|policy| policy.object == object) {
        remove(plan, policy);
    }
    if plan.has_capacity(UPDATE_OPERATIONS) {
        return Ok(());
    }
    let by = "it has too many RBAC policies for one request; delete those with access_as_external instead";
    Err(NetError::in_use(NetResourceKind::Network, &id, by))
}

/// Removes as many policies of `object` as fit the transaction. The caller writes the object's record.
pub(crate) fn delete_batch(plan: &mut Plan<'_>, object: Object) -> Result<(), NetError> {
    let mut policies = on(plan.reader, object)?;
    // These stay until the object is deleted, so that its flags agree with its policies after an interruption.
    policies.retain(|policy| policy.target != Target::All);
    if let Some(position) = policies.iter().position(|policy| policy.object.kind() == ObjectKind::ExternalNetwork) {
        policies.remove(position);
    }
    for policy in policies {
        // The record, and its project's quota.
        if !plan.has_capacity(2) {
            break;
        }
        remove(plan, &policy);
    }
    Ok(())
}

/// Deletes some policies of an object that `delete` accepts, but cannot delete in one transaction. Returns true once it
/// can. The revision number stays, so a conditional deletion still applies afterwards.
pub fn delete_excess(
    plan: &mut Plan<'_>,
    object: Object,
    delete: impl Fn(&mut Plan<'_>) -> Result<(), NetError>,
) -> Result<bool, NetError> {
    if plan.fits(|plan| delete(plan))? {
        return Ok(true);
    }
    // The deletion's preconditions ensure that the object stays unused.
    delete(plan)?;
    plan.txn.ops.clear();
    let key = object::key(object);
    if let Some(record) = plan.reader.entry(&key).and_then(store::Entry::record) {
        plan.txn.put(key.clone(), record.to_vec());
    }
    delete_batch(plan, object)?;
    Ok(false)
}

/// Writes a policy that exists already, or that follows from a flag. So the quota counts it, but never refuses it.
fn store_without_limit(plan: &mut Plan<'_>, policy: &Policy) {
    if plan.reader.entry(&policy.key()).is_none() {
        plan.txn.add(Resource::RbacPolicy.use_key(&policy.project), 1, None);
    }
    plan.require_unchanged(policy.key());
    plan.txn.put(policy.key(), policy.encode());
}

/// Removes the record of a policy, unless that is implicit.
fn remove(plan: &mut Plan<'_>, policy: &Policy) {
    if plan.reader.entry(&policy.key()).is_some() {
        plan.txn.delete(policy.key());
        quota::release(&mut plan.txn, &policy.project, Resource::RbacPolicy, 1);
    }
}
