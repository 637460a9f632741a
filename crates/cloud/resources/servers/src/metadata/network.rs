//! The document `network_data.json`: the NIC configuration for a guest.
//!
//! It matches Nova's for the same ports (`cases.json` has Nova's output), with two exceptions. If a guest learns its
//! IPv6 default route from router advertisements, no static one is listed: guests persist it, and would still use it
//! after the gateway has changed. And Nova omits a NIC that gets its address from the site's DHCP server, so that
//! cloud-init leaves it down.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use networks::node::Describer;
use networks::{Ipv6Mode, NetError, NetworkId, Port, Subnet};
use serde::Serialize;

/// The networks of a guest's ports.
#[derive(Clone, Debug, Default)]
pub struct GuestNetworks {
    /// MTU and subnets of each network.
    pub networks: BTreeMap<NetworkId, (u16, Vec<Arc<Subnet>>)>,
    /// Those whose addresses come from the site.
    site_addressed: BTreeSet<NetworkId>,
}

impl GuestNetworks {
    /// The networks of `ports`.
    pub fn of(describer: &mut Describer<'_>, ports: &[Port]) -> Result<GuestNetworks, NetError> {
        let mut networks = BTreeMap::new();
        let mut site_addressed = BTreeSet::new();
        for port in ports {
            let Entry::Vacant(entry) = networks.entry(port.network) else { continue };
            entry.insert(describer.mtu_and_subnets(port.network)?);
            if describer.has_site_addresses(port.network)? {
                site_addressed.insert(port.network);
            }
        }
        Ok(GuestNetworks { networks, site_addressed })
    }

    /// The subnets in which `port` has addresses, with the first address in each.
    fn used_by<'a>(&'a self, port: &'a Port) -> impl Iterator<Item = (&'a Subnet, IpAddr)> {
        let subnets = self.networks.get(&port.network).map_or(&[][..], |(_, subnets)| subnets);
        subnets.iter().filter_map(|subnet| {
            let first = port.fixed_ips.iter().find(|fixed| fixed.subnet == subnet.id)?;
            Some((&**subnet, first.address))
        })
    }

    /// Whether a guest with these ports reaches the metadata service without prior configuration: it has an IPv4
    /// address from DHCP. Other guests get a config drive. Few clients try the service's IPv6 address, so that does not
    /// count. Nor does the site's DHCP server, which may be absent or supply no route to the service.
    pub fn reaches_metadata_service(&self, ports: &[Port]) -> bool {
        let has_dhcp = |port| self.used_by(port).any(|(subnet, _)| subnet.dhcp && subnet.cidr.addr().is_ipv4());
        // The address of a direct port always needs configuration.
        ports.iter().any(has_dhcp) && !ports.iter().any(|port| port.is_direct)
    }
}

#[derive(Default, Serialize)]
struct NetworkData {
    links: Vec<Link>,
    networks: Vec<LinkNetwork>,
    services: Vec<Service>,
}

#[derive(Serialize)]
struct Link {
    ethernet_mac_address: String,
    id: String,
    mtu: Option<u16>,
    #[serde(rename = "type")]
    link_type: &'static str,
    vif_id: String,
}

/// One subnet of a link. The optional members are for static configuration.
#[derive(Default, Serialize)]
struct LinkNetwork {
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    ip_address: Option<IpAddr>,
    link: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    netmask: Option<IpAddr>,
    network_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    routes: Option<Vec<Route>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    services: Option<Vec<Service>>,
    #[serde(rename = "type")]
    network_type: &'static str,
}

#[derive(Serialize)]
struct Route {
    gateway: IpAddr,
    netmask: IpAddr,
    network: IpAddr,
}

#[derive(PartialEq, Serialize)]
struct Service {
    address: IpAddr,
    #[serde(rename = "type")]
    service_type: &'static str,
}

/// The document `network_data.json`.
pub fn network_data(ports: &[Port], guest_networks: &GuestNetworks) -> String {
    let mut data = NetworkData::default();
    for port in ports {
        let used: Vec<_> = guest_networks.used_by(port).collect();
        let uses_site_dhcp = !port.is_direct && guest_networks.site_addressed.contains(&port.network);
        if used.is_empty() && !uses_site_dhcp {
            continue;
        }
        let vif_id = port.id.to_string();
        let link = ["tap", &vif_id[..11]].concat();
        if uses_site_dhcp {
            data.networks.push(LinkNetwork {
                id: format!("network{}", data.networks.len()),
                link: link.clone(),
                network_id: port.network.to_string(),
                network_type: "ipv4_dhcp",
                ..LinkNetwork::default()
            });
        }
        // Only the first address of each IP version: some clients cannot handle two default routes on a NIC.
        for v4 in [true, false] {
            let Some((subnet, address)) = used.iter().find(|(_, address)| address.is_ipv4() == v4) else { continue };
            let is_static = !(v4 && subnet.dhcp) || port.is_direct;
            data.networks.push(LinkNetwork {
                id: format!("network{}", data.networks.len()),
                ip_address: is_static.then_some(*address),
                link: link.clone(),
                netmask: is_static.then(|| subnet.cidr.netmask()),
                network_id: port.network.to_string(),
                routes: is_static.then(|| routes(subnet)),
                services: is_static.then(|| name_servers(subnet).collect()),
                network_type: match (port.is_direct, v4) {
                    (true, true) => "ipv4",
                    (true, false) => "ipv6",
                    (false, _) => kind(subnet),
                },
            });
            let new: Vec<_> = name_servers(subnet).filter(|server| !data.services.contains(server)).collect();
            data.services.extend(new);
        }
        // DHCP and router advertisements supply the MTU.
        let has_dhcp = !port.is_direct && used.iter().any(|(subnet, _)| subnet.dhcp);
        let mtu = guest_networks.networks.get(&port.network).map(|(mtu, _)| *mtu).filter(|_| !has_dhcp);
        data.links.push(Link {
            ethernet_mac_address: port.mac.to_string(),
            id: link,
            mtu,
            link_type: if port.is_direct { "hw_veb" } else { "bridge" },
            vif_id,
        });
    }
    super::to_json(&data)
}

fn kind(subnet: &Subnet) -> &'static str {
    match (subnet.cidr.addr().is_ipv4(), subnet.dhcp, subnet.address_mode) {
        (true, true, _) => "ipv4_dhcp",
        (true, false, _) => "ipv4",
        (false, _, Some(Ipv6Mode::Slaac)) => "ipv6_slaac",
        (false, _, Some(Ipv6Mode::DhcpStateless)) => "ipv6_dhcpv6-stateless",
        (false, _, Some(Ipv6Mode::DhcpStateful)) => "ipv6_dhcpv6-stateful",
        // No service hands out such an address, regardless of `enable_dhcp`, so it is configured statically.
        (false, _, None) => "ipv6",
    }
}

fn routes(subnet: &Subnet) -> Vec<Route> {
    let any = if subnet.cidr.addr().is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let advertised = subnet.address_mode.is_some();
    let default = subnet.on_link_gateway().filter(|_| !advertised);
    let default = default.map(|gateway| Route { gateway, netmask: any, network: any });
    let further =
        subnet.routes.iter().map(|(to, hop)| Route { gateway: *hop, netmask: to.netmask(), network: to.network() });
    default.into_iter().chain(further).collect()
}

fn name_servers(subnet: &Subnet) -> impl Iterator<Item = Service> {
    subnet.name_servers.iter().map(|address| Service { address: *address, service_type: "dns" })
}

#[cfg(test)]
mod tests {
    use networks::{FixedIp, Standard};
    use serde_json::Value;
    use world::Wall;

    use super::*;

    fn text<'a>(value: &'a Value, name: &str) -> &'a str {
        value[name].as_str().unwrap_or_else(|| panic!("no {name} in {value}"))
    }

    fn standard() -> Standard {
        Standard::new(String::new(), String::new(), "p".parse().unwrap(), Wall::from_micros(0))
    }

    fn subnet(case: &Value) -> Subnet {
        let mode = case["ipv6_address_mode"].as_str().map(|mode| match mode {
            "slaac" => Ipv6Mode::Slaac,
            "dhcpv6-stateless" => Ipv6Mode::DhcpStateless,
            "dhcpv6-stateful" => Ipv6Mode::DhcpStateful,
            other => panic!("{other}"),
        });
        let route =
            |route: &Value| (text(route, "destination").parse().unwrap(), text(route, "nexthop").parse().unwrap());
        Subnet {
            gateway: case["gateway_ip"].as_str().map(|gateway| gateway.parse().unwrap()),
            dhcp: case["enable_dhcp"] == true,
            name_servers: case["dns_nameservers"]
                .as_array()
                .unwrap()
                .iter()
                .map(|a| a.as_str().unwrap().parse().unwrap())
                .collect(),
            routes: case["host_routes"].as_array().unwrap().iter().map(route).collect(),
            ra_mode: mode,
            address_mode: mode,
            ..Subnet::minimal(
                text(case, "id").parse().unwrap(),
                standard(),
                NetworkId::from_uuid(world::ids::uuid::Uuid::nil()),
                text(case, "cidr").parse().unwrap(),
            )
        }
    }

    fn port(case: &Value) -> Port {
        let fixed = |ip: &Value| FixedIp {
            subnet: text(ip, "subnet").parse().unwrap(),
            address: text(ip, "address").parse().unwrap(),
        };
        Port {
            fixed_ips: case["fixed_ips"].as_array().unwrap().iter().map(fixed).collect(),
            ..Port::minimal(
                text(case, "id").parse().unwrap(),
                standard(),
                text(case, "network").parse().unwrap(),
                text(case, "mac").parse().unwrap(),
            )
        }
    }

    #[test]
    fn only_ipv4_dhcp_reaches_the_metadata_service() {
        let cases: Value = serde_json::from_str(include_str!("cases.json")).unwrap();
        let mut subnet = subnet(&cases[0]["subnets"][0]);
        let mut port = port(&cases[0]["ports"][0]);
        let mut finds = |cidr: &str, address: &str, dhcp: bool| {
            (subnet.cidr, subnet.dhcp) = (cidr.parse().unwrap(), dhcp);
            port.fixed_ips = vec![FixedIp { subnet: subnet.id, address: address.parse().unwrap() }];
            let networks = [(port.network, (1450, vec![Arc::new(subnet.clone())]))].into_iter().collect();
            GuestNetworks { networks, ..GuestNetworks::default() }.reaches_metadata_service(std::slice::from_ref(&port))
        };
        assert!(finds("10.0.0.0/24", "10.0.0.5", true));
        assert!(!finds("10.0.0.0/24", "10.0.0.5", false));
        assert!(!finds("fd00::/64", "fd00::5", true));
    }

    #[test]
    fn nic_with_addresses_from_the_site_uses_dhcp() {
        let cases: Value = serde_json::from_str(include_str!("cases.json")).unwrap();
        let ports = [Port { fixed_ips: Vec::new(), ..port(&cases[0]["ports"][0]) }];
        let network = ports[0].network;
        let networks =
            GuestNetworks { networks: [(network, (9000, Vec::new()))].into(), site_addressed: [network].into() };
        let data: Value = serde_json::from_str(&network_data(&ports, &networks)).unwrap();
        assert_eq!(data["networks"][0]["type"], "ipv4_dhcp");
        assert_eq!(data["networks"][0]["link"], data["links"][0]["id"]);
        assert_eq!(data["links"][0]["mtu"], 9000);
        assert!(!networks.reaches_metadata_service(&ports), "it needs a config drive");
    }

    /// `record.py` regenerates the cases from Nova.
    #[test]
    fn network_data_agrees_with_nova() {
        let cases: Value = serde_json::from_str(include_str!("cases.json")).unwrap();
        for case in cases.as_array().unwrap() {
            let subnets: Vec<_> = case["subnets"].as_array().unwrap().iter().map(subnet).map(Arc::new).collect();
            let ports: Vec<Port> = case["ports"].as_array().unwrap().iter().map(port).collect();
            let networks = ports.iter().map(|port| (port.network, (1450, subnets.clone()))).collect();
            let mut nova = case["nova"].clone();
            for network in nova["networks"].as_array_mut().unwrap() {
                if text(network, "type").starts_with("ipv6_") {
                    network["routes"].as_array_mut().unwrap().retain(|route| route["network"] != "::");
                }
            }
            assert_eq!(
                network_data(&ports, &GuestNetworks { networks, ..GuestNetworks::default() }),
                nova.to_string(),
                "{}",
                case["case"]
            );
        }
    }
}
