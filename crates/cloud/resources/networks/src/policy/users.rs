//! The resources that depend on a policy. Each search also requires that none is added before the commit.

use store::{Reader, Record};

use super::object;
use crate::error::{NetError, RoutingError};
use crate::keys::{self, GroupTerm, PortTerm};
use crate::kind::{NetResourceKind, Resource};
use crate::name::{NetworkId, ProjectId};
use crate::plan::{self, Plan};
use crate::record::floating::FloatingIp;
use crate::record::group::SecurityGroup;
use crate::record::policy::{Object, ObjectKind, Policy, Target};
use crate::record::pool::SubnetPool;
use crate::record::port::{Holder, Port};
use crate::record::router::Router;
use crate::record::subnet::Subnet;
use crate::standard::OwnedResource;
use crate::{qos, sharing};

/// Checks that no resource needs `policy`. `successor` is the policy's next target.
pub(super) fn check_unneeded(
    plan: &mut Plan<'_>,
    policy: &Policy,
    successor: Option<&ProjectId>,
) -> Result<(), NetError> {
    let reader = plan.reader;
    let object = policy.object;
    let refuse = |by: String| Err(NetError::in_use(NetResourceKind::Policy, &policy.id, by));
    let Some(summary) = object::read(reader, object)? else { return Ok(()) };
    let is_for_all = policy.target == Target::All;
    if !is_for_all && (summary.is_open || sharing::has(reader, object, &Target::All)) {
        return Ok(());
    }
    if let Object::ExternalNetwork(id) = object
        && is_for_all
        && sharing::test_network(reader, id, |network| network.is_default)
    {
        return refuse("Default external networks must be shared to everyone. Clear is_default first".into());
    }
    // As in Neutron, a QoS policy's own project counts as a user of `*`, and the next target does not count as a user
    // of an external network.
    let owner = (!is_for_all || object.kind() != ObjectKind::QosPolicy).then_some(&summary.owner);
    let successor = successor.filter(|_| object.kind() == ObjectKind::ExternalNetwork);
    let loses_access = |project: &ProjectId| {
        ![owner, successor].contains(&Some(project))
            && match &policy.target {
                Target::All => !sharing::has(reader, object, &Target::Project(project.clone())),
                Target::Project(target) => project == target,
            }
    };
    match find_user(plan, object, &summary.owner, &loses_access)? {
        Some(user) => refuse(format!("the {user} depends on it")),
        None => Ok(()),
    }
}

/// The type and id of a resource that uses `object`, and whose project is affected.
fn find_user(
    plan: &mut Plan<'_>,
    object: Object,
    owner: &ProjectId,
    is_affected: &dyn Fn(&ProjectId) -> bool,
) -> Result<Option<String>, NetError> {
    let reader = plan.reader;
    match object {
        Object::Network(id) => {
            // Sharing an external network also admits gateways and floating IPs.
            let loses_external = |project: &ProjectId| {
                is_affected(project)
                    && !sharing::test_network(reader, id, |it| sharing::is_external_for(reader, it, project))
            };
            if let Some(user) = find_external_user(plan, id, &loses_external)? {
                return Ok(Some(user));
            }
            let is_user = |port: &Port| !port.holder.is_external() && is_affected(port.owner());
            find_in(reader, keys::PORTS, &PortTerm::Network(id).text(), is_user)
        }
        Object::ExternalNetwork(id) => find_external_user(plan, id, is_affected),
        Object::SecurityGroup(id) => {
            plan.require_unchanged(Resource::Port.use_key(owner));
            let is_user = |port: &Port| !port.holder.is_external() && is_affected(port.owner());
            find_in(reader, keys::PORTS, &PortTerm::Group(id).text(), is_user)
        }
        Object::AddressGroup(id) => {
            plan.require_unchanged(Resource::SecurityRule.use_key(owner));
            let term = GroupTerm::RemoteAddresses(id).text();
            find_in(reader, keys::GROUPS, &term, |group: &SecurityGroup| is_affected(group.owner()))
        }
        Object::QosPolicy(id) => Ok(qos::find_user(plan, id, is_affected)?.map(|(kind, id)| format!("{kind} {id}"))),
        Object::SubnetPool(id) => {
            plan.require_unchanged(keys::pool_use(id));
            find_in(reader, keys::SUBNETS, &keys::from_pool(id), |subnet: &Subnet| is_affected(subnet.owner()))
        }
        Object::AddressScope(id) => {
            plan.require_unchanged(keys::scope_use(id));
            find_in(reader, keys::POOLS, &keys::in_scope(id), |pool: &SubnetPool| is_affected(pool.owner()))
        }
    }
}

fn describe<R: OwnedResource>(record: &R) -> String {
    format!("{} {}", R::KIND, Record::id(record))
}

fn find_in<R: OwnedResource>(
    reader: &Reader<'_>,
    index: &'static str,
    term: &str,
    is_user: impl Fn(&R) -> bool,
) -> Result<Option<String>, NetError> {
    for found in reader.by::<R>(index, term) {
        let (record, _) = found?;
        if is_user(&record) {
            return Ok(Some(describe(&record)));
        }
    }
    Ok(None)
}

/// An affected project's router or floating IP with an address on the network. Their ports have no project.
fn find_external_user(
    plan: &mut Plan<'_>,
    network: NetworkId,
    is_affected: &dyn Fn(&ProjectId) -> bool,
) -> Result<Option<String>, NetError> {
    // Any new port changes this counter.
    plan.require_unchanged(keys::network_use(network));
    for (port, _) in plan::ports(plan.reader, PortTerm::Network(network))? {
        if let Holder::Gateway(id) = port.holder
            && let Some((router, _)) = plan.reader.get::<Router>(&id)?
            && is_affected(router.owner())
        {
            return Ok(Some(describe(&router)));
        }
        if let Holder::Floating(id) = port.holder
            && let Some((ip, _)) = plan.reader.get::<FloatingIp>(&id)?
            && is_affected(ip.owner())
        {
            return Ok(Some(describe(&ip)));
        }
    }
    Ok(None)
}

/// Checks that a network can become internal.
pub(crate) fn check_no_external_ports(plan: &mut Plan<'_>, id: NetworkId) -> Result<(), NetError> {
    match find_external_user(plan, id, &|_| true)? {
        Some(_) => Err(RoutingError::ExternalInUse(id.to_string()).into()),
        None => Ok(()),
    }
}
