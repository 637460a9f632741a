//! The local bridge behind the cell's external network. The machine has the gateway address on it, so it reaches
//! floating IPs and servers reach it. Anything further depends on the machine's own forwarding.
//!
//! The bridge is identified by its name, which contains the cell's tag: `up` completes its setup after a crash or a
//! reboot, and `down` removes it. In an adopted cell, the agent sets it up.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail, ensure};
use ipnet::{IpNet, Ipv4Net};
use networks::address::overlap;

/// A handle to the bridge, which may not exist.
pub struct Bridge {
    name: String,
    mac: String,
}

impl Bridge {
    /// The bridge of the cell with this tag.
    pub fn of(tag: &str) -> Bridge {
        let mut mac = [0x02, b'm', 0, 0, 0, 0];
        mac[2..].iter_mut().zip(tag.bytes()).for_each(|(byte, of_tag)| *byte = of_tag);
        Bridge { name: format!("mainstay-{tag}"), mac: mac.map(|byte| format!("{byte:02x}")).join(":") }
    }

    /// The name of the bridge, and of its physical network.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Creates the bridge unless it exists.
    pub fn ensure(&self) -> anyhow::Result<()> {
        if !self.exists() {
            println!("creating the bridge {}", self.name);
            // A bridge without an explicit MAC address loses its address when its last port is removed.
            let add = ["link", "add", "name", &self.name, "address", &self.mac, "type", "bridge", "forward_delay", "0"];
            ip(&add)?;
        }
        ip(&["link", "set", "dev", &self.name, "up"]).map(drop)
    }

    /// Sets the bridge up for an agent. Guests need that agent even if this fails.
    pub fn restore(&self, gateway: Ipv4Net) {
        if let Err(error) = self.ensure().and_then(|()| self.set_address(gateway)) {
            tracing::error!(
                bridge = self.name,
                error = format!("{error:#}"),
                "cannot set up the local external network"
            );
            // `mainstay status` reports a missing bridge, but not one without its address.
            let _may_not_exist = self.remove();
        }
    }

    /// Whether no router is attached to the bridge.
    pub fn is_unused(&self) -> bool {
        fs::read_dir(self.device().join("brif")).is_ok_and(|mut ports| ports.next().is_none())
    }

    /// Makes `gateway` the bridge's only IPv4 address.
    pub fn set_address(&self, gateway: Ipv4Net) -> anyhow::Result<()> {
        let addresses = ip(&["-4", "-oneline", "address", "show", "dev", &self.name])?;
        if addresses.contains(&format!(" {gateway} ")) {
            return Ok(());
        }
        ip(&["-4", "address", "flush", "dev", &self.name])?;
        let range = IpNet::V4(gateway.trunc());
        if let Some(other) = node_net::reached_by_host()?.iter().find(|other| overlap(other, &range)) {
            bail!("floating IPs are in {range}, but this machine has another route to {other}: remove one of the two");
        }
        ip(&["address", "add", &gateway.to_string(), "dev", &self.name]).map(drop)
    }

    /// Removes the bridge if it exists.
    pub fn remove(&self) -> anyhow::Result<()> {
        if self.exists() { ip(&["link", "delete", "dev", &self.name]).map(drop) } else { Ok(()) }
    }

    fn exists(&self) -> bool {
        self.device().exists()
    }

    fn device(&self) -> PathBuf {
        Path::new("/sys/class/net").join(&self.name)
    }
}

/// Runs `ip` and returns its output.
fn ip(args: &[&str]) -> anyhow::Result<String> {
    let output = Command::new("ip").args(args).output().context("cannot run ip")?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "ip {} exited with {}: {}", args.join(" "), output.status, stderr.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cell_has_a_bridge_of_its_own() {
        let (one, other) = (Bridge::of("e1cc"), Bridge::of("a07"));
        assert_eq!((one.name(), &*one.mac), ("mainstay-e1cc", "02:6d:65:31:63:63"));
        assert_eq!((other.name(), &*other.mac), ("mainstay-a07", "02:6d:61:30:37:00"));
        assert!(one.name().len() <= 15, "Linux rejects longer names");
    }
}
