//! The key of a network resource, and the keys of the resources that its record refers to.

use networks::import::Blueprint;
use networks::{Holder, Port, QosPolicyId, Remote};

use crate::key::{ItemKind, Key};

pub(super) fn to_key(blueprint: &Blueprint) -> Key {
    match blueprint {
        Blueprint::AddressScope(scope) => Key::new(ItemKind::AddressScope, scope.id),
        Blueprint::SubnetPool(pool) => Key::new(ItemKind::SubnetPool, pool.id),
        Blueprint::QosPolicy(policy) => Key::new(ItemKind::QosPolicy, policy.id),
        Blueprint::AddressGroup(group) => Key::new(ItemKind::AddressGroup, group.id),
        Blueprint::SecurityGroup(group) => Key::new(ItemKind::SecurityGroup, group.id),
        Blueprint::Rules(group) => Key::new(ItemKind::SecurityGroupRules, group.id),
        Blueprint::Network(network) => Key::new(ItemKind::Network, network.id),
        Blueprint::Subnet(subnet) => Key::new(ItemKind::Subnet, subnet.id),
        Blueprint::Port(port) => Key::new(ItemKind::Port, port.id),
        Blueprint::Trunk { trunk, .. } => Key::new(ItemKind::Trunk, trunk.id),
        Blueprint::Router { router, .. } => Key::new(ItemKind::Router, router.id),
        Blueprint::Routes(router) => Key::new(ItemKind::RouterRoutes, router.id),
        Blueprint::FloatingIp(ip) => Key::new(ItemKind::FloatingIp, ip.id),
    }
}

pub(super) fn list_needs(blueprint: &Blueprint) -> Vec<Key> {
    let mut needs = Vec::new();
    match blueprint {
        Blueprint::AddressScope(_) | Blueprint::QosPolicy(_) | Blueprint::AddressGroup(_) => {}
        Blueprint::SubnetPool(pool) => needs.extend(pool.scope.map(|id| Key::new(ItemKind::AddressScope, id))),
        // The rules are withdrawn with their group, so that is what must precede the withdrawal of an address group.
        Blueprint::SecurityGroup(group) => {
            for rule in &group.rules {
                if let Remote::AddressGroup(id) = rule.remote {
                    needs.push(Key::new(ItemKind::AddressGroup, id));
                }
            }
        }
        Blueprint::Rules(group) => {
            needs.push(Key::new(ItemKind::SecurityGroup, group.id));
            for rule in &group.rules {
                if let Remote::Group(id) = rule.remote {
                    needs.push(Key::new(ItemKind::SecurityGroup, id));
                }
            }
        }
        Blueprint::Network(network) => needs.extend(network.qos_policy.map(to_qos_key)),
        Blueprint::Subnet(subnet) => {
            needs.push(Key::new(ItemKind::Network, subnet.network));
            needs.extend(subnet.subnet_pool.map(|id| Key::new(ItemKind::SubnetPool, id)));
        }
        Blueprint::Port(port) => add_port_needs(port, &mut needs),
        Blueprint::Trunk { trunk, subports } => {
            needs.push(Key::new(ItemKind::Port, trunk.parent));
            needs.extend(subports.iter().map(|subport| Key::new(ItemKind::Port, subport.port)));
        }
        Blueprint::Router { router, gateway_port } => {
            needs.extend(router.qos_policy().map(to_qos_key));
            if let Some(port) = gateway_port {
                add_port_needs(port, &mut needs);
            }
        }
        Blueprint::Routes(router) => needs.push(Key::new(ItemKind::Router, router.id)),
        Blueprint::FloatingIp(ip) => {
            needs.push(Key::new(ItemKind::Network, ip.network));
            needs.extend(ip.qos_policy.map(to_qos_key));
            needs.extend(ip.router().map(|id| Key::new(ItemKind::Router, id)));
            let targets = ip.target.iter().chain(ip.forwardings.iter().map(|forwarding| &forwarding.target));
            needs.extend(targets.map(|target| Key::new(ItemKind::Port, target.port)));
        }
    }
    needs.sort();
    needs.dedup();
    needs
}

fn add_port_needs(port: &Port, needs: &mut Vec<Key>) {
    needs.push(Key::new(ItemKind::Network, port.network));
    needs.extend(port.fixed_ips.iter().map(|fixed| Key::new(ItemKind::Subnet, fixed.subnet)));
    needs.extend(port.groups.iter().map(|id| Key::new(ItemKind::SecurityGroup, id)));
    needs.extend(port.qos_policy.map(to_qos_key));
    if let Holder::Router(router) = port.holder {
        needs.push(Key::new(ItemKind::Router, router));
    }
}

fn to_qos_key(id: QosPolicyId) -> Key {
    Key::new(ItemKind::QosPolicy, id)
}
