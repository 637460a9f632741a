//! Enforces the node's [lease](driver::lease) in the kernel.
//!
//! A namespace with guests that need the lease has a table with a set of one expiring element. Without that element, the rules
//! drop all frames from those guests' taps, and a router's ARP packets for their floating IPs. The agent writes the rules, and
//! another process [renews](renew) the elements.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use driver::NetworkId;

use crate::error::NetError;
use crate::netlink::elements::{Change, Element, Family};
use crate::{Config, netns, nft};

/// The directory of the lease's state. It exists on a host whose unit `mainstay-lease` has run.
pub const DIR: &str = "/run/mainstay-lease";
/// The expiry, in milliseconds since the boot.
const DEADLINE_FILE: &str = "/run/mainstay-lease/deadline";
const TABLE: &str = "lease";
const SET: &str = "valid";
/// A rule must look up a property of the packet, and this one is always zero.
const HAS_EXPIRED: &str = "meta mark & 0 != @valid";
/// Before the flow cache, and before the kernel passes tagged frames to the devices of subports.
const TAP_PRIORITY: i32 = -600;

/// The time since the boot, including a suspension of the host.
pub fn read_uptime() -> io::Result<Duration> {
    let text = std::fs::read_to_string("/proc/uptime")?;
    let seconds = text.split(' ').next().and_then(|seconds| seconds.parse().ok()).ok_or(io::ErrorKind::InvalidData)?;
    Ok(Duration::from_secs_f64(seconds))
}

/// The time until the lease expires. Zero if that is unknown.
pub fn read_remaining() -> Duration {
    let deadline = std::fs::read_to_string(DEADLINE_FILE).ok().and_then(|text| text.parse().ok());
    let deadline = Duration::from_millis(deadline.unwrap_or_default());
    deadline.saturating_sub(read_uptime().unwrap_or(Duration::MAX))
}

/// Makes the lease expire at this [uptime](read_uptime), in all namespaces of the node.
pub fn renew(config: &Config, deadline: Duration) -> Result<(), NetError> {
    let staged = format!("{DEADLINE_FILE}.new");
    let stored = std::fs::write(&staged, deadline.as_millis().to_string());
    stored.and_then(|()| std::fs::rename(staged, DEADLINE_FILE)).map_err(NetError::io("store the lease"))?;
    let tag = crate::node::parse_tag(config)?;
    let mut result = Ok(());
    for namespace in netns::list()? {
        let family = match tag.network_of(&namespace) {
            Some(_) => Family::Netdev,
            None if namespace.starts_with(&tag.router_prefix()) => Family::Arp,
            None => continue,
        };
        match netns::enter(Some(&namespace), || write_element(family, deadline)) {
            // It has no such guest, or is being removed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            written => result = result.and(written.map_err(NetError::io(format!("renew the lease in {namespace}")))),
        }
    }
    result
}

fn write_element(family: Family, deadline: Duration) -> io::Result<()> {
    loop {
        let begun = read_uptime()?;
        let remaining = deadline.saturating_sub(begun);
        let mut change = Change::of(TABLE);
        change.select(family).clear(SET);
        // A timeout of zero would mean none.
        let element = Element::of(&[&[0; 4]]).with_timeout(remaining);
        change.add(SET, (remaining.as_millis() > 0).then_some(element));
        change.apply()?;
        // The timeout is relative, so a pause of this process has extended it.
        if remaining.is_zero() || read_uptime()?.saturating_sub(begun) < Duration::from_millis(500) {
            return Ok(());
        }
    }
}

/// Replaces the rule of a chain in a namespace's table.
fn write_chain(namespace: &str, family: Family, chain: &str, hook: &str, rule: Option<&str>) -> Result<(), NetError> {
    let table = format!("{family} {TABLE}");
    let mut script = format!(
        "table {table} {{\n  set {SET} {{ type mark; flags timeout; }}\n  chain {chain} {{ type filter hook {hook}; }}\n}}\n\
         flush chain {table} {chain}\n"
    );
    script += &match rule {
        Some(rule) => format!("add rule {table} {chain} {rule} {HAS_EXPIRED} drop\n"),
        None => format!("delete chain {table} {chain}\n"),
    };
    // A new table must not wait for the next renewal.
    let remaining = read_remaining().as_millis();
    if remaining > 0 {
        script += &format!("add element {table} {SET} {{ 0 timeout {remaining}ms }}\n");
    }
    nft::apply(Some(namespace), &script)
}

/// Sets whether an existing tap needs the lease.
pub(crate) fn guard_tap(namespace: &str, tap: &str, needs_lease: bool) -> Result<(), NetError> {
    let hook = format!("ingress device \"{tap}\" priority {TAP_PRIORITY}");
    write_chain(namespace, Family::Netdev, &format!("from_{tap}"), &hook, needs_lease.then_some(""))
}

/// Sets the floating IPs of a network for which a router needs the lease.
pub(crate) fn guard_floating_ips(
    namespace: &str,
    network: NetworkId,
    addresses: &BTreeSet<Ipv4Addr>,
) -> Result<(), NetError> {
    let listed: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    let rule = (!listed.is_empty()).then(|| format!("arp saddr ip {{ {} }}", listed.join(", ")));
    write_chain(namespace, Family::Arp, &format!("of_{}", network.simple()), "output priority -10", rule.as_deref())
}
