//! Derives the ordinary create request from a blueprint. The standard attributes are set afterwards, for all types alike.

use store::Record;

use super::blueprint::{Blueprint, edit, give_id};
use crate::address_group::{self, NewAddressGroup};
use crate::error::NetError;
use crate::floating::{self, FloatingIp, NewFloatingIp, TargetRequest};
use crate::group::{self, SecurityGroup};
use crate::kind::NetResourceKind;
use crate::name::PortId;
use crate::network::{self, Network, NewNetwork};
use crate::plan::{self, Plan};
use crate::pool::{self, AllocationRequest, Lengths, NewPool, PoolChoice, Size, SubnetPool};
use crate::port::{self, NewPort, Port, request_addresses};
use crate::router::{self, GatewayRequest, NewRouter, Router};
use crate::scope::{self, NewScope};
use crate::standard::{ImportState, Standard, bits};
use crate::subnet::{self, Gateway, NewSubnet, Range, Subnet};
use crate::trunk::{self, NewTrunk};
use crate::{keys, qos};

/// Creates the record of `blueprint` in the requester's project, or first removes an obstacle.
pub(crate) fn create(plan: &mut Plan<'_>, blueprint: &Blueprint, state: Option<ImportState>) -> Result<(), NetError> {
    match blueprint {
        Blueprint::AddressScope(wanted) => {
            give_id(plan, wanted.id.as_uuid());
            scope::create(plan, NewScope { ipv6: wanted.ipv6, shared: wanted.shared, ..NewScope::default() })?;
        }
        Blueprint::SubnetPool(wanted) => create_pool(plan, wanted)?,
        Blueprint::QosPolicy(wanted) => {
            give_id(plan, wanted.id.as_uuid());
            let new = qos::Change {
                shared: Some(wanted.shared),
                is_default: Some(wanted.is_default),
                ..qos::Change::default()
            };
            qos::create(plan, None, new)?;
            edit(plan, wanted, |plan, policy| qos::set_rules(plan, policy, &wanted.rules))?;
        }
        Blueprint::AddressGroup(wanted) => {
            give_id(plan, wanted.id.as_uuid());
            let addresses = wanted.addresses.iter().copied().collect();
            address_group::create(plan, NewAddressGroup { addresses, ..NewAddressGroup::default() })?;
        }
        Blueprint::SecurityGroup(wanted) => {
            // An administrator creates a default group just by listing the project's groups.
            if wanted.is_default && group::delete_unused_default(plan)?.is_some() {
                return Ok(());
            }
            create_group(plan, wanted)?;
        }
        Blueprint::Network(wanted) => create_network(plan, wanted)?,
        Blueprint::Subnet(wanted) => create_subnet(plan, wanted)?,
        Blueprint::Port(wanted) => create_port(plan, wanted)?,
        Blueprint::Trunk { trunk: wanted, .. } => {
            give_id(plan, wanted.id.as_uuid());
            // An imported server has no boot that could be undone.
            trunk::create(plan, NewTrunk::on(wanted.parent, Vec::new()), |_, _| Ok(false))?;
        }
        Blueprint::Router { router, gateway_port } => create_router(plan, router, gateway_port.as_deref())?,
        Blueprint::FloatingIp(wanted) => create_floating_ip(plan, wanted)?,
        Blueprint::Rules(group) => return Err(NetError::missing(NetResourceKind::SecurityGroup, &group.id)),
        Blueprint::Routes(router) => return Err(NetError::missing(NetResourceKind::Router, &router.id)),
    }
    let mut wanted = Standard { import: state, ..blueprint.standard().clone() };
    plan::change_tags(&mut wanted.tags, |_| ())?;
    blueprint.record().edit_standard(plan, &|standard| standard.clone_from(&wanted))
}

pub(super) fn to_lengths(pool: &SubnetPool) -> Lengths {
    Lengths { min: Some(pool.min_length), default: Some(pool.default_length), max: Some(pool.max_length) }
}

fn create_pool(plan: &mut Plan<'_>, wanted: &SubnetPool) -> Result<(), NetError> {
    give_id(plan, wanted.id.as_uuid());
    let new = NewPool {
        prefixes: wanted.prefixes.clone(),
        lengths: to_lengths(wanted),
        quota: wanted.quota,
        shared: wanted.shared,
        // The cell's own default stays.
        is_default: wanted.is_default && plan.reader.entry(&keys::default_pool(wanted.ipv6)).is_none(),
        scope: wanted.scope,
        ..NewPool::default()
    };
    pool::create(plan, new)?;
    // Neutron's order depends on its database, and Terraform compares it.
    edit(plan, wanted, |_, pool| {
        pool.prefixes.sort_by_key(|prefix| wanted.prefixes.iter().position(|other| other == prefix));
        Ok(())
    })
}

fn create_group(plan: &mut Plan<'_>, wanted: &SecurityGroup) -> Result<(), NetError> {
    let project = &wanted.standard.project;
    if wanted.is_default {
        if let Some(other) = group::find_default(plan.reader, project) {
            let by = "it is the project's default group in this cell, and has ports or rules of its own. Delete it";
            return Err(NetError::in_use(NetResourceKind::SecurityGroup, &other, by));
        }
        plan.txn.create(keys::default_group(project), bits(wanted.id.as_uuid()));
    }
    group::insert(plan, &SecurityGroup { rules: Vec::new(), ..wanted.clone() })
}

fn create_network(plan: &mut Plan<'_>, wanted: &Network) -> Result<(), NetError> {
    give_id(plan, wanted.id.as_uuid());
    let new = NewNetwork {
        admin_state_up: wanted.admin_state_up,
        shared: wanted.shared,
        mtu: Some(wanted.mtu),
        port_security: wanted.port_security,
        zone_hints: wanted.zone_hints.clone(),
        dns_domain: wanted.dns_domain.clone(),
        external: wanted.external,
        // The cell's own default stays.
        is_default: wanted.is_default && plan.reader.entry(&keys::default_external()).is_none(),
        provider: wanted.provider.clone(),
        qos_policy: wanted.qos_policy,
        ..NewNetwork::default()
    };
    network::create(plan, new)?;
    // Its policies follow in another commit, and it must not be open to every project until then.
    edit(plan, wanted, |_, network| {
        network.is_restricted = wanted.is_restricted;
        Ok(())
    })
}

fn create_subnet(plan: &mut Plan<'_>, wanted: &Subnet) -> Result<(), NetError> {
    give_id(plan, wanted.id.as_uuid());
    let range = wanted.subnet_pool.map_or(Range::Own(wanted.cidr), |pool| {
        Range::Pool(AllocationRequest { pool: PoolChoice::This(pool), size: Size::Exactly(wanted.cidr), ipv6: None })
    });
    let new = NewSubnet {
        gateway: wanted.gateway.map_or(Gateway::None, Gateway::At),
        dhcp: wanted.dhcp,
        pools: Some(wanted.pools.clone()),
        name_servers: wanted.name_servers.clone(),
        routes: wanted.routes.clone(),
        ra_mode: wanted.ra_mode,
        address_mode: wanted.address_mode,
        service_types: wanted.service_types.clone(),
        ..NewSubnet::minimal(wanted.network, range)
    };
    subnet::create(plan, new).map(drop)
}

pub(crate) fn create_port(plan: &mut Plan<'_>, wanted: &Port) -> Result<(), NetError> {
    give_id(plan, wanted.id.as_uuid());
    port::create(plan, NewPort::of(wanted)).map(drop)
}

/// Gives the port of a gateway or a floating IP its id.
fn give_port_id(plan: &mut Plan<'_>, id: PortId) -> Result<(), NetError> {
    if plan.reader.entry(&Port::key_of(&id)).is_some() {
        return Err(NetError::in_use(NetResourceKind::Port, &id, "another port of this cell has its id"));
    }
    give_id(plan, id.as_uuid());
    Ok(())
}

fn create_router(plan: &mut Plan<'_>, wanted: &Router, gateway_port: Option<&Port>) -> Result<(), NetError> {
    give_id(plan, wanted.id.as_uuid());
    if let Some(port) = gateway_port {
        give_port_id(plan, port.id)?;
        plan.given.get_or_insert_default().mac = Some(port.mac);
    }
    let gateway = wanted.gateway.map(|gateway| GatewayRequest {
        network: gateway.network,
        snat: Some(gateway.snat),
        addresses: gateway_port.map(request_addresses),
        qos_policy: Some(gateway.qos_policy),
    });
    let new = NewRouter {
        admin_state_up: wanted.admin_state_up,
        zone_hints: wanted.zone_hints.clone(),
        gateway,
        ..NewRouter::default()
    };
    router::create(plan, new).map(drop)
}

pub(crate) fn request_target(target: &floating::Target) -> TargetRequest {
    TargetRequest { port: target.port, fixed: Some(target.fixed.into()) }
}

fn create_floating_ip(plan: &mut Plan<'_>, wanted: &FloatingIp) -> Result<(), NetError> {
    give_id(plan, wanted.id.as_uuid());
    give_port_id(plan, wanted.port)?;
    let new = NewFloatingIp {
        address: Some(wanted.address.into()),
        target: wanted.target.as_ref().map(request_target),
        dns_name: wanted.dns_name.clone(),
        dns_domain: wanted.dns_domain.clone(),
        qos_policy: wanted.qos_policy,
        ..NewFloatingIp::of(wanted.network)
    };
    floating::create(plan, new).map(drop)
}
