//! The position of a deleted network resource or a removed connection among the items of an undo. Pure.

use networks::deleted::{DeletedResource, Link, Mapping};
use networks::import::Blueprint;
use networks::policy::Object;
use networks::{FixedIp, Holder, NetworkId, Port, Remote, RouterId, SecurityRule, SubnetId};

use super::dependencies;
use crate::item::Relations;
use crate::key::{ItemKind, Key};

pub(super) fn to_link_key(link: &Link) -> Key {
    let kind = match link {
        Link::Rule(..) => ItemKind::SecurityGroupRule,
        Link::QosRule(..) => ItemKind::QosRule,
        Link::Policy(_) => ItemKind::RbacPolicy,
        Link::HostRoute(..) => ItemKind::HostRoute,
        Link::PortGroup(..) => ItemKind::PortSecurityGroup,
        Link::PortAddress(..) => ItemKind::PortAddress,
        Link::Subport(..) => ItemKind::Subport,
        // One port can lose its subnets in several removals, and its users know only the router and the subnet.
        Link::Interface(router, port) => match port.fixed_ips.first() {
            Some(fixed) => return to_interface_key(*router, fixed.subnet),
            None => ItemKind::RouterInterface,
        },
        Link::Gateway(..) => ItemKind::RouterGateway,
        Link::Route(..) => ItemKind::RouterRoute,
        Link::Association(_) => ItemKind::FloatingIpAssociation,
        Link::Forwarding(..) => ItemKind::PortForwarding,
    };
    Key::new(kind, link.id())
}

fn to_interface_key(router: RouterId, subnet: SubnetId) -> Key {
    Key::new(ItemKind::RouterInterface, format_args!("{router}/{subnet}"))
}

fn to_gateway_key(router: RouterId, network: NetworkId) -> Key {
    Key::new(ItemKind::RouterGateway, format_args!("{router}/{network}"))
}

fn to_remote_key(rule: &SecurityRule) -> Option<Key> {
    match rule.remote {
        Remote::Any | Remote::Prefix(_) => None,
        Remote::Group(id) => Some(Key::new(ItemKind::SecurityGroup, id)),
        Remote::AddressGroup(id) => Some(Key::new(ItemKind::AddressGroup, id)),
    }
}

fn to_object_key(object: Object) -> Key {
    let kind = match object {
        Object::Network(_) | Object::ExternalNetwork(_) => ItemKind::Network,
        Object::SecurityGroup(_) => ItemKind::SecurityGroup,
        Object::AddressGroup(_) => ItemKind::AddressGroup,
        Object::QosPolicy(_) => ItemKind::QosPolicy,
        Object::SubnetPool(_) => ItemKind::SubnetPool,
        Object::AddressScope(_) => ItemKind::AddressScope,
    };
    Key::new(kind, object)
}

fn list_subnets(port: &Port) -> impl Iterator<Item = Key> {
    port.fixed_ips.iter().map(|fixed| Key::new(ItemKind::Subnet, fixed.subnet))
}

fn to_claim(fixed: &FixedIp) -> String {
    format!("the address {} of subnet {}", fixed.address, fixed.subnet)
}

/// Adds the network, the subnets and the addresses of a port.
fn add_addresses(relations: &mut Relations, port: &Port) {
    relations.needs.push(Key::new(ItemKind::Network, port.network));
    relations.needs.extend(list_subnets(port));
    relations.claims.extend(port.fixed_ips.iter().map(to_claim));
}

pub(super) fn relate_resource(resource: &DeletedResource) -> Relations {
    let own = dependencies::to_key(&resource.blueprint);
    let mut relations = Relations { needs: dependencies::list_needs(&resource.blueprint), ..Relations::default() };
    if let Some(port) = &resource.port {
        add_addresses(&mut relations, port);
        relations.claims.push(format!("the MAC address {} on network {}", port.mac, port.network));
    }
    match &resource.blueprint {
        // There is no cycle: a group's deletion removes the rules that refer to it, as connections.
        Blueprint::SecurityGroup(group) | Blueprint::Rules(group) => {
            relations.needs.extend(group.rules.iter().filter_map(to_remote_key).filter(|key| *key != own));
        }
        Blueprint::Network(network) => {
            relations.claims.extend(network.provider.as_ref().map(|provider| match provider.vlan {
                Some(vlan) => format!("VLAN {vlan} of physical network {}", provider.physical),
                None => format!("the physical network {}", provider.physical),
            }));
        }
        Blueprint::Subnet(subnet) => {
            relations.part_of.push(Key::new(ItemKind::Network, subnet.network));
            relations.claims.push(format!("the range {} of network {}", subnet.cidr, subnet.network));
            relations
                .claims
                .extend(subnet.subnet_pool.map(|id| format!("the range {} of subnet pool {id}", subnet.cidr)));
        }
        Blueprint::Trunk { trunk, .. } => {
            relations.part_of.push(Key::new(ItemKind::Port, trunk.parent));
            relations.claims.push(format!("the port {}, as a part of a trunk,", trunk.parent));
        }
        Blueprint::AddressScope(_)
        | Blueprint::SubnetPool(_)
        | Blueprint::QosPolicy(_)
        | Blueprint::AddressGroup(_)
        | Blueprint::Port(_)
        | Blueprint::Router { .. }
        | Blueprint::Routes(_)
        | Blueprint::FloatingIp(_) => {}
    }
    relations.needs.sort();
    relations.needs.dedup();
    relations
}

/// The relations of a connection between `ends`.
fn connect(ends: impl IntoIterator<Item = Key>) -> Relations {
    let needs: Vec<Key> = ends.into_iter().collect();
    Relations { part_of: needs.clone(), needs, ..Relations::default() }
}

/// Adds the connections that it has relied on. They are not needs, because others may have taken their function.
fn rely_on(relations: Relations, connections: Vec<Key>) -> Relations {
    Relations { follows: connections.clone(), includes: connections, ..relations }
}

fn relate_mapping(mapping: &Mapping, claims: Vec<String>) -> Relations {
    let target = &mapping.target;
    let ends = [Key::new(ItemKind::FloatingIp, mapping.floating_ip), Key::new(ItemKind::Port, target.port)];
    let path = vec![
        to_gateway_key(target.router, mapping.network),
        to_interface_key(target.router, mapping.subnet),
        to_link_key(&Link::PortAddress(target.port, FixedIp { subnet: mapping.subnet, address: target.fixed.into() })),
    ];
    rely_on(Relations { claims, ..connect(ends) }, path)
}

pub(super) fn relate_link(link: &Link) -> Relations {
    match link {
        Link::Rule(group, rule) => {
            connect([Key::new(ItemKind::SecurityGroup, group)].into_iter().chain(to_remote_key(rule)))
        }
        Link::QosRule(policy, _) => connect([Key::new(ItemKind::QosPolicy, policy)]),
        Link::Policy(policy) => connect([to_object_key(policy.object)]),
        Link::HostRoute(subnet, _) => connect([Key::new(ItemKind::Subnet, subnet)]),
        Link::PortGroup(port, group) => {
            connect([Key::new(ItemKind::Port, port), Key::new(ItemKind::SecurityGroup, group)])
        }
        Link::PortAddress(port, fixed) => Relations {
            claims: vec![to_claim(fixed)],
            ..connect([Key::new(ItemKind::Port, port), Key::new(ItemKind::Subnet, fixed.subnet)])
        },
        Link::Subport(port, subport) => Relations {
            claims: vec![
                format!("VLAN {} of trunk {}", subport.vlan, subport.trunk),
                format!("the port {port}, as a part of a trunk,"),
            ],
            ..connect([Key::new(ItemKind::Trunk, subport.trunk), Key::new(ItemKind::Port, port)])
        },
        Link::Interface(router, port) => {
            let mut relations = connect(list_subnets(port).chain([Key::new(ItemKind::Router, router)]));
            // A subnet that was created again has another id, but the router takes only one with that range.
            let claims = port.fixed_ips.iter().map(|it| format!("the address {} on router {router}", it.address));
            relations.claims.extend(claims);
            relations.aliases.extend(port.fixed_ips.iter().skip(1).map(|it| to_interface_key(*router, it.subnet)));
            add_addresses(&mut relations, port);
            relations
        }
        Link::Gateway(router, gateway, port) => {
            let mut relations = connect([Key::new(ItemKind::Router, router)]);
            relations.needs.extend(gateway.qos_policy.map(|id| Key::new(ItemKind::QosPolicy, id)));
            relations.claims.push(format!("the gateway of router {router}"));
            add_addresses(&mut relations, port);
            relations
        }
        Link::Route(router, _, port) => {
            let interface = port.fixed_ips.first().filter(|_| port.holder == Holder::Router(*router));
            let exit = interface
                .map_or_else(|| to_gateway_key(*router, port.network), |fixed| to_interface_key(*router, fixed.subnet));
            rely_on(connect([Key::new(ItemKind::Router, router)]), vec![exit])
        }
        Link::Association(mapping) => {
            let claims = vec![
                format!("the floating IP {}", mapping.floating_ip),
                format!("the address {} of port {}", mapping.target.fixed, mapping.target.port),
            ];
            relate_mapping(mapping, claims)
        }
        Link::Forwarding(mapping, forwarding) => {
            let protocol = forwarding.ports.protocol.name();
            let claim = format!("{protocol} port {} of floating IP {}", forwarding.ports.external, mapping.floating_ip);
            relate_mapping(mapping, vec![claim])
        }
    }
}
