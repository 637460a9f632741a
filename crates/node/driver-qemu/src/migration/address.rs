//! The node's address in the migration network.

use std::net::{IpAddr, Ipv6Addr};

use qemu::{Result, refused};

use super::policy::MigrationNetwork;

/// The lowest of the node's addresses in `network`, IPv4 first. `end` names the node in the error.
pub(super) fn own_address(network: &MigrationNetwork, end: &str) -> Result<IpAddr> {
    // A file is missing if the kernel lacks the protocol.
    let read = |name| std::fs::read_to_string(format!("/proc/net/{name}")).unwrap_or_default();
    let (v4, v6) = (read("fib_trie"), read("if_inet6"));
    addresses(&v4, &v6).filter(|address| (network.contains)(*address)).min().ok_or_else(|| {
        refused!(
            "the {end} has no address in migration.network ({}): add one, or change the setting for this node",
            network.text
        )
    })
}

/// The local addresses in the kernel's two lists, except those that are usable only with an interface name.
fn addresses<'a>(fib_trie: &'a str, if_inet6: &'a str) -> impl Iterator<Item = IpAddr> + 'a {
    let mut leaf: Option<IpAddr> = None;
    let v4 = fib_trie.lines().map(str::trim).filter_map(move |line| {
        if let Some(address) = line.strip_prefix("|-- ") {
            leaf = address.parse().ok();
        }
        leaf.filter(|_| line == "/32 host LOCAL")
    });
    let v6 = if_inet6.lines().filter_map(|line| u128::from_str_radix(line.split(' ').next()?, 16).ok());
    v4.chain(v6.map(Ipv6Addr::from_bits).filter(|address| !address.is_unicast_link_local()).map(IpAddr::V6))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_addresses_are_listed() {
        let v4 = "Local:\n +-- 10.9.0.0/24 2 0 2\n  |-- 10.9.0.0\n   /24 link UNICAST\n  |-- 10.9.0.7\n   /32 link UNICAST\n   \
                  /32 host LOCAL\n  |-- 10.9.0.255\n   /32 link BROADCAST\n  |-- 127.0.0.0\n   /8 host LOCAL\n";
        let v6 =
            "fe800000000000000000000000000001 02 40 20 80 eth0\nfd000000000000000000000000000007 02 40 00 80 eth0\n";
        assert_eq!(addresses(v4, v6).map(|address| address.to_string()).collect::<Vec<_>>(), ["10.9.0.7", "fd00::7"]);
    }
}
