//! Protects the kernel's neighbour tables (ARP and NDP), which all network namespaces of a host share.
//!
//! A router creates an entry for each next hop that it forwards to, even if that address is unused. By default the host
//! has 1,024 entries, so a scan of one subnet would cost other tenants and the host their packets. The agent therefore
//! raises the limits, and each router forwards to a bounded number of next hops at a time.

use std::io;
use std::path::Path;

use super::tables::Table;
use crate::names::ROUTER_OVERLAY;

/// The least hard and soft limit, in the order in which they are raised. `gc_thresh1` only keeps unused entries.
const THRESHOLDS: [(&str, u64); 2] = [("gc_thresh3", 131_072), ("gc_thresh2", 65_536)];
/// The next hops of one router on one node, for each address family.
pub(crate) const NEXT_HOPS_MAX: usize = 4096;
/// How long an idle next hop counts. The kernel can reclaim its entry after 5 s.
const NEXT_HOP_SECONDS: u32 = 10;

/// Raises the limits below `sysctls`, which is `/proc/sys/net`. Returns a warning for each limit that stays too low.
pub(crate) fn raise_thresholds(sysctls: &Path) -> Vec<String> {
    let mut warnings = Vec::new();
    for family in ["ipv4", "ipv6"] {
        for (name, least) in THRESHOLDS {
            if let Err(error) = raise(&sysctls.join(family).join("neigh/default").join(name), least) {
                warnings.push(format!(
                    "cannot raise net.{family}.neigh.default.{name} ({error}), so the neighbour table may overflow: set \
                     it to at least {least} on the host"
                ));
            }
        }
    }
    warnings
}

fn raise(file: &Path, least: u64) -> io::Result<()> {
    let current: u64 = match std::fs::read_to_string(file) {
        Ok(text) => text.trim().parse().map_err(io::Error::other)?,
        // Only the host's own network namespace has the file, and only for families that the kernel supports.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    if current < least { std::fs::write(file, least.to_string()) } else { Ok(()) }
}

/// The rules that drop packets for further next hops while a router has [`NEXT_HOPS_MAX`]. A next hop in use keeps its
/// element. Those on the overlay have permanent entries, which the kernel does not count.
pub(super) fn table() -> Table {
    let families = [("ip", "ipv4"), ("ip6", "ipv6")];
    let mut text = String::new();
    for (family, protocol) in families {
        text += &format!(
            "  set next_hops_{family} {{ type {protocol}_addr; flags dynamic,timeout; timeout {NEXT_HOP_SECONDS}s; \
             size {NEXT_HOPS_MAX}; }}\n"
        );
    }
    // After the other filters, so that packets which they drop do not count.
    text += "  chain limiting {\n    type filter hook forward priority 100; policy drop;\n";
    text += &format!("    oifname {ROUTER_OVERLAY} accept\n");
    for (family, protocol) in families {
        text += &format!("    meta nfproto {protocol} update @next_hops_{family} {{ rt {family} nexthop }} accept\n");
    }
    Table::new("inet neighbours", text + "  }\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thresholds_are_only_raised_and_may_be_absent() {
        let sysctls = std::env::temp_dir().join(format!("mainstay-sysctls-{}", std::process::id()));
        let file = |name: &str| sysctls.join("ipv4/neigh/default").join(name);
        std::fs::create_dir_all(file("")).unwrap();
        std::fs::write(file("gc_thresh2"), "512\n").unwrap();
        std::fs::write(file("gc_thresh3"), "1000000\n").unwrap();
        assert_eq!(raise_thresholds(&sysctls), Vec::<String>::new());
        let values = ["gc_thresh2", "gc_thresh3"].map(|name| std::fs::read_to_string(file(name)).unwrap());
        assert_eq!(values, ["65536", "1000000\n"]);
        assert!(!sysctls.join("ipv6").exists());

        // This sysctl holds a small number, and not even root may write it.
        std::fs::remove_file(file("gc_thresh3")).unwrap();
        std::os::unix::fs::symlink("/proc/sys/kernel/cap_last_cap", file("gc_thresh3")).unwrap();
        let warnings = raise_thresholds(&sysctls);
        std::fs::remove_dir_all(&sysctls).unwrap();
        assert!(matches!(&warnings[..], [one] if one.contains("net.ipv4.neigh.default.gc_thresh3")), "{warnings:?}");
    }
}
