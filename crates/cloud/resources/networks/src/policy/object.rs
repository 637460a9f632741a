//! Reads and writes the record of a shared object, whatever its type.

use store::{DecodeError, Key, Reader, Record};
use world::Wall;

use crate::error::NetError;
use crate::keys;
use crate::name::ProjectId;
use crate::plan::{self, Plan};
use crate::record::address_group::AddressGroup;
use crate::record::group::SecurityGroup;
use crate::record::network::Network;
use crate::record::policy::Object;
use crate::record::pool::SubnetPool;
use crate::record::qos::QosPolicy;
use crate::record::scope::AddressScope;
use crate::standard::OwnedResource;

/// The attributes of an object that its policies depend on.
pub(super) struct Summary {
    pub(super) owner: ProjectId,
    pub(super) created: Wall,
    /// Whether its flag shares it with every project.
    pub(super) is_open: bool,
}

/// The effect of a policy's change on its object's flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// The change concerns single projects.
    Unchanged,
    /// Every project gains access.
    Open,
    /// Only the projects that policies name retain access.
    Close,
    /// An external network loses its last policy.
    EndExternal,
}

impl Effect {
    fn apply(self, is_open: bool) -> bool {
        self == Effect::Open || (self == Effect::Unchanged && is_open)
    }
}

pub(super) fn key(object: Object) -> Key {
    match object {
        Object::Network(id) | Object::ExternalNetwork(id) => Network::key_of(&id),
        Object::SecurityGroup(id) => SecurityGroup::key_of(&id),
        Object::AddressGroup(id) => AddressGroup::key_of(&id),
        Object::QosPolicy(id) => QosPolicy::key_of(&id),
        Object::SubnetPool(id) => SubnetPool::key_of(&id),
        Object::AddressScope(id) => AddressScope::key_of(&id),
    }
}

/// Checks that the caller may change the object.
pub(super) fn check_owned(plan: &Plan<'_>, object: Object) -> Result<(), NetError> {
    let reader = plan.reader;
    let requester = plan.requester;
    match object {
        Object::Network(id) | Object::ExternalNetwork(id) => plan::owned::<Network>(reader, requester, &id).map(drop),
        Object::SecurityGroup(id) => plan::owned::<SecurityGroup>(reader, requester, &id).map(drop),
        Object::AddressGroup(id) => plan::owned::<AddressGroup>(reader, requester, &id).map(drop),
        Object::QosPolicy(id) => plan::owned::<QosPolicy>(reader, requester, &id).map(drop),
        Object::SubnetPool(id) => plan::owned::<SubnetPool>(reader, requester, &id).map(drop),
        Object::AddressScope(id) => plan::owned::<AddressScope>(reader, requester, &id).map(drop),
    }
}

pub(super) fn read(reader: &Reader<'_>, object: Object) -> Result<Option<Summary>, DecodeError> {
    match object {
        Object::Network(id) => summarize::<Network>(reader, &id, |network| network.shared),
        Object::ExternalNetwork(id) => summarize::<Network>(reader, &id, Network::is_external_for_all),
        Object::SecurityGroup(id) => summarize::<SecurityGroup>(reader, &id, |_| false),
        Object::AddressGroup(id) => summarize::<AddressGroup>(reader, &id, |_| false),
        Object::QosPolicy(id) => summarize::<QosPolicy>(reader, &id, |policy| policy.shared),
        Object::SubnetPool(id) => summarize::<SubnetPool>(reader, &id, |pool| pool.shared),
        Object::AddressScope(id) => summarize::<AddressScope>(reader, &id, |scope| scope.shared),
    }
}

fn summarize<R: OwnedResource>(
    reader: &Reader<'_>,
    id: &R::Id,
    is_open: fn(&R) -> bool,
) -> Result<Option<Summary>, DecodeError> {
    Ok(reader.get::<R>(id)?.map(|(record, _)| Summary {
        owner: record.owner().clone(),
        created: record.standard().created,
        is_open: is_open(&record),
    }))
}

/// Writes the object's record for a change of its policies.
pub(super) fn write(plan: &mut Plan<'_>, object: Object, effect: Effect) -> Result<(), NetError> {
    match object {
        Object::Network(id) => edit::<Network>(plan, &id, |network| network.shared = effect.apply(network.shared)),
        Object::ExternalNetwork(id) => {
            let mut ends_default = false;
            edit::<Network>(plan, &id, |network| {
                let is_open = effect.apply(network.is_external_for_all());
                network.external = effect != Effect::EndExternal;
                network.is_restricted = network.external && !is_open;
                ends_default = !network.external && std::mem::take(&mut network.is_default);
            })?;
            if ends_default {
                plan.txn.delete(keys::default_external());
            }
            Ok(())
        }
        Object::SecurityGroup(id) => edit::<SecurityGroup>(plan, &id, |_| ()),
        Object::AddressGroup(id) => edit::<AddressGroup>(plan, &id, |_| ()),
        Object::QosPolicy(id) => edit::<QosPolicy>(plan, &id, |policy| policy.shared = effect.apply(policy.shared)),
        Object::SubnetPool(id) => edit::<SubnetPool>(plan, &id, |pool| pool.shared = effect.apply(pool.shared)),
        Object::AddressScope(id) => edit::<AddressScope>(plan, &id, |scope| scope.shared = effect.apply(scope.shared)),
    }
}

fn edit<R: OwnedResource>(plan: &mut Plan<'_>, id: &R::Id, change: impl FnOnce(&mut R)) -> Result<(), NetError> {
    let found = plan.reader.get::<R>(id)?;
    let (stored, revision) = found.ok_or_else(|| NetError::missing(R::KIND, &id.to_string()))?;
    let mut record = plan.take_planned(stored)?;
    change(&mut record);
    record.standard_mut().touch(plan.now());
    plan.txn.replace(record.key(), revision, record.encode());
    Ok(())
}
