//! The record indexes: the terms under which each record is found. [`crate::keys`] defines the terms.

use bytes::Bytes;
use store::{Index, IndexJoin, Key, Record, Terms};

use crate::keys::{
    ADDRESS_GROUPS, EXTERNAL, FLOATING, FloatingTerm, GROUPS, GroupTerm, NETWORKS, POLICIES, POOLS, PORTS, PolicyTerm,
    PortTerm, QOS_POLICIES, RESTRICTED_EXTERNAL, ROUTERS, SCOPES, SHARED, SUBNETS, TRUNKS, from_pool, in_scope, named,
    named_in, with_qos_policy, with_qos_rule,
};
use crate::{
    AddressGroup, AddressScope, FloatingIp, Holder, Network, Policy, Port, QosPolicy, Remote, Router, SecurityGroup,
    Standard, Subnet, SubnetPool, Trunk,
};

/// The indexes that this crate reads. Pass them when opening a view.
pub fn indexes() -> Vec<Index> {
    let mut all = vec![
        Index::of(PORTS, port_terms),
        Index::new(NETWORKS, Network::TABLE, |_, bytes| {
            let Ok(network) = Network::decode(bytes) else { return Vec::new() };
            let term = if network.is_restricted { RESTRICTED_EXTERNAL } else { EXTERNAL };
            let external = network.external.then(|| term.to_owned());
            sharable(&network.standard, network.shared)
                .into_iter()
                .chain(external)
                .chain(network.qos_policy.map(with_qos_policy))
                .collect()
        }),
        Index::joined(
            SUBNETS,
            Subnet::TABLE,
            IndexJoin {
                table: Network::TABLE,
                key: |subnet| Some(Network::key_of(&Subnet::decode(subnet).ok()?.network)),
                terms: subnet_terms,
            },
        ),
        Index::new(GROUPS, SecurityGroup::TABLE, group_terms),
        Index::new(ADDRESS_GROUPS, AddressGroup::TABLE, |_, bytes| {
            AddressGroup::decode(bytes).map(|group| sharable(&group.standard, false)).unwrap_or_default()
        }),
        Index::new(ROUTERS, Router::TABLE, |_, bytes| {
            let Ok(router) = Router::decode(bytes) else { return Vec::new() };
            let mut terms = sharable(&router.standard, false);
            terms.extend(router.qos_policy().map(with_qos_policy));
            terms
        }),
        Index::new(TRUNKS, Trunk::TABLE, |_, bytes| {
            Trunk::decode(bytes).map(|trunk| sharable(&trunk.standard, false)).unwrap_or_default()
        }),
        Index::new(FLOATING, FloatingIp::TABLE, floating_terms),
        Index::new(POLICIES, Policy::TABLE, |_, bytes| {
            let Ok(policy) = Policy::decode(bytes) else { return Vec::new() };
            let object = policy.object;
            let terms = [
                PolicyTerm::Project(&policy.project),
                PolicyTerm::On(object),
                PolicyTerm::Share(object, &policy.target),
            ];
            terms.iter().map(PolicyTerm::text).collect()
        }),
        Index::new(POOLS, SubnetPool::TABLE, |_, bytes| {
            let Ok(pool) = SubnetPool::decode(bytes) else { return Vec::new() };
            let mut terms = sharable(&pool.standard, pool.shared);
            terms.extend(pool.scope.map(in_scope));
            terms
        }),
        Index::new(QOS_POLICIES, QosPolicy::TABLE, |_, bytes| {
            let Ok(policy) = QosPolicy::decode(bytes) else { return Vec::new() };
            let mut terms = sharable(&policy.standard, policy.shared);
            terms.extend(policy.rules.iter().map(|rule| with_qos_rule(rule.id)));
            terms
        }),
        Index::new(SCOPES, AddressScope::TABLE, |_, bytes| {
            let Ok(scope) = AddressScope::decode(bytes) else { return Vec::new() };
            sharable(&scope.standard, scope.shared)
        }),
    ];
    all.extend(crate::search::indexes());
    all
}

/// The terms of a resource that can be shared with all projects.
fn sharable(standard: &Standard, shared: bool) -> Vec<String> {
    let shared = shared.then(|| SHARED.to_owned());
    shared.into_iter().chain([standard.project.to_string()]).chain(names(standard)).collect()
}

fn names(standard: &Standard) -> [String; 2] {
    [named(&standard.name), named_in(&standard.project, &standard.name)]
}

fn subnet_terms(subnet: &Bytes, network: Option<&Bytes>) -> Vec<String> {
    let Ok(Subnet { standard, subnet_pool, .. }) = Subnet::decode(subnet) else { return Vec::new() };
    let network = network.and_then(|network| Network::decode(network).ok());
    let shared = network
        .as_ref()
        .is_some_and(|network| network.shared || network.is_external_for_all())
        .then(|| SHARED.to_owned());
    // Administrators can create subnets on other projects' networks.
    let owners = [Some(standard.project.to_string()), network.map(|it| it.standard.project.to_string()), shared];
    let seen = owners.into_iter().flatten().flat_map(|owner| [named_in(&owner, &standard.name), owner]);
    seen.chain([named(&standard.name)]).chain(subnet_pool.map(from_pool)).collect()
}

fn port_terms(port: &Port, terms: &mut Terms) {
    terms.extend([PortTerm::Project(&port.standard.project), PortTerm::Network(port.network)]);
    // Most ports have no name, and are never looked up by the empty one.
    terms.extend((!port.standard.name.is_empty()).then(|| names(&port.standard)).into_iter().flatten());
    terms.extend(port.fixed_ips.iter().map(|fixed| PortTerm::Subnet(fixed.subnet)));
    terms.extend(port.groups.iter().map(|group| PortTerm::Group(*group)));
    terms.extend(port.qos_policy.map(with_qos_policy));
    let device = port.device_id();
    if !device.is_empty() {
        terms.add(PortTerm::Device(&device));
    }
    let owner = port.device_owner();
    if !owner.is_empty() {
        terms.add(PortTerm::DeviceOwner(&owner));
    }
    match &port.holder {
        Holder::Free { .. } => {}
        Holder::Server { server, .. } => {
            terms.add(PortTerm::Server(*server));
            terms.extend(port.tap_node().map(|node| PortTerm::At(port.network, node)));
        }
        Holder::Router(router) => {
            terms.add(PortTerm::Router(*router));
            terms.add(PortTerm::Interfaces(port.network));
        }
        Holder::Gateway(router) => terms.add(PortTerm::Gateway(*router)),
        Holder::Floating(_) => {}
        Holder::Subport(subport) => {
            terms.extend([PortTerm::Subports(subport.parent), PortTerm::Behind(port.network, subport.parent)]);
        }
        Holder::Balancer { node, .. } => terms.extend(node.as_deref().map(|node| PortTerm::At(port.network, node))),
    }
}

fn group_terms(_key: &Key, bytes: &Bytes) -> Vec<String> {
    let Ok(group) = SecurityGroup::decode(bytes) else { return Vec::new() };
    let mut terms = vec![GroupTerm::Project(&group.standard.project).text()];
    terms.extend(names(&group.standard));
    for rule in &group.rules {
        terms.push(GroupTerm::RuleOf(&group.standard.project, rule.id).text());
        terms.push(GroupTerm::Rule(rule.id).text());
        match rule.remote {
            Remote::Group(remote) => terms.push(GroupTerm::Remote(remote).text()),
            Remote::AddressGroup(remote) => terms.push(GroupTerm::RemoteAddresses(remote).text()),
            Remote::Any | Remote::Prefix(_) => {}
        }
    }
    terms.sort();
    terms.dedup();
    terms
}

/// The terms of a stored floating IP.
fn floating_terms(_key: &Key, bytes: &Bytes) -> Vec<String> {
    let Ok(ip) = FloatingIp::decode(bytes) else { return Vec::new() };
    let own = [FloatingTerm::Project(&ip.standard.project), FloatingTerm::Address(ip.address)];
    let association = ip.target.iter().flat_map(|target| {
        let by = FloatingTerm::Router(target.router);
        [FloatingTerm::Port(target.port), FloatingTerm::Served(&target.project), by]
    });
    let forwarded = ip.forwardings.iter().map(|it| &it.target);
    let forwarded = forwarded.flat_map(|target| [FloatingTerm::Port(target.port), FloatingTerm::Router(target.router)]);
    let mut terms: Vec<String> = own.into_iter().chain(association).chain(forwarded).map(|term| term.text()).collect();
    terms.extend(ip.qos_policy.map(with_qos_policy));
    terms.sort();
    terms.dedup();
    terms
}
