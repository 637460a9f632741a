//! The kernel's state of the host's interface to the LAN.

use std::net::IpAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{AUTO, BRIDGE, LanError, programs};

/// A NIC, a bond, a VLAN device or a bridge.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Nic {
    pub name: String,
    pub index: u64,
    pub mac: String,
    pub mtu: u32,
    /// Such as `bond`; empty for a NIC.
    pub kind: String,
    pub master: Option<String>,
    /// With prefix lengths. Without the virtual IP and addresses that IPv6 derives from the device.
    pub addresses: Vec<String>,
    /// Without those of the kernel and of router advertisements.
    pub routes: Vec<Route>,
    /// Whether it, or a port of it, is a VLAN device.
    pub is_tagged: bool,
    /// The ids of the VLAN devices on it and on its ports.
    pub vlans: Vec<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    pub is_ipv6: bool,
    pub to: String,
    pub gateway: Option<IpAddr>,
}

impl Nic {
    /// Reads `interface`, or the one with the host's address `own`. For a port of a bridge, it reads that bridge.
    pub fn find(interface: &str, own: IpAddr) -> Result<Nic, LanError> {
        let links = programs::list(&["-details", "address", "show"])?;
        let own_text = own.to_string();
        let is_wanted = |link: &&Value| match interface {
            "" | AUTO => list_addresses(link).any(|address| address["local"] == own_text),
            name => link["ifname"] == name,
        };
        let missing = || if matches!(interface, "" | AUTO) { format!("with {own}") } else { interface.to_owned() };
        let link = links.iter().find(is_wanted).ok_or_else(|| LanError::NoInterface(missing()))?;
        let is_its_bridge = |other: &&Value| other["ifname"] == link["master"] && kind_of(other) == "bridge";
        let link = links.iter().find(is_its_bridge).unwrap_or(link);
        let text = |key: &str| link[key].as_str().unwrap_or_default().to_owned();
        let name = text("ifname");
        let is_lasting = |address: &&Value| {
            let is_ipv4 = address["family"] == "inet";
            let is_virtual = address["prefixlen"] == if is_ipv4 { 32 } else { 128 };
            let is_derived = !is_ipv4 && address["dynamic"] == true;
            address["local"] == own_text || (address["scope"] == "global" && !is_virtual && !is_derived)
        };
        let format = |address: &Value| Some(format!("{}/{}", address["local"].as_str()?, address["prefixlen"]));
        let lower: Vec<&Value> = links.iter().filter(|other| other["master"] == name).chain([link]).collect();
        let vlans = links.iter().filter(|other| kind_of(other) == "vlan");
        let vlans = vlans.filter(|vlan| lower.iter().any(|parent| parent["ifname"] == vlan["link"]));
        Ok(Nic {
            index: link["ifindex"].as_u64().unwrap_or_default(),
            mac: if link["link_type"] == "ether" { text("address") } else { String::new() },
            mtu: read_number(&link["mtu"]).unwrap_or_default(),
            kind: kind_of(link).to_owned(),
            master: link["master"].as_str().map(str::to_owned),
            addresses: list_addresses(link).filter(is_lasting).filter_map(format).collect(),
            routes: read_routes(&name)?,
            is_tagged: lower.iter().any(|device| kind_of(device) == "vlan"),
            vlans: vlans.filter_map(|vlan| read_number(&vlan["linkinfo"]["info_data"]["id"])).collect(),
            name,
        })
    }

    pub fn is_bridge(&self) -> bool {
        self.kind == "bridge"
    }

    pub fn list_gateways(&self) -> Vec<IpAddr> {
        let mut gateways: Vec<IpAddr> = self.routes.iter().filter_map(|route| route.gateway).collect();
        gateways.dedup();
        gateways
    }

    pub(super) fn check_bridgeable(&self) -> Result<(), LanError> {
        let devices = Path::new("/sys/class/net");
        if let Some(master) = &self.master {
            return Err(LanError::Enslaved { nic: self.name.clone(), master: master.clone() });
        }
        let is_wired = !self.mac.is_empty() && !devices.join(&self.name).join("wireless").exists();
        if !is_wired || !["", "bond", "vlan", "veth"].contains(&self.kind.as_str()) {
            return Err(LanError::NotEthernet(self.name.clone()));
        }
        if devices.join(BRIDGE).exists() {
            return Err(LanError::BridgeExists(self.name.clone()));
        }
        Ok(())
    }
}

fn kind_of(link: &Value) -> &str {
    link["linkinfo"]["info_kind"].as_str().unwrap_or_default()
}

fn list_addresses(link: &Value) -> impl Iterator<Item = &Value> {
    link["addr_info"].as_array().into_iter().flatten()
}

fn read_number(value: &Value) -> Option<u32> {
    value.as_u64()?.try_into().ok()
}

/// The routes of the main table. The default routes come first.
fn read_routes(device: &str) -> Result<Vec<Route>, LanError> {
    let mut routes = Vec::new();
    for (family, is_ipv6) in [("-4", false), ("-6", true)] {
        // A kernel without IPv6 lists nothing.
        for route in programs::list(&[family, "route", "show", "dev", device])? {
            if route["protocol"] != "kernel" && route["protocol"] != "ra" {
                let to = route["dst"].as_str().unwrap_or_default().to_owned();
                routes.push(Route { is_ipv6, to, gateway: route["gateway"].as_str().and_then(|it| it.parse().ok()) });
            }
        }
    }
    routes.sort_by_key(|route| route.to != "default");
    Ok(routes)
}

/// The host's DNS servers, without a local stub.
pub fn list_nameservers() -> Vec<IpAddr> {
    let files = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];
    let parse = |text: String| -> Vec<IpAddr> {
        let servers = text.lines().filter_map(|line| line.strip_prefix("nameserver")?.trim().parse::<IpAddr>().ok());
        servers.filter(|server| !server.is_loopback()).collect()
    };
    let texts = files.into_iter().filter_map(|file| std::fs::read_to_string(file).ok());
    texts.map(parse).find(|servers| !servers.is_empty()).unwrap_or_default()
}
