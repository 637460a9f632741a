//! A node's desired network state: pure functions of the records.
//!
//! The state is sent in parts (a network, a port, a group's members), so that an update is proportional to the change.
//! Rules keep their references to remote groups; a group's cell-wide membership is sent once for all ports of the node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ipnet::IpNet;
use node_spec::network::{RouterInterface, Uplink};
use node_spec::trunk::{TrunkPeer, TrunkRole};
use node_spec::{Documents, Gateway, GuestId, NetworkSpec, PortState, Protocol, RouterState, Rule};
use store::{Reader, Revision};

use crate::balancer;
use crate::domain;
use crate::error::NetError;
use crate::floating;
use crate::group;
use crate::group::{Remote, SecurityGroup, SecurityRule};
use crate::keys::{PORTS, PortTerm};
use crate::name::{GroupId, NetworkId, RouterId};
use crate::network::Network;
use crate::plan;
use crate::port::with_prefix;
use crate::port::{FixedIp, Holder, Port};
use crate::provider_ports;
use crate::qos;
use crate::router::{Router, gateway_port};
use crate::router_nodes::{KnownIndex, RouterNodes, StoredNodes};
use crate::segment;
use crate::subnet::{Ipv6Mode, Subnet};
use crate::trunk;

/// Describes parts of one state, decoding each record once. Descriptions of one resource are ordered by the revision of
/// their source state.
pub struct Describer<'a> {
    reader: &'a Reader<'a>,
    networks: BTreeMap<NetworkId, Option<CachedNetwork>>,
    /// The rules of each group, and whether it is stateless.
    rules: BTreeMap<GroupId, (Vec<Rule>, bool)>,
}

struct CachedNetwork {
    network: Arc<Network>,
    modified: Revision,
    subnets: Vec<(Arc<Subnet>, Revision)>,
}

impl<'a> Describer<'a> {
    /// Describes the state of `reader`.
    pub fn new(reader: &'a Reader<'a>) -> Describer<'a> {
        Describer { reader, networks: BTreeMap::new(), rules: BTreeMap::new() }
    }

    /// The description of a network for `node`, without its ports. `None` if it was deleted. `bridge` returns the node's
    /// bridge to a physical network.
    pub fn network(
        &mut self,
        id: NetworkId,
        node: &str,
        bridge: impl FnOnce(&str) -> Option<String>,
    ) -> Result<Option<NetworkSpec>, NetError> {
        let reader = self.reader;
        let Some(CachedNetwork { network, subnets, .. }) = self.cached(id)? else { return Ok(None) };
        let uplink = network.provider.as_ref().and_then(|provider| {
            Some(Uplink { bridge: bridge(&provider.physical)?, vlan: provider.vlan, node: node.to_owned() })
        });
        Ok(Some(NetworkSpec {
            id: network.id,
            name: network.standard.name.clone(),
            mtu: network.mtu,
            subnets: subnets.iter().map(|(subnet, _)| subnet_state(subnet)).collect(),
            routers: interfaces(reader, network.id, subnets)?,
            host_access: network.host_address.is_some(),
            host_address: network.host_address,
            segment: segment::of(reader, network.id.as_uuid())?,
            domain: domain::of_network(network),
            uplink,
        }))
    }

    /// The description of a router for `node`, without its interfaces. `None` if it was deleted. `bridge` returns a
    /// node's bridge to a physical network.
    pub fn router(
        &mut self,
        id: RouterId,
        node: &str,
        known: KnownIndex,
        bridge: impl Fn(&str, &str) -> Option<String>,
    ) -> Result<Option<RouterState>, NetError> {
        let reader = self.reader;
        let Some((router, _)) = reader.shared::<Router>(&id)? else { return Ok(None) };
        let stored = StoredNodes::of(reader, id)?;
        let node_index = stored.as_ref().map(|stored| stored.index_of(node, known)).transpose()?.flatten();
        let router_nodes = stored.map_or_else(|| Arc::new(RouterNodes::none(id)), |stored| stored.first);
        let interfaces = cached_ports(reader, PortTerm::Router(id))?;
        let networks: BTreeSet<NetworkId> = interfaces.iter().map(|(port, _)| port.network).collect();
        let dedicated = router_nodes.dedicated_gateway.as_ref().filter(|gateway| gateway.node == node);
        // The record names another network only some time after an interface was removed.
        let gateway_network = dedicated.map(|gateway| gateway.network).filter(|network| networks.contains(network));
        Ok(Some(RouterState {
            id: id.to_string(),
            segment: segment::of(reader, id.as_uuid())?,
            networks: networks.into_iter().collect(),
            node_index,
            // The other nodes are sent with the port locations.
            peers: BTreeMap::new(),
            has_network_peers: true,
            gateway: self.gateway(&router, node, router_nodes.gateway_node, bridge)?,
            finders: self.finders(&interfaces, &router_nodes)?,
            routes: router.routes.clone(),
            gateway_network,
        }))
    }

    /// For each subnet that the router joins through `interfaces`, the node that resolves unbound addresses.
    fn finders(
        &mut self,
        interfaces: &[(Arc<Port>, Revision)],
        router_nodes: &RouterNodes,
    ) -> Result<BTreeMap<IpNet, u16>, NetError> {
        let mut finders = BTreeMap::new();
        for (interface, _) in interfaces.iter().filter(|(interface, _)| interface.admin_state_up) {
            let Some(node_index) = router_nodes.finders.get(&interface.network) else { continue };
            let Some(CachedNetwork { subnets, .. }) = self.cached(interface.network)? else { continue };
            let ranges = interface.fixed_ips.iter().filter_map(|fixed| with_prefix(subnets, fixed));
            finders.extend(ranges.map(|range| (range.trunc(), *node_index)));
        }
        Ok(finders)
    }

    fn gateway(
        &mut self,
        router: &Router,
        node: &str,
        gateway_node: Option<u16>,
        bridge: impl Fn(&str, &str) -> Option<String>,
    ) -> Result<Option<Gateway>, NetError> {
        let reader = self.reader;
        if router.standard.is_staged() {
            return Ok(None);
        }
        let Some((wanted, port)) = router.gateway.zip(gateway_port(reader, router.id)?) else { return Ok(None) };
        let Some(CachedNetwork { network, subnets, .. }) = self.cached(wanted.network)? else { return Ok(None) };
        let subnet_of = |fixed: &FixedIp| subnets.iter().find(|(subnet, _)| subnet.id == fixed.subnet);
        let bridge_of = |node: &str| network.provider.as_ref().and_then(|provider| bridge(node, &provider.physical));
        Ok(Some(Gateway {
            bridge: bridge_of(node),
            vlan: network.provider.as_ref().and_then(|provider| provider.vlan),
            mac: port.mac.to_string(),
            addresses: port.fixed_ips.iter().filter_map(|fixed| with_prefix(subnets, fixed)).collect(),
            next_hops: port.fixed_ips.iter().filter_map(|fixed| subnet_of(fixed)?.0.gateway).collect(),
            snat: wanted.snat,
            gateway_node,
            mtu: network.mtu,
            floating: floating::for_gateway_node(reader, router.id, |node| bridge_of(node).is_some())?,
            forwardings: floating::forwarding::of_router(reader, router.id)?,
            qos: qos::describe_external(reader, wanted.qos_policy, wanted.network)?,
        }))
    }

    /// The description of a port for its guest's node. `None` if it has no tap. The caller supplies the metadata
    /// documents. A load balancer's port names the load balancer as its guest, and a subport its parent's server.
    ///
    /// [`Describer::find_last_write`] must account for every record that this reads.
    pub fn port(&mut self, port: &Port, metadata: Documents) -> Result<Option<PortState>, NetError> {
        let balancer = port.balancer().map(|(balancer, _)| GuestId::from_uuid(*balancer.as_uuid()));
        let parent = trunk::parent_of(self.reader, port)?;
        let server = parent.as_deref().unwrap_or(port).server();
        let Some(guest) = server.filter(|_| !port.is_direct).or(balancer) else { return Ok(None) };
        let Some(CachedNetwork { network, subnets, .. }) = self.cached(port.network)? else { return Ok(None) };
        // A port that is down passes nothing: filtering is on, with no rules.
        let up = port.admin_state_up && network.admin_state_up && !port.standard.is_staged();
        let qos_policy = port.qos_policy.or(network.qos_policy);
        let addresses = port.fixed_ips.iter().filter_map(|fixed| with_prefix(subnets, fixed)).collect();
        let (mut rules, mut stateless) = (Vec::new(), false);
        if up && port.port_security && balancer.is_some() {
            rules = balancer::rules();
        } else if up && port.port_security {
            for group in &port.groups {
                let (of_group, is_stateless) = self.rules(*group)?;
                rules.extend_from_slice(of_group);
                stateless |= is_stateless;
            }
            rules.sort_unstable();
            rules.dedup();
        }
        let secured = port.port_security || !up;
        let mut described = port.described(guest, addresses, (secured, rules), metadata);
        described.stateless = stateless;
        described.trunk = trunk_role(self.reader, port, parent.as_deref())?.map(Box::new);
        described.floating = floating::for_port_node(self.reader, port.id)?;
        described.qos = qos::describe(self.reader, qos_policy)?.map(Box::new);
        Ok(Some(described))
    }

    /// The last write among the records whose changes cause a push of `port`. Its own was `modified`. `None`: the port
    /// has no summary, because its description depends on further records or on the configuration.
    pub fn find_last_write(&mut self, port: &Port, modified: Revision) -> Result<Option<Revision>, NetError> {
        let reader = self.reader;
        let Some(cached) = self.cached(port.network)? else { return Ok(None) };
        let has_further_sources = port.server().is_none()
            || port.is_direct
            || port.trunk.is_some()
            || port.qos_policy.or(cached.network.qos_policy).is_some()
            || cached.network.provider.is_some()
            || !floating::list_to_port(reader, port.id)?.is_empty();
        if has_further_sources {
            return Ok(None);
        }
        // Deleting a subnet writes its network.
        let subnets = cached.subnets.iter().map(|(_, revision)| *revision);
        let mut last = subnets.fold(modified.max(cached.modified), Revision::max);
        for group in &port.groups {
            let Some(entry) = reader.entry_of::<SecurityGroup>(group) else { return Ok(None) };
            last = last.max(entry.modified);
        }
        Ok(Some(last))
    }

    /// The MTU and the subnets of a network. A deleted one has the default MTU and no subnets.
    pub fn mtu_and_subnets(&mut self, id: NetworkId) -> Result<(u16, Vec<Arc<Subnet>>), NetError> {
        let Some(CachedNetwork { network, subnets, .. }) = self.cached(id)? else {
            return Ok((crate::network::MTU_DEFAULT, Vec::new()));
        };
        Ok((network.mtu, subnets.iter().map(|(subnet, _)| Arc::clone(subnet)).collect()))
    }

    /// Whether a network is a provider network.
    pub fn is_provider(&mut self, id: NetworkId) -> Result<bool, NetError> {
        Ok(self.cached(id)?.is_some_and(|cached| cached.network.provider.is_some()))
    }

    /// Whether the guests of a network get their addresses from the site.
    pub fn has_site_addresses(&mut self, id: NetworkId) -> Result<bool, NetError> {
        let reader = self.reader;
        self.cached(id)?.map_or(Ok(false), |cached| provider_ports::has_site_addresses(reader, &cached.network))
    }

    fn cached(&mut self, id: NetworkId) -> Result<Option<&CachedNetwork>, NetError> {
        if !self.networks.contains_key(&id) {
            let found = self.reader.shared::<Network>(&id)?;
            let known = match found {
                Some((network, modified)) => {
                    Some(CachedNetwork { network, modified, subnets: plan::cached_subnets(self.reader, id)? })
                }
                None => None,
            };
            self.networks.insert(id, known);
        }
        Ok(self.networks.get(&id).and_then(Option::as_ref))
    }

    /// The group's rules, and whether it is stateless. A deleted group allows nothing.
    fn rules(&mut self, id: GroupId) -> Result<(&[Rule], bool), NetError> {
        if !self.rules.contains_key(&id) {
            let group = self.reader.shared::<SecurityGroup>(&id)?;
            let rules = group.iter().flat_map(|(group, _)| &group.rules).filter_map(rule_of).collect();
            self.rules.insert(id, (rules, group.is_some_and(|(group, _)| group.is_stateless)));
        }
        Ok(self.rules.get(&id).map(|(rules, is_stateless)| (rules.as_slice(), *is_stateless)).unwrap_or_default())
    }
}

fn cached_ports(reader: &Reader<'_>, term: PortTerm<'_>) -> Result<Vec<(Arc<Port>, Revision)>, NetError> {
    Ok(reader.shared_by::<Port>(PORTS, &term.text()).collect::<Result<Vec<_>, _>>()?)
}

/// The role of `port` in a trunk. `parent` is that of a subport.
fn trunk_role(reader: &Reader<'_>, port: &Port, parent: Option<&Port>) -> Result<Option<TrunkRole>, NetError> {
    let peer = |peer: &Port, subport: &Port| {
        subport.subport().map(|subport| TrunkPeer { port: peer.id, network: peer.network, vlan: subport.vlan })
    };
    if port.trunk.is_none() {
        return Ok(parent.and_then(|parent| peer(parent, port)).map(TrunkRole::Subport));
    }
    let subports = trunk::subports_of(reader, port.id)?;
    Ok(Some(TrunkRole::Parent(subports.iter().filter_map(|(subport, _)| peer(subport, subport)).collect())))
}

fn subnet_state(subnet: &Subnet) -> node_spec::Subnet {
    // Without a mode, advertisements come from an external router or not at all.
    let advertises = |mode: Ipv6Mode| subnet.dhcp && subnet.ra_mode == Some(mode);
    let by_dhcpv6 = Some(Ipv6Mode::DhcpStateful);
    node_spec::Subnet {
        cidr: subnet.cidr,
        gateway: subnet.on_link_gateway(),
        dhcp: match subnet.cidr {
            IpNet::V4(_) => subnet.dhcp,
            IpNet::V6(_) => advertises(Ipv6Mode::Slaac) || advertises(Ipv6Mode::DhcpStateless),
        },
        dhcpv6: advertises(Ipv6Mode::DhcpStateless),
        managed: advertises(Ipv6Mode::DhcpStateful),
        leased: subnet.dhcp && [subnet.ra_mode, subnet.address_mode].contains(&by_dhcpv6),
        dns: subnet.name_servers.clone(),
        routes: subnet.routes.clone(),
    }
}

fn interfaces(
    reader: &Reader<'_>,
    network: NetworkId,
    subnets: &[(Arc<Subnet>, Revision)],
) -> Result<Vec<RouterInterface>, NetError> {
    let mut interfaces = Vec::new();
    for (port, _) in cached_ports(reader, PortTerm::Interfaces(network))? {
        let Holder::Router(id) = port.holder else { continue };
        let up = reader
            .shared::<Router>(&id)?
            .is_some_and(|(router, _)| router.admin_state_up && !router.standard.is_staged());
        if !up || !port.admin_state_up || port.standard.is_staged() {
            continue;
        }
        for address in port.fixed_ips.iter().filter_map(|fixed| with_prefix(subnets, fixed)) {
            interfaces.push(RouterInterface { router: id.to_string(), address, mac: port.mac.to_string() });
        }
    }
    Ok(interfaces)
}

/// A rule in the form that nodes expect. `None` if it can never match.
fn rule_of(rule: &SecurityRule) -> Option<Rule> {
    let remote = match rule.remote.normalized() {
        Remote::Any => node_spec::Remote::Any,
        Remote::Prefix(prefix) if group::is_everything(&prefix) => node_spec::Remote::Any,
        Remote::Prefix(prefix) => node_spec::Remote::Prefix(prefix),
        Remote::Group(group) => node_spec::Remote::Group(group),
        Remote::AddressGroup(group) => node_spec::Remote::Group(group.on_nodes()),
    };
    let number = rule.protocol.as_deref().and_then(group::protocol_number);
    let ports = || (rule.port_min.unwrap_or(0), rule.port_max.unwrap_or(u16::MAX));
    let byte = |value: Option<u16>| value.and_then(|value| u8::try_from(value).ok());
    let protocol = match number {
        None if rule.protocol.is_some() => return None,
        None => Protocol::Any,
        Some(6) => Protocol::Tcp(ports().0, ports().1),
        Some(17) => Protocol::Udp(ports().0, ports().1),
        // The rule's IP version selects ICMP or ICMPv6.
        Some(1 | 58) => Protocol::Icmp(byte(rule.port_min), byte(rule.port_max)),
        Some(number) if rule.port_min.is_some() => Protocol::Transport { number, from: ports().0, to: ports().1 },
        Some(number) => Protocol::Number(number),
    };
    Some(Rule { direction: rule.direction, ipv6: rule.ipv6, protocol, remote })
}
