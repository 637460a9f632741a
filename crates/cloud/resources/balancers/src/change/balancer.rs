//! Creates, updates and deletes a balancer.

use std::collections::{BTreeMap, BTreeSet};

use networks::balancer::{VipRequest, claim_vip};
use networks::port::IpRequest;
use networks::{FixedIp, NetError, NetResourceKind, Plan};
use world::World;

use super::edit::{Edit, Stamp, new_id, set_attributes};
use super::{listener, pool};
use crate::choice::Provider;
use crate::error::BalancerError;
use crate::id::{BalancerId, ObjectKind};
use crate::limits::ADDITIONAL_VIPS_MAX;
use crate::model::Balancer;
use crate::request::{Attributes, NewBalancer, NewListener, NewPool};
use crate::tree::BalancerTree;

/// A balancer before its first generation, with its VIP port claimed in `plan`.
pub(super) fn create(plan: &mut Plan<'_>, world: &World, new: &NewBalancer) -> Result<BalancerTree, BalancerError> {
    let requester = plan.requester();
    let project = new.project.clone().unwrap_or_else(|| requester.project.clone());
    if !requester.owns(&project) {
        let text = "Only an administrator may create a load balancer for another project.";
        return Err(BalancerError::Forbidden(text.into()));
    }
    if new.additional_vips.len() > ADDITIONAL_VIPS_MAX {
        let text = format!("A load balancer can have at most {ADDITIONAL_VIPS_MAX} additional VIPs.");
        return Err(BalancerError::Limit(text));
    }
    let id = BalancerId::from_uuid(new_id(plan, world, ObjectKind::Balancer, &new.attributes)?);
    let request = VipRequest {
        port: new.vip_port,
        network: new.vip_network,
        subnet: new.vip_subnet,
        address: new.vip_address,
        qos_policy: new.vip_qos_policy,
    };
    let additional: Vec<IpRequest> =
        new.additional_vips.iter().map(|vip| IpRequest { subnet: Some(vip.subnet), address: vip.address }).collect();
    // A member need not have a port.
    plan.avoid(nested_pools(new).flat_map(|pool| &pool.members).map(|member| member.address));
    let (port, vip) = claim_vip(plan, id, &project, &request, &additional).map_err(vip_error)?;

    let mut subnets = BTreeSet::from([vip.subnet]);
    let mut additional_vips = Vec::new();
    for wanted in &new.additional_vips {
        if !subnets.insert(wanted.subnet) {
            let text = format!("Subnet {} would have two VIPs. Request one VIP per subnet.", wanted.subnet);
            return Err(BalancerError::Invalid(text));
        }
        let is_wanted =
            |fixed: &FixedIp| fixed.subnet == wanted.subnet && wanted.address.is_none_or(|it| it == fixed.address);
        additional_vips.push(port.fixed_ips.iter().copied().find(is_wanted).ok_or_else(|| {
            let (port, subnet) = (port.id, wanted.subnet);
            BalancerError::Invalid(format!("Port {port} lacks the additional VIP on subnet {subnet}. Add it first."))
        })?);
    }
    let balancer = Balancer {
        id,
        project,
        common: Stamp { now: world.wall(), generation: 1 }.create(&new.attributes)?,
        provider: new.provider.unwrap_or(Provider::Amphora),
        vip_network: port.network,
        vip_port: port.id,
        vip,
        additional_vips,
        listeners: Vec::new(),
        pools: Vec::new(),
        generation: 0,
        applied_generation: 0,
        failure: None,
        deleting: false,
        node: None,
        epoch: 0,
    };
    Ok(BalancerTree { balancer, members: BTreeMap::new() })
}

fn nested_pools(new: &NewBalancer) -> impl Iterator<Item = &NewPool> {
    new.pools.iter().chain(new.listeners.iter().flat_map(NewListener::nested_pools))
}

/// Octavia reports an unknown port, subnet, network or QoS policy of a VIP as an invalid request.
pub(super) fn vip_error(error: NetError) -> BalancerError {
    if let NetError::NotFound { kind: NetResourceKind::QosPolicy, id } = &error {
        return BalancerError::Invalid(format!("qos_policy {id} not found."));
    }
    if let NetError::NotFound { kind, id } = &error {
        return BalancerError::Invalid(format!("The VIP's {kind} {id} was not found."));
    }
    error.into()
}

/// Creates the nested objects of a new balancer.
pub(super) fn populate(edit: &mut Edit<'_, '_>, new: &NewBalancer) -> Result<BalancerId, BalancerError> {
    pool::define(edit, nested_pools(new))?;
    for unnamed in new.pools.iter().filter(|new| pool::name_of(new).is_none()) {
        pool::create_for(edit, None, unnamed)?;
    }
    for nested in &new.listeners {
        listener::create(edit, nested)?;
    }
    Ok(edit.tree.balancer.id)
}

pub(super) fn update(edit: &mut Edit<'_, '_>, attributes: &Attributes) -> Result<(), BalancerError> {
    set_attributes(&mut edit.tree.balancer.common, attributes)
}

/// Removes all its objects at once. The balancer remains until its node and its ports are released.
pub(super) fn delete(edit: &mut Edit<'_, '_>, cascade: bool) -> Result<(), BalancerError> {
    let balancer = &mut edit.tree.balancer;
    let is_empty = balancer.listeners.is_empty() && balancer.pools.is_empty();
    if !is_empty && !cascade {
        let id = balancer.id;
        let text = format!("Cannot delete Load Balancer {id}: it has children. Delete them first, or use cascade.");
        return Err(BalancerError::Invalid(text));
    }
    balancer.deleting = true;
    balancer.listeners.clear();
    balancer.pools.clear();
    edit.tree.members.clear();
    Ok(())
}
