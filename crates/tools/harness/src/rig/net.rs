//! The network of a rig: a switch and its hosts, each a namespace with its own address.
//!
//! The switch is a namespace too, so that this machine's firewall rules do not affect its traffic; this machine is
//! attached like one more host. Packets are dropped silently at the host's end of its link, as with a broken cable.

use std::net::Ipv4Addr;
use std::process::{Command, Stdio};

use crate::Partition;

/// The last octet of this machine's address.
pub(super) const MACHINE: u8 = 1;

/// The switch and its links. Dropping it has no effect; [`Net::remove`] removes it.
#[derive(Clone, Debug)]
pub struct Net {
    /// Distinguishes its devices from those of other rigs.
    number: u8,
}

impl Net {
    /// Creates the network `number`, after removing any leftovers of an earlier one.
    ///
    /// # Panics
    /// If not run as root, which network namespaces require.
    pub fn create(number: u8) -> Net {
        assert!(rustix::process::geteuid().is_root(), "creating hosts requires root");
        let net = Net { number };
        net.remove();
        let switch = net.switch();
        ip(&["netns", "add", &switch]);
        ip(&["-n", &switch, "link", "add", "bridge", "type", "bridge", "forward_delay", "0"]);
        ip(&["-n", &switch, "link", "set", "bridge", "up"]);
        let near = format!("msq{number}");
        ip(&["link", "add", &near, "type", "veth", "peer", "name", "machine", "netns", &switch]);
        ip(&["-n", &switch, "link", "set", "machine", "master", "bridge", "up"]);
        ip(&["address", "add", &format!("{}/24", net.address(MACHINE)), "dev", &near]);
        ip(&["link", "set", &near, "up"]);
        net
    }

    /// A handle to the existing network `number`.
    pub fn of(number: u8) -> Net {
        Net { number }
    }

    /// The number that distinguishes it from other networks.
    pub fn number(&self) -> u8 {
        self.number
    }

    /// Plugs in a host.
    pub fn plug(&self, host: &str, octet: u8) {
        let (switch, namespace) = (self.switch(), self.namespace(host));
        ip(&["netns", "add", &namespace]);
        ip(&["-n", &switch, "link", "add", host, "type", "veth", "peer", "name", "eth0", "netns", &namespace]);
        ip(&["-n", &switch, "link", "set", host, "master", "bridge", "up"]);
        ip(&["-n", &namespace, "address", "add", &format!("{}/24", self.address(octet)), "dev", "eth0"]);
        ip(&["-n", &namespace, "link", "set", "eth0", "up"]);
        ip(&["-n", &namespace, "link", "set", "lo", "up"]);
    }

    /// Removes a host's link and namespace, with all devices in it.
    pub fn unplug(&self, host: &str) {
        // A namespace and its link may outlive its name for a moment.
        ip(&["-n", &self.switch(), "link", "delete", host]);
        ip(&["netns", "delete", &self.namespace(host)]);
    }

    /// The address with this last octet.
    pub fn address(&self, octet: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 214, self.number, octet)
    }

    /// The namespace of a host.
    pub fn namespace(&self, host: &str) -> String {
        format!("msq{}-{host}", self.number)
    }

    fn switch(&self) -> String {
        self.namespace("switch")
    }

    /// Sets a host's link up or down.
    pub fn cable(&self, host: &str, plugged: bool) {
        ip(&["-n", &self.switch(), "link", "set", host, if plugged { "up" } else { "down" }]);
    }

    /// Makes the switch silently drop a host's packets that are larger than `mtu`.
    pub fn limit_mtu(&self, host: &str, mtu: u32) {
        ip(&["-n", &self.switch(), "link", "set", host, "mtu", &mtu.to_string()]);
    }

    /// Silently drops packets between `host` and `others`, replacing any earlier partition of `host`.
    pub fn partition(&self, host: &str, cut: Partition, others: &[Ipv4Addr]) {
        self.heal(host);
        let all: Vec<String> = others.iter().map(Ipv4Addr::to_string).collect();
        let all = all.join(", ");
        let lost = |which, side: &str| match cut == Partition::Both || cut == which {
            true if !all.is_empty() => format!("ip {side} {{ {all} }} drop;"),
            true | false => String::new(),
        };
        let rules = format!(
            "table inet cut {{\nchain in {{ type filter hook input priority 0; {} }}\n\
             chain out {{ type filter hook output priority 0; {} }}\n}}",
            lost(Partition::In, "saddr"),
            lost(Partition::Out, "daddr")
        );
        run("ip", &["netns", "exec", &self.namespace(host), "nft", &rules]);
    }

    /// Stops dropping packets of `host`.
    pub fn heal(&self, host: &str) {
        let namespace = self.namespace(host);
        // This fails if there was no partition.
        let _nothing_was_cut = quiet("ip", &["netns", "exec", &namespace, "nft", "delete table inet cut"]);
    }

    /// Removes the switch and every host's namespace and link.
    pub fn remove(&self) {
        let own = format!("msq{}-", self.number);
        let _not_there = quiet("ip", &["link", "delete", &format!("msq{}", self.number)]);
        let namespaces = std::fs::read_dir("/run/netns").into_iter().flatten().flatten();
        for name in namespaces.map(|entry| entry.file_name().to_string_lossy().into_owned()) {
            if name.starts_with(&own) {
                // An open handle keeps the namespace alive, so its link is deleted separately.
                let _not_there = quiet("ip", &["-n", &name, "link", "delete", "eth0"]);
                let _gone = quiet("ip", &["netns", "delete", &name]);
            }
        }
    }
}

#[track_caller]
pub(super) fn ip(args: &[&str]) {
    run("ip", args);
}

#[track_caller]
fn run(program: &str, args: &[&str]) {
    if let Err(stderr) = quiet(program, args) {
        panic!("{program} {args:?}: {stderr}");
    }
}

fn quiet(program: &str, args: &[&str]) -> Result<(), String> {
    let output = Command::new(program).args(args).stdin(Stdio::null()).output();
    let output = output.expect("iproute2 and nft are installed");
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}
