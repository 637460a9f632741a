//! Sharing with every project, for the objects that store it as a flag.
//!
//! The flag decides. It appears as an implicit policy, which belongs to the object's project and whose id derives from
//! the object's. So objects of earlier releases need no migration. A stored policy for `*` replaces the implicit one
//! when the id or the owner must differ, as after a change of a policy's target.

use store::list_index::id_in;
use store::{DecodeError, Reader, Record};
use world::ids::uuid::Uuid;

use super::object::{self, Summary};
use super::{find_share, remove, store_without_limit, users};
use crate::error::NetError;
use crate::keys;
use crate::name::{PolicyId, ProjectId};
use crate::plan::Plan;
use crate::record::policy::{Object, ObjectKind, Policy, Target};
use crate::sharing;

/// A type of objects with a flag, and the index term of those that have it set.
struct Flag {
    kind: ObjectKind,
    index: &'static str,
    term: &'static str,
}

const FLAGS: [Flag; 5] = [
    Flag { kind: ObjectKind::Network, index: keys::NETWORKS, term: keys::SHARED },
    Flag { kind: ObjectKind::ExternalNetwork, index: keys::NETWORKS, term: keys::EXTERNAL },
    Flag { kind: ObjectKind::QosPolicy, index: keys::QOS_POLICIES, term: keys::SHARED },
    Flag { kind: ObjectKind::SubnetPool, index: keys::POOLS, term: keys::SHARED },
    Flag { kind: ObjectKind::AddressScope, index: keys::SCOPES, term: keys::SHARED },
];

pub(super) fn has_flag(object: Object) -> bool {
    FLAGS.iter().any(|flag| flag.kind == object.kind())
}

/// Maps an object's id to that of its implicit policy, and back. Clients have stored these ids.
fn derive_id(kind: ObjectKind, id: Uuid) -> Uuid {
    // A network can have two implicit policies.
    let mask = if kind == ObjectKind::ExternalNetwork { 0xffff_0000 } else { 0xffff_ffff };
    Uuid::from_u128(id.as_u128() ^ mask)
}

/// Whether the flag of its object alone yields `policy`.
pub(super) fn is_implicit(policy: &Policy) -> bool {
    policy.target == Target::All && *policy.id.as_uuid() == derive_id(policy.object.kind(), policy.object.id())
}

fn build_implicit(object: Object, summary: Summary) -> Policy {
    let id = PolicyId::from_uuid(derive_id(object.kind(), object.id()));
    Policy { id, project: summary.owner, object, target: Target::All, created: summary.created }
}

/// The implicit policy of `object`, if it has one.
pub(super) fn find_implicit(reader: &Reader<'_>, object: Object) -> Result<Option<Policy>, DecodeError> {
    let open = object::read(reader, object)?.filter(|it| it.is_open && !sharing::has(reader, object, &Target::All));
    Ok(open.map(|summary| build_implicit(object, summary)))
}

/// The implicit policy with `id`.
pub(crate) fn find_by_id(reader: &Reader<'_>, id: PolicyId) -> Result<Option<Policy>, DecodeError> {
    let mut objects = FLAGS.iter().map(|flag| flag.kind.with_id(derive_id(flag.kind, *id.as_uuid())));
    objects.find_map(|object| find_implicit(reader, object).transpose()).transpose()
}

/// The implicit policies of all projects. They are few, since only administrators set the flags.
pub fn list_implicit(reader: &Reader<'_>) -> Result<Vec<Policy>, DecodeError> {
    let mut policies = Vec::new();
    for flag in &FLAGS {
        for id in reader.keys_by(flag.index, flag.term).filter_map(|key| Uuid::try_parse(id_in(key)).ok()) {
            policies.extend(find_implicit(reader, flag.kind.with_id(id))?);
        }
    }
    Ok(policies)
}

/// Adds the policy for a flag that the caller sets. It belongs to `project`, or else to the object's.
pub(crate) fn add(plan: &mut Plan<'_>, object: Object, project: Option<ProjectId>) -> Result<Policy, NetError> {
    let summary = object::read(plan.reader, object)?;
    let summary = summary.ok_or_else(|| NetError::missing(object.kind().resource(), &object))?;
    let implicit = build_implicit(object, summary);
    let project = project.unwrap_or_else(|| implicit.project.clone());
    // An earlier implicit policy retains the derived id after a change of its target.
    if project == implicit.project && plan.reader.entry(&implicit.key()).is_none() {
        return Ok(implicit);
    }
    let policy = Policy { id: PolicyId::random(plan.world), project, created: plan.now(), ..implicit };
    store_without_limit(plan, &policy);
    Ok(policy)
}

/// Adds or removes the policy for a flag that the caller changes to `is_set`. [`NetError::InUse`] names a resource that
/// depends on it.
pub(crate) fn follow(plan: &mut Plan<'_>, object: Object, is_set: bool) -> Result<(), NetError> {
    match find_share(plan.reader, object, &Target::All)? {
        None if is_set => add(plan, object, None).map(drop),
        Some(policy) if !is_set => {
            users::check_unneeded(plan, &policy, None)?;
            remove(plan, &policy);
            Ok(())
        }
        None | Some(_) => Ok(()),
    }
}
