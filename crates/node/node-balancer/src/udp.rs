//! UDP listeners and `allowed_cidrs`, as one nftables table in the balancer's namespace.
//!
//! The first datagram of a flow chooses a member, and connection tracking translates the rest in both directions. A
//! change replaces all rules in one transaction, and retains the counters and sets that are still needed. The table
//! contains addresses, numbers and ids, but no text of tenants.

mod flows;
mod nft;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use node_spec::balancer::{
    Algorithm, BalancerSpec, Listener, ListenerId, ListenerProtocol, ListenerStats, Member, Persistence, Pool,
    PoolProtocol,
};
use qemu::{Context, Result};

use self::flows::{Conntrack, Flow};
use self::nft::TABLE;
use crate::health::{CheckStates, enabled_members, is_failed};
use crate::namespace::Namespace;

/// For how long a client stays with its member after its last new flow, as in Octavia.
const PERSISTENCE_SECONDS: u32 = 360;

/// An IP version.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Family {
    /// The keyword of its header, and its name.
    header: &'static str,
    name: &'static str,
}

const V4: Family = Family { header: "ip", name: "ipv4" };
const V6: Family = Family { header: "ip6", name: "ipv6" };

impl Family {
    fn of(address: IpAddr) -> Family {
        if address.is_ipv4() { V4 } else { V6 }
    }
}

/// The desired table.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct Ruleset {
    /// The bodies of its counters, sets and chains, by type and name.
    objects: BTreeMap<(&'static str, String), Vec<String>>,
    /// The members that may retain their flows, by the address of each enabled listener.
    targets: BTreeMap<SocketAddr, BTreeSet<SocketAddr>>,
    has_filters: bool,
}

fn udp_listeners(spec: &BalancerSpec) -> impl Iterator<Item = &Listener> {
    spec.listeners.iter().filter(|listener| listener.protocol == ListenerProtocol::Udp)
}

fn healthy_members<'a>(pool: &'a Pool, states: &CheckStates) -> Vec<&'a Member> {
    enabled_members(pool).filter(|member| !is_failed(states, member)).collect()
}

fn counter(what: &str, listener: ListenerId) -> String {
    format!("{what}_{}", listener.simple())
}

fn greatest_common_divisor(a: u32, b: u32) -> u32 {
    if b == 0 { a } else { greatest_common_divisor(b, a % b) }
}

impl Ruleset {
    pub(crate) fn of(spec: &BalancerSpec, states: &CheckStates) -> Ruleset {
        let mut rules = Ruleset::default();
        rules.rule("admit", "type filter hook prerouting priority -110; policy accept;".into());
        rules.rule("balance", "type nat hook prerouting priority -100; policy accept;".into());
        // The namespace must not route between its networks.
        rules.rule("relay", "type filter hook forward priority 0; policy drop;".into());
        rules.rule("source", "type nat hook postrouting priority 100; policy accept;".into());
        for listener in spec.listeners.iter().filter(|it| it.is_enabled && !it.allowed_cidrs.is_empty()) {
            spec.vips.iter().for_each(|vip| rules.filter(listener, *vip));
        }
        udp_listeners(spec).for_each(|listener| rules.listener(spec, listener, states));
        let pools = || spec.pools.iter().filter(|pool| pool.protocol == PoolProtocol::Udp);
        // The clients that each member remembers: at most 256,000 in all.
        let clients = match pools().map(|pool| pool.members.len()).sum::<usize>() {
            0..=16 => 16_000,
            17..=128 => 2000,
            _ => 128,
        };
        pools().for_each(|pool| rules.pool(pool, states, clients));
        if rules.has_listeners() {
            rules.rule("relay", "ct status dnat accept".into());
            rules.rule("source", "ct status dnat masquerade".into());
        }
        rules
    }

    /// Whether it does more than an empty namespace.
    pub(crate) fn is_needed(&self) -> bool {
        self.has_filters || self.objects.keys().any(|(kind, _)| *kind == "counter")
    }

    pub(crate) fn has_listeners(&self) -> bool {
        !self.targets.is_empty()
    }

    /// Replaces the table, and deletes the flows that it does not allow.
    pub(crate) fn apply(&self, namespace: &Namespace, may_have_flows: bool) -> Result<()> {
        let apply = || {
            nft::run(&["-f", "-"], &self.script(&nft::objects()?))?;
            for (family, setting) in [(V4, "ipv4/ip_forward"), (V6, "ipv6/conf/all/forwarding")] {
                if self.targets.keys().any(|vip| Family::of(vip.ip()) == family) {
                    std::fs::write(format!("/proc/sys/net/{setting}"), "1")?;
                }
            }
            if may_have_flows {
                let conntrack = Conntrack::open()?;
                for flow in conntrack.udp_flows()?.iter().filter(|flow| self.is_stale(flow)) {
                    conntrack.delete(flow)?;
                }
            }
            Ok(())
        };
        namespace.enter(apply).context("cannot apply the load balancer's nftables rules")
    }

    /// A flow that began before its listener is stale too: it would never be translated.
    fn is_stale(&self, flow: &Flow) -> bool {
        match self.targets.get(&flow.destination) {
            Some(members) => !members.contains(&flow.responder),
            None => flow.responder != flow.destination,
        }
    }

    fn script(&self, existing: &[nft::Object]) -> String {
        let mut lines = vec![format!("add table inet {TABLE}"), format!("flush table inet {TABLE}")];
        for object in existing.iter().filter(|it| !self.objects.contains_key(&(it.kind, it.name.clone()))) {
            lines.push(format!("delete {} inet {TABLE} {}", object.kind, object.name));
        }
        lines.push(format!("table inet {TABLE} {{"));
        // The rules of chains refer to the others.
        for ((kind, name), body) in self.objects.iter().rev() {
            lines.push(format!("{kind} {name} {{\n{}\n}}", body.join("\n")));
        }
        lines.push("}\n".into());
        lines.join("\n")
    }

    fn rule(&mut self, chain: &str, rule: String) {
        self.objects.entry(("chain", chain.to_owned())).or_default().push(rule);
    }

    fn filter(&mut self, listener: &Listener, vip: IpAddr) {
        let (family, port) = (Family::of(vip), listener.port);
        let header = family.header;
        let ranges = IpNet::aggregate(&listener.allowed_cidrs).into_iter();
        let ranges: Vec<_> = ranges.filter(|it| Family::of(it.addr()) == family).map(|it| it.to_string()).collect();
        let others =
            if ranges.is_empty() { String::new() } else { format!("{header} saddr != {{ {} }}", ranges.join(", ")) };
        // Masquerading retains a client's port, so a member's reply may be addressed to that of a listener.
        let traffic = if listener.protocol == ListenerProtocol::Udp {
            format!("udp dport {port} ct direction original")
        } else {
            format!("tcp dport {port}")
        };
        self.rule("admit", format!("{header} daddr {vip} {traffic} {others} drop"));
        self.has_filters = true;
    }

    fn listener(&mut self, spec: &BalancerSpec, listener: &Listener, states: &CheckStates) {
        let port = listener.port;
        for (what, packets) in [("in", "ct direction original"), ("out", "ct direction reply")] {
            let name = counter(what, listener.id);
            let traffic = format!("meta l4proto udp ct status dnat ct original proto-dst {port} {packets}");
            if listener.is_enabled {
                self.rule("relay", format!("{traffic} counter name \"{name}\""));
            }
            self.objects.insert(("counter", name), Vec::new());
        }
        let flows = counter("flows", listener.id);
        self.objects.insert(("counter", flows.clone()), Vec::new());
        if !listener.is_enabled {
            return;
        }
        // A NAT chain sees only the first datagram of a flow.
        let traffic = format!("meta l4proto udp ct status dnat ct original proto-dst {port}");
        self.rule("source", format!("{traffic} counter name \"{flows}\""));
        let pool = listener.default_pool.and_then(|pool| spec.pool(pool));
        let members = pool.map(|pool| healthy_members(pool, states)).unwrap_or_default();
        let verdict = pool.map_or_else(|| "drop".to_owned(), |pool| format!("goto pool_{}", pool.id.simple()));
        for vip in &spec.vips {
            let traffic = format!("{} daddr {vip} udp dport {port}", Family::of(*vip).header);
            if let Some(limit) = listener.connection_limit.filter(|limit| *limit > 0) {
                let set = format!("limit_{}_{limit}", listener.id.simple());
                self.rule("balance", format!("{traffic} add @{set} {{ udp dport ct count over {limit} }} drop"));
                self.objects.insert(("set", set), vec!["type inet_service; size 16; flags dynamic;".into()]);
            }
            self.rule("balance", format!("{traffic} {verdict}"));
            let targets = members.iter().map(|member| SocketAddr::new(member.address, member.port));
            self.targets.insert(SocketAddr::new(*vip, port), targets.collect());
        }
    }

    fn pool(&mut self, pool: &Pool, states: &CheckStates, clients: usize) {
        let chain = format!("pool_{}", pool.id.simple());
        let persistence = match &pool.persistence {
            Some(Persistence::SourceIp { timeout_seconds }) => Some(timeout_seconds.unwrap_or(PERSISTENCE_SECONDS)),
            Some(Persistence::HttpCookie | Persistence::AppCookie(_)) | None => None,
        };
        for family in [V4, V6] {
            let Family { header, name } = family;
            let mut members = healthy_members(pool, states);
            members.retain(|member| Family::of(member.address) == family);
            let has_primary = members.iter().any(|member| !member.is_backup && member.weight > 0);
            members.retain(|member| !(has_primary && member.is_backup));
            let divisor = members.iter().map(|member| u32::from(member.weight)).fold(0, greatest_common_divisor);
            let (mut shares, mut total) = (Vec::new(), 0_u32);
            for member in members {
                let target = format!("member_{}", member.id.simple());
                if let Some(seconds) = persistence {
                    let set = format!("clients_{}_{name}_{clients}", member.id.simple());
                    self.rule(&chain, format!("{header} saddr @{set} goto {target}"));
                    self.rule(&target, format!("update @{set} {{ {header} saddr timeout {seconds}s }}"));
                    let declaration = format!("type {name}_addr; size {clients}; flags dynamic,timeout;");
                    self.objects.insert(("set", set), vec![declaration]);
                }
                let address = SocketAddr::new(member.address, member.port);
                self.rule(&target, format!("meta l4proto udp dnat {header} to {address}"));
                if member.weight > 0 {
                    let first = total;
                    total += u32::from(member.weight) / divisor;
                    let range = if first + 1 == total { first.to_string() } else { format!("{first}-{}", total - 1) };
                    shares.push(format!("{range} : goto {target}"));
                }
            }
            let choice = match pool.algorithm {
                // `Pool::validate` refuses the second.
                Algorithm::RoundRobin | Algorithm::LeastConnections => format!("numgen inc mod {total}"),
                Algorithm::SourceIp => format!("jhash {header} saddr mod {total} seed 0x1"),
                Algorithm::SourceIpPort => format!("jhash {header} saddr . udp sport mod {total} seed 0x1"),
            };
            if total > 0 {
                self.rule(&chain, format!("meta nfproto {name} {choice} vmap {{ {} }}", shares.join(", ")));
            }
        }
        self.rule(&chain, "drop".into());
    }
}

/// The statistics of the UDP listeners. Their bytes include the IP and UDP headers.
pub(crate) fn stats(namespace: &Namespace, spec: &BalancerSpec) -> Result<BTreeMap<ListenerId, ListenerStats>> {
    if udp_listeners(spec).next().is_none() {
        return Ok(BTreeMap::new());
    }
    let read = || -> io::Result<_> { Ok((nft::objects()?, Conntrack::open()?.udp_flows()?)) };
    let (objects, flows) = namespace.enter(read).context("cannot read the load balancer's UDP statistics")?;
    let stats = udp_listeners(spec).map(|listener| {
        let find = |what: &str| {
            let name = counter(what, listener.id);
            objects.iter().find(|object| object.name == name).map_or((0, 0), |object| (object.packets, object.bytes))
        };
        let active = flows.iter().filter(|it| it.destination.port() == listener.port && it.responder != it.destination);
        let stats = ListenerStats {
            active_connections: active.count() as u64,
            total_connections: find("flows").0,
            bytes_in: find("in").1,
            bytes_out: find("out").1,
            request_errors: 0,
        };
        (listener.id, stats)
    });
    Ok(stats.collect())
}
