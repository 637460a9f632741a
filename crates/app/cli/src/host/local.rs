//! This machine: its name, its address and its homes.

use std::fs::File;
use std::io::Write;
use std::net::{IpAddr, UdpSocket};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, bail, ensure};
pub use daemon::ceph::NODE_HOME;
use daemon::home::{Home, INSTALLED};
use daemon::lan::change::{self, Progress};
use ipnet::IpNet;
use serde_json::Value;

use crate::args::host::{parse_address, parse_name};
use crate::env_file::EnvFile;
pub use crate::env_file::SETTINGS_DIR;

const HOST_FILE: &str = "host.env";
const LOCK_FILE: &str = "/run/mainstay-host.lock";

/// The name and the address of a host.
#[derive(Clone, Debug)]
pub struct LocalHost {
    pub name: String,
    pub address: IpAddr,
}

impl LocalHost {
    /// Reads those of a host that is set up, with these commands or by hand.
    pub fn read() -> anyhow::Result<LocalHost> {
        let address =
            read_address()?.context("this machine is not set up as a host: run `mainstay host setup` first")?;
        Ok(LocalHost { name: read_name()?.map_or_else(read_hostname, Ok)?, address })
    }

    /// Writes the variables of the units, with the name of the host's node if it has one.
    pub fn write(&self, node: Option<&str>) -> anyhow::Result<()> {
        let mut file = EnvFile::open(HOST_FILE)?;
        // The units append a port to it.
        let address = if self.address.is_ipv6() { format!("[{}]", self.address) } else { self.address.to_string() };
        file.set("ADDRESS", &address);
        file.set("HOST", &self.name);
        if let Some(node) = node {
            file.set("NODE", node);
        }
        file.save()
    }
}

/// Announces a step. A closed terminal must not interrupt the command.
pub fn report(step: &str) {
    let _closed = writeln!(std::io::stderr(), "{step}");
}

/// Excludes other commands that change this host, until the file is closed.
pub fn lock() -> anyhow::Result<File> {
    let file = File::create(LOCK_FILE).with_context(|| format!("cannot create {LOCK_FILE}"))?;
    if file.try_lock().is_err() {
        report("waiting for another `mainstay host` command on this machine");
        file.lock().with_context(|| format!("cannot lock {LOCK_FILE}"))?;
    }
    Ok(file)
}

/// Opens the home in `dir`, if it is complete.
pub fn find_home(dir: impl AsRef<Path>) -> anyhow::Result<Option<Home>> {
    dir.as_ref().join("cell.json").exists().then(|| Home::open(dir.as_ref())).transpose()
}

pub fn open_control_home() -> anyhow::Result<Home> {
    find_home(INSTALLED)?.context("this machine is not a control host: run this on one, or `mainstay host setup` first")
}

/// Returns the name with which this host's node has joined.
pub fn find_node_name() -> anyhow::Result<Option<String>> {
    Ok(find_home(NODE_HOME)?.and_then(|home| home.cell.joined).map(|joined| joined.name))
}

pub fn read_hostname() -> anyhow::Result<String> {
    parse_name(&rustix::system::uname().nodename().to_string_lossy())
        .context("the hostname cannot be used, so give --name")
}

/// Returns the name that an earlier command has written.
pub fn read_name() -> anyhow::Result<Option<String>> {
    Ok(EnvFile::open(HOST_FILE)?.get("HOST"))
}

fn read_address() -> anyhow::Result<Option<IpAddr>> {
    // The file of a service overrides the host's.
    for name in ["control.env", "agent.env", HOST_FILE] {
        if let Some(text) = EnvFile::open(name)?.get("ADDRESS") {
            return parse_address(&text)
                .map(Some)
                .with_context(|| format!("ADDRESS in {SETTINGS_DIR}/{name} is invalid"));
        }
    }
    Ok(None)
}

/// Chooses this host's address: the given one, the configured one, or else the one from which it reaches `peer`.
pub fn choose_address(given: Option<IpAddr>, peer: Option<IpAddr>) -> anyhow::Result<IpAddr> {
    let configured = read_address()?;
    if let Some(configured) = configured.filter(|configured| given.is_some_and(|given| given != *configured)) {
        let is_in_use =
            [super::units::CONTROL, super::units::AGENT, super::units::ETCD].into_iter().any(super::units::is_active);
        ensure!(
            !is_in_use,
            "the services of this host run at {configured}, and this command does not change that: run `mainstay host set-address IP`"
        );
    }
    let address = given.or(configured).or_else(|| find_source(peer?)).map_or_else(detect_address, Ok)?;
    find_interface(address)?;
    Ok(address)
}

/// Returns the source address of the route to `peer`. No packet is sent.
fn find_source(peer: IpAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind(if peer.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
    socket.connect((peer, 9)).ok()?;
    socket.local_addr().ok().map(|own| own.ip())
}

fn detect_address() -> anyhow::Result<IpAddr> {
    // Documentation addresses are unassigned, so only a default route matches them.
    if let Some(address) = ["192.0.2.1", "2001:db8::1"].into_iter().find_map(|far| find_source(far.parse().ok()?)) {
        return Ok(address);
    }
    let mut candidates = list_interfaces(&["up", "scope", "global"])?;
    // A cell's own devices have these prefixes: the bridge of `mainstay up`, and the tunnels.
    candidates.retain(|interface| !["mainstay-", "ms"].iter().any(|prefix| interface.name.starts_with(prefix)));
    // An address without a subnet is a virtual IP.
    candidates.retain(|interface| interface.network.prefix_len() < interface.network.max_prefix_len());
    match candidates.as_slice() {
        [only] => Ok(only.network.addr()),
        all => {
            bail!("this host has no default route, and these addresses: {}. Choose one with --address", describe(all))
        }
    }
}

/// A network interface with one of its addresses.
#[derive(Clone, Debug)]
pub struct Interface {
    pub name: String,
    pub mtu: u32,
    /// The address with its prefix length.
    pub network: IpNet,
}

pub fn find_interface(address: IpAddr) -> anyhow::Result<Interface> {
    let has_address = |interface: &&Interface| interface.network.addr() == address;
    // A change of the LAN outlasts the command that began it, and the address is briefly on neither the NIC nor the bridge.
    let all = steps::wait_for("this host's address", crate::lan::CHANGE_TIMEOUT, || {
        let is_changing = change::read_progress() == Progress::Pending;
        let all = list_interfaces(&[])?;
        let is_moving = is_changing && !all.iter().any(|interface| has_address(&interface));
        Ok(if is_moving { Err("it is moving to the bridge".to_owned()) } else { Ok(all) })
    })?;
    let found = all.iter().find(has_address).cloned();
    found.with_context(|| {
        format!("{address} is not an address of this host, which has {}. Choose one with --address", describe(&all))
    })
}

fn describe(interfaces: &[Interface]) -> String {
    let all: Vec<String> = interfaces.iter().map(|it| format!("{} on {}", it.network.addr(), it.name)).collect();
    if all.is_empty() { "none".to_owned() } else { all.join(", ") }
}

fn list_interfaces(filter: &[&str]) -> anyhow::Result<Vec<Interface>> {
    let output = Command::new("ip").args(["-json", "address", "show"]).args(filter).output();
    let output = output.context("cannot run ip: apt-get install iproute2")?;
    let links: Vec<Value> = serde_json::from_slice(&output.stdout).context("cannot list this host's addresses")?;
    let mut interfaces = Vec::new();
    for link in &links {
        interfaces
            .extend(link["addr_info"].as_array().into_iter().flatten().filter_map(|info| parse_interface(link, info)));
    }
    Ok(interfaces)
}

fn parse_interface(link: &Value, address: &Value) -> Option<Interface> {
    Some(Interface {
        name: link["ifname"].as_str()?.to_owned(),
        mtu: link["mtu"].as_u64()?.try_into().ok()?,
        network: format!("{}/{}", address["local"].as_str()?, address["prefixlen"]).parse().ok()?,
    })
}
