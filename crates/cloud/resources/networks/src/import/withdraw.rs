//! Removes a staged record through the ordinary deletions, with its parts. Another resource that uses it blocks that.

use super::blueprint::{Blueprint, read};
use super::parts::SUBPORTS_AT_ONCE;
use crate::error::NetError;
use crate::floating::{self, FloatingIp, FloatingTerm, forwarding};
use crate::keys::PortTerm;
use crate::name::{PortId, RouterId};
use crate::plan::{self, Plan};
use crate::port::{self, Holder};
use crate::router::{self, Router};
use crate::standard::ImportState;
use crate::trunk::{self, Trunk};
use crate::{address_group, group, network, policy, pool, qos, scope, subnet};

/// Removes the record or some of its parts, if it is staged. Returns true when nothing is left to do.
pub fn withdraw_batch(plan: &mut Plan<'_>, blueprint: &Blueprint) -> Result<bool, NetError> {
    let state = blueprint.read_stored(plan.reader)?.and_then(|standard| standard.import);
    if state != Some(ImportState::Staged) {
        return Ok(true);
    }
    plan.bypass_bin();
    if remove_parts(plan, blueprint)? {
        delete(plan, blueprint)?;
    }
    Ok(plan.txn.ops.is_empty())
}

/// Removes some parts that block the deletion, or exceed its transaction. Returns true if there are none.
fn remove_parts(plan: &mut Plan<'_>, blueprint: &Blueprint) -> Result<bool, NetError> {
    match blueprint {
        Blueprint::AddressScope(_)
        | Blueprint::SubnetPool(_)
        | Blueprint::QosPolicy(_)
        | Blueprint::AddressGroup(_) => blueprint
            .object()
            .map_or(Ok(true), |object| policy::delete_excess(plan, object, |plan| delete(plan, blueprint))),
        Blueprint::SecurityGroup(wanted) => group::delete_reference_batch(plan, wanted.id),
        Blueprint::Network(wanted) => network::delete_part_batch(plan, wanted.id),
        Blueprint::Subnet(wanted) => subnet::remove_slaac_batch(plan, wanted.id),
        Blueprint::Port(wanted) => {
            let Holder::Router(router) = read(plan.reader, wanted)?.0.holder else { return Ok(true) };
            remove_interface(plan, router, wanted.id).map(|()| false)
        }
        Blueprint::Router { router, .. } => match plan::ports(plan.reader, PortTerm::Router(router.id))?.first() {
            Some((port, _)) => remove_interface(plan, router.id, port.id).map(|()| false),
            None => Ok(true),
        },
        Blueprint::Trunk { trunk, .. } => remove_subports(plan, trunk),
        Blueprint::FloatingIp(wanted) => {
            let (ip, _) = read(plan.reader, wanted)?;
            if ip.forwardings.is_empty() { Ok(true) } else { remove_mapping(plan, &ip).map(|()| false) }
        }
        Blueprint::Rules(_) | Blueprint::Routes(_) => Ok(true),
    }
}

fn delete(plan: &mut Plan<'_>, blueprint: &Blueprint) -> Result<(), NetError> {
    match blueprint {
        Blueprint::AddressScope(wanted) => scope::delete(plan, wanted.id),
        Blueprint::SubnetPool(wanted) => pool::delete(plan, wanted.id),
        Blueprint::QosPolicy(wanted) => qos::delete(plan, wanted.id),
        Blueprint::AddressGroup(wanted) => address_group::delete(plan, wanted.id),
        Blueprint::SecurityGroup(wanted) => group::delete(plan, wanted.id),
        Blueprint::Network(wanted) => network::delete(plan, wanted.id),
        Blueprint::Subnet(wanted) => subnet::delete(plan, wanted.id),
        Blueprint::Port(wanted) => port::delete(plan, wanted.id),
        Blueprint::Trunk { trunk: wanted, .. } => trunk::delete(plan, wanted.id),
        Blueprint::Router { router: wanted, .. } => router::delete(plan, wanted.id),
        Blueprint::FloatingIp(wanted) => floating::delete(plan, wanted.id),
        // They are deleted with their record.
        Blueprint::Rules(_) | Blueprint::Routes(_) => Ok(()),
    }
}

/// Removes an interface. A staged router first loses the routes and the floating IPs that may need it.
fn remove_interface(plan: &mut Plan<'_>, id: RouterId, port: PortId) -> Result<(), NetError> {
    let (router, _) = plan::owned::<Router>(plan.reader, plan.requester, &id)?;
    if router.standard.is_staged() {
        if !router.routes.is_empty() {
            return router::remove_routes(plan, id, &router.routes).map(drop);
        }
        if let Some((ip, _)) = floating::by_term(plan.reader, FloatingTerm::Router(id))?.first() {
            return remove_mapping(plan, ip);
        }
    }
    router::remove_interface(plan, id, Some(port), None).map(drop)
}

/// Removes a port forwarding, or else the association.
fn remove_mapping(plan: &mut Plan<'_>, ip: &FloatingIp) -> Result<(), NetError> {
    match ip.forwardings.last() {
        Some(last) => forwarding::delete(plan, ip.id, last.id),
        None => floating::update(plan, ip.id, floating::Change { target: Some(None), ..floating::Change::default() })
            .map(drop),
    }
}

fn remove_subports(plan: &mut Plan<'_>, wanted: &Trunk) -> Result<bool, NetError> {
    if !read(plan.reader, wanted)?.0.admin_state_up {
        trunk::update(plan, wanted.id, trunk::Change { admin_state_up: Some(true), ..trunk::Change::default() })?;
        return Ok(false);
    }
    let subports = trunk::subports_of(plan.reader, wanted.parent)?;
    let batch: Vec<PortId> = subports.iter().take(SUBPORTS_AT_ONCE).map(|(port, _)| port.id).collect();
    trunk::remove_subports(plan, wanted.id, &batch)?;
    Ok(batch.is_empty())
}
