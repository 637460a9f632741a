//! The network of `mainstay lan connect`, with its subnet and its security group.

use std::net::IpAddr;

use anyhow::{Context, ensure};
use config::keys::API_VIRTUAL_IP;
use ipnet::IpNet;
use serde_json::{Value, json};

use super::{Host, read_cell_value};
use crate::args::lan::{AddressRange, ConnectArgs};
use crate::client::Cell;
use crate::host::client::HostClient;
use crate::up::api::{Api, Service, text_at};

/// The largest MTU of a network.
const MTU_MAX: u32 = networks::network::MTU_MAX as u32;

pub(super) struct Network {
    pub(super) name: String,
    /// Its id, if it exists.
    existing: Option<String>,
    physical: String,
    vlan: Option<u32>,
    mtu: u32,
    is_shared: bool,
    /// `None`: the site's DHCP server assigns the addresses.
    subnet: Option<Subnet>,
}

#[derive(Debug, PartialEq)]
struct Subnet {
    cidr: IpNet,
    range: AddressRange,
    gateway: Option<IpAddr>,
    nameservers: Vec<IpAddr>,
}

fn parse_all<'a, T: std::str::FromStr>(texts: impl Iterator<Item = &'a String>) -> Vec<T> {
    texts.filter_map(|text| text.parse().ok()).collect()
}

impl Subnet {
    /// `taken` are the addresses of the cell that the hosts' plans lack.
    fn plan(options: &ConnectArgs, range: AddressRange, hosts: &[Host], taken: &[IpAddr]) -> anyhow::Result<Subnet> {
        let own: Vec<IpNet> = parse_all(hosts.iter().flat_map(|host| &host.plan.addresses));
        let routers: Vec<IpAddr> = parse_all(hosts.iter().flat_map(|host| &host.plan.gateways));
        let of_hosts = own.iter().copied().find(|subnet| options.vlan.is_none() && subnet.contains(&range.first));
        let cidr = options.subnet.or(of_hosts).with_context(|| {
            format!(
                "no host has an address in the subnet of {}: name it with --subnet, and its router with --gateway",
                range.first
            )
        })?;
        let cidr = cidr.trunc();
        let gateway = options.gateway.or_else(|| routers.iter().copied().find(|router| cidr.contains(router)));
        for address in [range.first, range.last].into_iter().chain(gateway) {
            ensure!(cidr.contains(&address), "{address} is not in the subnet {cidr}");
        }
        let is_edge = range.first == cidr.network() || (range.last.is_ipv4() && range.last == cidr.broadcast());
        ensure!(!is_edge, "the range includes the network or broadcast address of {cidr}: narrow it");
        let mut nameservers = options.dns.clone();
        if nameservers.is_empty() {
            nameservers = parse_all(hosts.iter().take(1).flat_map(|host| &host.plan.nameservers));
            nameservers.retain(|server| server.is_ipv4() == range.first.is_ipv4());
        }
        let used = own.iter().map(IpNet::addr).chain(routers).chain(gateway);
        let mut used = used.chain(taken.iter().chain(&nameservers).copied());
        if let Some(address) = used.find(|address| (range.first..=range.last).contains(address)) {
            anyhow::bail!(
                "the range includes {address}, which a host, the API, a router or a DNS server uses: choose another"
            );
        }
        Ok(Subnet { cidr, range, gateway, nameservers })
    }

    fn to_pools(&self) -> Value {
        json!([{ "start": self.range.first, "end": self.range.last }])
    }
}

impl Network {
    pub(super) fn plan(api: &Api, cell: &Cell, options: &ConnectArgs, hosts: &[Host]) -> anyhow::Result<Network> {
        if let Some(vlan) = options.vlan {
            for Host { target, plan } in hosts {
                let node = &target.name;
                let interface = &plan.interface;
                ensure!(
                    !plan.is_vlan,
                    "{interface} on {node} is a VLAN itself: leave --vlan out, or name its parent with --interface"
                );
                ensure!(
                    !plan.host_vlans.contains(&vlan),
                    "{node} itself receives VLAN {vlan}: leave --vlan out, and name that VLAN's device with --interface"
                );
            }
        }
        let registered = cell.home().map(|home| HostClient::new(home).list()).transpose()?.unwrap_or_default();
        let virtual_ip = read_cell_value(cell, API_VIRTUAL_IP.spec())?;
        let taken = parse_all(registered.iter().map(|host| &host.address).chain(&virtual_ip));
        let mut network = Network {
            name: options
                .name
                .clone()
                .unwrap_or_else(|| options.vlan.map_or("lan".to_owned(), |vlan| format!("vlan-{vlan}"))),
            existing: None,
            physical: options.physical_network.clone(),
            vlan: options.vlan,
            mtu: hosts.iter().map(|host| host.plan.mtu).fold(MTU_MAX, u32::min),
            is_shared: options.share,
            subnet: options.range.map(|range| Subnet::plan(options, range, hosts, &taken)).transpose()?,
        };
        network.find_existing(api)?;
        Ok(network)
    }

    /// A network that exists is not changed, so it must fit.
    fn find_existing(&mut self, api: &Api) -> anyhow::Result<()> {
        let all = list(api, "networks", &format!("provider:physical_network={}", self.physical))?;
        let Some(found) = all.iter().find(|it| it["provider:segmentation_id"] == json!(self.vlan)) else {
            return Ok(());
        };
        let id = text_at(found, "/id")?;
        self.name = text_at(found, "/name")?;
        let subnets = list(api, "subnets", &format!("network_id={id}"))?;
        let fits = match &self.subnet {
            Some(wanted) => {
                subnets.iter().all(|it| it["cidr"] != json!(wanted.cidr) || it["allocation_pools"] == wanted.to_pools())
            }
            None => subnets.is_empty(),
        };
        ensure!(
            fits && (found["shared"] == true || !self.is_shared),
            "the network {} exists with other addresses, or is not shared: change it with `openstack network set` and \
             `openstack subnet set`",
            self.name
        );
        self.existing = Some(id);
        Ok(())
    }

    pub(super) fn describe(&self) -> String {
        let state = if self.existing.is_some() { "exists" } else { "is created" };
        let tag = self.vlan.map_or("untagged".to_owned(), |vlan| format!("VLAN {vlan}"));
        let users = if self.is_shared { ", for all projects" } else { "" };
        let addresses =
            self.subnet.as_ref().map_or("the site's DHCP server assigns its addresses".to_owned(), |subnet| {
                let gateway =
                    subnet.gateway.map_or("no gateway".to_owned(), |gateway| format!("the gateway {gateway}"));
                format!(
                    "servers get {} to {} in {}, with {gateway}",
                    subnet.range.first, subnet.range.last, subnet.cidr
                )
            });
        format!("the network {} {state}, {tag}{users}: {addresses}\n", self.name)
    }

    /// Creates the missing parts, and returns the network's id.
    pub(super) fn create(&self, api: &Api) -> anyhow::Result<String> {
        let attributes = json!({
            "name": self.name, "mtu": self.mtu, "shared": self.is_shared, "router:external": self.is_shared && self.subnet.is_some(),
            "provider:network_type": if self.vlan.is_some() { "vlan" } else { "flat" },
            "provider:physical_network": self.physical, "provider:segmentation_id": self.vlan,
        });
        let id = self.existing.clone().map_or_else(|| create(api, "network", &attributes), Ok)?;
        if let Some(subnet) = &self.subnet
            && !list(api, "subnets", &format!("network_id={id}"))?.iter().any(|it| it["cidr"] == json!(subnet.cidr))
        {
            let attributes = json!({
                "name": self.name, "network_id": id, "cidr": subnet.cidr, "ip_version": if subnet.range.first.is_ipv4() { 4 } else { 6 },
                "gateway_ip": subnet.gateway, "dns_nameservers": subnet.nameservers, "allocation_pools": subnet.to_pools(),
            });
            create(api, "subnet", &attributes)?;
        }
        self.create_security_group(api)?;
        Ok(id)
    }

    /// The group `default` admits nothing from outside, and is its project's decision.
    fn create_security_group(&self, api: &Api) -> anyhow::Result<()> {
        let description = "Ping and SSH, created by `mainstay lan connect`";
        let groups = list(api, "security-groups", &format!("project_id={}", api.project))?;
        let id = match groups.iter().find(|group| group["name"] == self.name) {
            Some(group) if group["description"] != description => return Ok(()),
            Some(group) => text_at(group, "/id")?,
            None => create(api, "security_group", &json!({ "name": self.name, "description": description }))?,
        };
        let is_ipv6 = self.subnet.as_ref().is_some_and(|subnet| subnet.range.first.is_ipv6());
        for (protocol, port) in [(if is_ipv6 { "ipv6-icmp" } else { "icmp" }, None), ("tcp", Some(22))] {
            let rule = json!({ "security_group_rule": {
                "security_group_id": id, "direction": "ingress", "ethertype": if is_ipv6 { "IPv6" } else { "IPv4" },
                "protocol": protocol, "port_range_min": port, "port_range_max": port,
            }});
            let response =
                api.call(ureq::http::Method::POST, Service::Network, "/security-group-rules", Some(&rule))?;
            // An earlier run has created it.
            if response.status != 409 {
                response.into_result()?;
            }
        }
        Ok(())
    }
}

fn list(api: &Api, collection: &str, query: &str) -> anyhow::Result<Vec<Value>> {
    let response = api.get(Service::Network, &format!("/{collection}?{query}"))?;
    Ok(response[collection.replace('-', "_")].as_array().cloned().unwrap_or_default())
}

fn create(api: &Api, kind: &str, attributes: &Value) -> anyhow::Result<String> {
    let path = format!("/{}s", kind.replace('_', "-"));
    text_at(&api.post(Service::Network, &path, &json!({ kind: attributes }))?, &format!("/{kind}/id"))
}
