//! Runs `ip` and `nft`, and parses their output.
//!
//! Changes go through `ip -batch` and `nft -f`: one process for many changes, and for `nft` one transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use serde::Deserialize;
use serde_json::Value;

use crate::error::NetError;
use crate::names::{METADATA_V6, Mac};
use crate::netlink::NetlinkSocket;
use crate::netns;
use crate::programs::run;
use crate::sys::{has_ipv6, in_namespace};

/// A device as `ip` shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) mac: String,
    pub(crate) mtu: u32,
    pub(crate) up: bool,
    pub(crate) master: Option<String>,
    pub(crate) alias: Option<String>,
    /// Whether it is a bridge.
    pub(crate) is_bridge: bool,
    /// Its VLAN id, if it is a VLAN device.
    pub(crate) vlan: Option<u16>,
    /// Its parameters, if it is a VXLAN device.
    pub(crate) vxlan: Option<Vxlan>,
    /// Addresses with prefix lengths; of link-local IPv6 only that of the metadata service.
    pub(crate) addresses: BTreeSet<(IpAddr, u8)>,
}

/// The parameters of a VXLAN device.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Vxlan {
    /// The VNI.
    pub(crate) id: u32,
    /// This node's address.
    #[serde(alias = "local6")]
    pub(crate) local: IpAddr,
    /// The UDP port, the same on all nodes.
    pub(crate) port: u16,
}

impl Vxlan {
    /// The device of a node whose socket is at `own`.
    pub(crate) fn at(own: SocketAddr, id: u32) -> Vxlan {
        Vxlan { id, local: own.ip(), port: own.port() }
    }
}

/// An entry of a device's FDB.
#[derive(Deserialize)]
struct Entry {
    mac: String,
    dst: Option<IpAddr>,
    port: Option<u16>,
}

/// The devices of a namespace by name.
pub(crate) type Links = BTreeMap<String, Link>;

#[derive(Deserialize)]
struct RawLink {
    ifname: String,
    address: Option<String>,
    mtu: u32,
    flags: Vec<String>,
    master: Option<String>,
    ifalias: Option<String>,
    linkinfo: Option<RawKind>,
    #[serde(default)]
    addr_info: Vec<RawAddress>,
}

#[derive(Deserialize)]
struct RawKind {
    info_kind: Option<String>,
    info_data: Option<Value>,
}

impl RawKind {
    fn vlan(&self) -> Option<u16> {
        self.info_kind.as_ref().filter(|kind| *kind == "vlan")?;
        self.info_data.as_ref()?["id"].as_u64()?.try_into().ok()
    }

    fn vxlan(self) -> Option<Vxlan> {
        self.info_kind.filter(|kind| kind == "vxlan")?;
        serde_json::from_value(self.info_data?).ok()
    }
}

#[derive(Deserialize)]
struct RawAddress {
    local: Option<IpAddr>,
    prefixlen: Option<u8>,
}

/// A route as `ip` shows it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Route {
    pub(crate) dst: String,
    pub(crate) dev: Option<String>,
    pub(crate) gateway: Option<IpAddr>,
    pub(crate) metric: Option<u32>,
    /// `None` for the main table.
    pub(crate) table: Option<String>,
    /// `None` for a unicast route.
    #[serde(rename = "type")]
    pub(crate) kind: Option<String>,
}

/// A neighbour of a device as `ip` shows it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Neighbour {
    pub(crate) dst: IpAddr,
    #[serde(rename = "lladdr")]
    pub(crate) mac: Option<String>,
}

/// Runs `ip` with these arguments.
pub(crate) fn ip(arguments: &[&str]) -> Result<String, NetError> {
    run(None, "ip", arguments, "")
}

/// Loads a kernel module.
pub(crate) fn modprobe(module: &str) -> Result<(), NetError> {
    run(None, "modprobe", &[module], "").map(drop)
}

/// Runs lines of `ip` commands, in `namespace` or on the host; stops at the first that fails.
pub(crate) fn ip_batch(namespace: Option<&str>, lines: &[String]) -> Result<(), NetError> {
    if lines.is_empty() {
        return Ok(());
    }
    let mut input = lines.join("\n");
    input.push('\n');
    match run(namespace, "ip", &["-batch", "-"], &input) {
        Ok(_) => Ok(()),
        Err(NetError::Tool { stderr, .. }) => {
            Err(NetError::Tool { command: format!("ip -batch: {}", lines.join("; ")), stderr })
        }
        Err(other) => Err(other),
    }
}

/// Runs lines of `bridge` commands in `namespace`; stops at the first that fails.
pub(crate) fn bridge_batch(namespace: &str, lines: &[String]) -> Result<(), NetError> {
    if lines.is_empty() {
        return Ok(());
    }
    let input = lines.join("\n") + "\n";
    run(Some(namespace), "bridge", &["-batch", "-"], &input).map(drop)
}

/// A device's FDB: MAC addresses and their endpoints. `port` is the device's own UDP port; an entry shows a port only
/// if it differs.
pub(crate) fn forwarding(namespace: &str, device: &str, port: u16) -> Result<Vec<(Mac, SocketAddr)>, NetError> {
    let text = run(Some(namespace), "bridge", &["-j", "fdb", "show", "dev", device], "")?;
    let entries: Vec<Entry> = parse("bridge fdb show", &text)?;
    let read = |entry: &Entry| Some((Mac::any(&entry.mac)?, SocketAddr::new(entry.dst?, entry.port.unwrap_or(port))));
    Ok(entries.iter().filter_map(read).collect())
}

fn parse<T: for<'de> Deserialize<'de>>(command: &str, text: &str) -> Result<Vec<T>, NetError> {
    if text.trim().is_empty() {
        return Ok(Vec::new());
    }
    serde_json::from_str(text).map_err(|error| NetError::Tool {
        command: command.to_owned(),
        stderr: format!("cannot parse its output: {error}"),
    })
}

fn json<T: for<'de> Deserialize<'de>>(namespace: Option<&str>, arguments: &[&str]) -> Result<Vec<T>, NetError> {
    let text = run(namespace, "ip", arguments, "")?;
    parse(&format!("ip {}", arguments.join(" ")), &text)
}

/// The devices of `namespace`, or of the host.
pub(crate) fn links(namespace: Option<&str>) -> Result<Links, NetError> {
    let raw: Vec<RawLink> = json(namespace, &["-j", "-details", "address", "show"])?;
    Ok(raw.into_iter().map(|link| (link.ifname.clone(), link.into_link())).collect())
}

/// One device of `namespace`, or of the host. `None` if it does not exist.
pub(crate) fn link(namespace: Option<&str>, name: &str) -> Result<Option<Link>, NetError> {
    if !has_device(namespace, name)? {
        return Ok(None);
    }
    let found = json::<RawLink>(namespace, &["-j", "-details", "address", "show", "dev", name]);
    match found {
        Err(NetError::Tool { stderr, .. }) if stderr.contains("does not exist") => Ok(None),
        found => Ok(found?.into_iter().find(|link| link.ifname == name).map(RawLink::into_link)),
    }
}

/// Whether `namespace`, or the host, has a device of this name. A cheap pre-check, since most lookups miss.
fn has_device(namespace: Option<&str>, name: &str) -> Result<bool, NetError> {
    let look = || match NetlinkSocket::routing()?.ifindex(name) {
        Ok(_) => Ok(true),
        Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Ok(false),
        Err(error) => Err(error),
    };
    let found = match namespace {
        Some(namespace) => in_namespace(&netns::path(namespace), look),
        None => look(),
    };
    found.map_err(NetError::io(format!("look for the device {name}")))
}

impl RawLink {
    fn into_link(self) -> Link {
        let link_local = |address: &IpAddr| match address {
            IpAddr::V4(_) => false,
            IpAddr::V6(address) => address.is_unicast_link_local() && *address != METADATA_V6,
        };
        let addresses = self.addr_info.into_iter().filter_map(|address| address.local.zip(address.prefixlen));
        Link {
            mac: self.address.unwrap_or_default(),
            mtu: self.mtu,
            up: self.flags.iter().any(|flag| flag == "UP"),
            master: self.master,
            alias: self.ifalias.filter(|alias| !alias.is_empty()),
            is_bridge: self.linkinfo.as_ref().is_some_and(|info| info.info_kind.as_deref() == Some("bridge")),
            vlan: self.linkinfo.as_ref().and_then(RawKind::vlan),
            vxlan: self.linkinfo.and_then(RawKind::vxlan),
            addresses: addresses.filter(|(address, _)| !link_local(address)).collect(),
        }
    }
}

/// A device's permanent neighbour entries.
pub(crate) fn neighbours(namespace: &str, device: &str) -> Result<Vec<Neighbour>, NetError> {
    json(Some(namespace), &["-j", "neighbour", "show", "dev", device, "nud", "permanent"])
}

/// The routes of one family (`-4` or `-6`) in the main table, narrowed by `selection`.
pub(crate) fn routes(namespace: Option<&str>, family: &str, selection: &[&str]) -> Result<Vec<Route>, NetError> {
    if family == "-6" && !has_ipv6() {
        return Ok(Vec::new());
    }
    let mut arguments = vec!["-j", family, "route", "show"];
    arguments.extend_from_slice(selection);
    json(namespace, &arguments)
}

/// The priorities of the policy routing rules of one family (`-4` or `-6`).
pub(crate) fn rule_priorities(namespace: &str, family: &str) -> Result<Vec<u32>, NetError> {
    #[derive(Deserialize)]
    struct Rule {
        priority: u32,
    }
    let rules: Vec<Rule> = json(Some(namespace), &["-j", family, "rule", "show"])?;
    Ok(rules.into_iter().map(|rule| rule.priority).collect())
}

/// Applies rules in `namespace`, atomically.
pub(crate) fn nft(namespace: &str, ruleset: &str) -> Result<(), NetError> {
    run(Some(namespace), "nft", &["-f", "-"], ruleset).map(drop)
}

/// All nftables chains in `namespace`: the table's family and name, and the chain's name.
pub(crate) fn chains(namespace: &str) -> Result<Vec<(String, String)>, NetError> {
    let chains = nft_objects(&run(Some(namespace), "nft", &["-j", "list", "chains"], "")?, "chain")?;
    let name = |chain: &Value| {
        let [family, table, name] = ["family", "table", "name"].map(|part| chain[part].as_str());
        Some((format!("{} {}", family?, table?), name?.to_owned()))
    };
    Ok(chains.iter().filter_map(name).collect())
}

/// Applies rules on the host, atomically.
pub(crate) fn nft_on_host(ruleset: &str) -> Result<(), NetError> {
    run(None, "nft", &["-f", "-"], ruleset).map(drop)
}

/// The host's nftables tables of the `inet` family.
pub(crate) fn tables_of_host() -> Result<Vec<String>, NetError> {
    let tables = nft_objects(&run(None, "nft", &["-j", "list", "tables", "inet"], "")?, "table")?;
    Ok(tables.iter().filter_map(|table| Some(table["name"].as_str()?.to_owned())).collect())
}

/// The elements of a set in a table of the host, each with its parts.
pub(crate) fn elements(table: &str, set: &str) -> Result<Vec<Vec<Value>>, NetError> {
    let sets = nft_objects(&run(None, "nft", &["-j", "list", "set", "inet", table, set], "")?, "set")?;
    let elements = sets.iter().filter_map(|set| set["elem"].as_array()).flatten();
    Ok(elements.filter_map(|element| element["concat"].as_array().cloned()).collect())
}

/// The objects of one kind in the JSON output of `nft`.
fn nft_objects(answer: &str, kind: &str) -> Result<Vec<Value>, NetError> {
    let answer: Value = serde_json::from_str(answer).map_err(|error| NetError::Tool {
        command: "nft -j list".to_owned(),
        stderr: format!("cannot parse its output: {error}"),
    })?;
    let all = answer["nftables"].as_array().into_iter().flatten();
    Ok(all.filter_map(|thing| thing.get(kind).cloned()).collect())
}
