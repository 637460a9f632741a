//! Examines an address on this host's links: its interface, and its present user.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde_json::Value;
use world::World;

/// The time that a neighbour has to answer ARP or neighbour discovery.
const PROBE_WAIT: Duration = Duration::from_millis(500);
const DISCARD_PORT: u16 = 9;

/// Whether this host has the address. No packet is sent.
pub fn is_local(address: IpAddr) -> bool {
    // The source for an own address is that address. A bind would prove nothing with `ip_nonlocal_bind`.
    connect(address).and_then(|socket| socket.local_addr()).is_ok_and(|source| source.ip() == address)
}

fn connect(address: IpAddr) -> std::io::Result<UdpSocket> {
    let any: IpAddr = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect((address, DISCARD_PORT))?;
    Ok(socket)
}

/// The interface in whose subnet `address` is. Fails if the host already has the address.
pub fn find_interface(address: IpAddr) -> anyhow::Result<String> {
    choose_interface(&run_ip(&["route", "get", &address.to_string()])?)
}

fn choose_interface(route: &Value) -> anyhow::Result<String> {
    ensure!(route["type"] != "local", "this host already has that address: choose an unused one");
    ensure!(route["type"].is_null(), "it is reserved for broadcast or anycast: choose another address");
    let is_on_link = route["gateway"].is_null() && route["via"].is_null();
    let Some(name) = route["dev"].as_str().filter(|_| is_on_link) else {
        bail!("it is in no subnet of this host: choose an address in a subnet that all control hosts share");
    };
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    ensure!(is_plain, "keepalived cannot use the interface {name:?}: rename it");
    Ok(name.to_owned())
}

/// Fails if another machine on the link has the address.
pub async fn check_unused(world: &World, address: IpAddr, interface: &str) -> anyhow::Result<()> {
    let text = address.to_string();
    // A cached entry may be from a previous holder.
    run_ip(&["neighbour", "flush", "to", &text, "dev", interface])?;
    // The datagram makes the kernel resolve the address, which the other machine's firewall does not prevent. If this
    // host's firewall refuses it, the address counts as unused.
    let _refused = connect(address).and_then(|socket| socket.send(&[]));
    world.sleep(PROBE_WAIT).await;
    let neighbour = run_ip(&["neighbour", "show", "to", &text, "dev", interface, "nud", "reachable"])?;
    match neighbour["lladdr"].as_str() {
        Some(mac) => bail!("it is in use by the machine with the MAC address {mac}: choose an unused address"),
        None => Ok(()),
    }
}

/// The first entry that `ip` prints; null if there is none, as for an address without a route.
fn run_ip(arguments: &[&str]) -> anyhow::Result<Value> {
    let mut command = Command::new("ip");
    command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").arg("-json").args(arguments);
    let output = command.output().context("cannot run ip: install iproute2")?;
    let entries: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap_or_default();
    Ok(entries.into_iter().next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_foreign_on_link_address_has_an_interface() {
        assert_eq!(choose_interface(&json!({ "dev": "bond0.12" })).unwrap(), "bond0.12");
        for (route, cause) in [
            (json!({ "type": "local", "dev": "lo" }), "already has"),
            (json!({ "type": "broadcast", "dev": "eth0" }), "reserved"),
            (json!({ "gateway": "10.0.0.254", "dev": "eth0" }), "no subnet"),
            (Value::Null, "no subnet"),
            (json!({ "dev": "eth{0" }), "rename"),
        ] {
            assert!(choose_interface(&route).unwrap_err().to_string().contains(cause), "{route}");
        }
    }
}
