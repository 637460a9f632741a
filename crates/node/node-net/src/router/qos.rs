//! QoS of floating IPs and of the gateway, on a router's uplink, where packets have their external addresses.
//!
//! A netdev table marks packets and selects their HTB class: on the uplink for egress, and on an IFB device for ingress.
//! Other traffic has no class, and is not delayed. The rules come from the records of the router's tables, since its
//! networks are ensured separately, and a restarted agent knows only some of them at first.
//!
//! As for ports (`shaping.rs`), the IFB device is created first and deleted last, and its alias records the applied limits.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use driver::Direction;
use driver::qos::{BandwidthLimit, PortQos};

use super::floating::chain;
use super::shared;
use super::tables::{Table, Tables, Traffic};
use crate::error::NetError;
use crate::names::{ROUTER_UPLINK, digest};
use crate::plan::v4;
use crate::programs;
use crate::rtnetlink::Setting::{Alias, Up};
use crate::rtnetlink::{self, Change, LinkType};
use crate::shaping::{CHANGING, burst_bytes, queue_bytes};

/// The device that queues inbound traffic.
pub(super) const IFB: &str = "qos";
const TABLE: &str = "netdev qos";
/// The handle of the qdiscs. An unusual one, since a packet may retain its priority up to a qdisc of the host.
const HANDLE: u32 = 0x5021;

/// The minor number of an HTB class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Class(u16);

impl Class {
    pub(super) const GATEWAY: Class = Class(1);

    /// The packet priority that selects it.
    pub(super) fn priority(self) -> u32 {
        HANDLE << 16 | u32::from(self.0)
    }

    /// Its name in `tc`.
    fn id(self) -> String {
        format!("{HANDLE:x}:{:x}", self.0)
    }
}

/// The rules of one floating IP, or of the gateway.
struct Policy {
    class: Class,
    qos: PortQos,
}

impl Policy {
    fn limit(&self, direction: Direction) -> Option<BandwidthLimit> {
        match direction {
            Direction::Ingress => self.qos.ingress,
            Direction::Egress => self.qos.egress,
        }
    }

    fn format_rules(&self, direction: Direction) -> String {
        let mut rules = String::new();
        if let Some(mark) = self.qos.dscp.filter(|_| direction == Direction::Egress) {
            rules += &format!("    ip dscp set {mark}\n    ip6 dscp set {mark}\n");
        }
        if self.limit(direction).is_some() {
            rules += &format!("    meta priority set {:#x}\n", self.class.priority());
            if direction == Direction::Ingress {
                rules += &format!("    fwd to {IFB}\n");
            }
        }
        rules
    }
}

type Policies = BTreeMap<Traffic, Policy>;

/// A floating IP's class is the lower half of its address, or the next free number. So it normally retains its queue
/// when others are added or removed.
fn assign_classes(all: BTreeMap<Traffic, PortQos>) -> Policies {
    let mut taken = BTreeSet::from([Class(0), Class::GATEWAY]);
    let mut class_of = |traffic: Traffic| match traffic {
        Traffic::Gateway => Class::GATEWAY,
        Traffic::Floating(address) => {
            let octets = v4(address).map(|address| address.octets()).unwrap_or_default();
            let preferred = u16::from_be_bytes([octets[2], octets[3]]);
            let mut candidates = (preferred..=u16::MAX).chain(0..preferred).map(Class);
            candidates.find(|class| taken.insert(*class)).unwrap_or(Class(u16::MAX))
        }
    };
    all.into_iter().map(|(traffic, qos)| (traffic, Policy { class: class_of(traffic), qos })).collect()
}

/// The chains of one direction. `floating` has all floating IPs of this node, since the gateway's rules exclude them.
fn format_chains(direction: Direction, policies: &Policies, floating: &BTreeSet<IpAddr>) -> String {
    let is_ingress = direction == Direction::Ingress;
    let hook = if is_ingress { "ingress" } else { "egress" };
    let name = |policy: &Policy| format!("{hook}_{}", policy.class.0);
    let verdict =
        |traffic| policies.get(&traffic).map_or_else(|| "accept".to_owned(), |it| format!("goto {}", name(it)));
    let mut rules = vec![
        // The broadcasts of a large external network must not count against a limit.
        if is_ingress { "meta pkttype != host accept" } else { "ip6 daddr ff00::/8 accept" }.to_owned(),
        // Address resolution must neither wait in a queue nor be relayed.
        "meta protocol != { ip, ip6 } accept".to_owned(),
        "ip6 hoplimit 255 icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept".to_owned(),
    ];
    if !floating.is_empty() {
        let field = if is_ingress { "daddr" } else { "saddr" };
        let verdicts: Vec<_> =
            floating.iter().map(|it| format!("{it} : {}", verdict(Traffic::Floating(*it)))).collect();
        rules.push(format!("ip {field} vmap {{ {} }}", verdicts.join(", ")));
    }
    rules.push(verdict(Traffic::Gateway));
    let kind = format!("filter hook {hook} device {ROUTER_UPLINK} priority 0");
    let hooked = chain(&format!("on_{hook}"), &kind, rules.iter().map(|rule| format!("    {rule}\n")));
    let targets = policies.values().map(|it| format!("  chain {} {{\n{}  }}\n", name(it), it.format_rules(direction)));
    targets.chain([hooked]).collect()
}

/// The desired HTB qdisc of a device.
struct Qdisc {
    device: &'static str,
    /// The limits, by the ids of their classes.
    limits: BTreeMap<String, BandwidthLimit>,
}

impl Qdisc {
    fn new(direction: Direction, policies: &Policies) -> Qdisc {
        Qdisc {
            device: if direction == Direction::Ingress { IFB } else { ROUTER_UPLINK },
            limits: policies.values().filter_map(|it| Some((it.class.id(), it.limit(direction)?))).collect(),
        }
    }

    /// The `tc` commands that create the classes, or change them without losing their packets.
    fn format_classes(&self) -> String {
        let device = self.device;
        let mut commands = String::new();
        for (id, limit) in &self.limits {
            let rate = limit.kbps;
            let burst = burst_bytes(*limit);
            let queue = queue_bytes(*limit);
            // No class borrows, so the quantum only prevents the kernel's warning about its default.
            commands += &format!(
                "class replace dev {device} parent {HANDLE:x}: classid {id} htb rate {rate}kbit burst {burst} \
                 cburst {burst} quantum 65536\nqdisc replace dev {device} parent {id} bfifo limit {queue}\n"
            );
        }
        commands
    }

    fn apply(&self, namespace: &str) -> Result<(), NetError> {
        let device = self.device;
        let run = |commands: &str| programs::run(Some(namespace), "tc", &["-batch", "-"], commands);
        // An HTB qdisc cannot be replaced by itself, and deleting an absent one fails.
        let found = run(&format!("qdisc show dev {device}\nclass show dev {device}\n"))?;
        let exists = found.contains("qdisc htb ");
        if self.limits.is_empty() {
            return if exists { run(&format!("qdisc del dev {device} root\n")).map(drop) } else { Ok(()) };
        }
        let root = (!exists).then(|| format!("qdisc replace dev {device} root handle {HANDLE:x}: htb\n"));
        let classes = found.lines().filter_map(|line| line.strip_prefix("class htb ")?.split(' ').next());
        let stale = classes.filter(|id| !self.limits.contains_key(*id));
        let deletions = stale.map(|id| format!("class del dev {device} classid {id}\n"));
        run(&root.into_iter().chain(deletions).chain([self.format_classes()]).collect::<String>()).map(drop)
    }
}

/// Applies the QoS rules that `tables` record. Returns whether the uplink has any.
pub(super) fn ensure(namespace: &str, tables: &mut Tables<'_>) -> Result<bool, NetError> {
    let policies = assign_classes(tables.qos());
    let uplink = if policies.is_empty() { None } else { rtnetlink::link(Some(namespace), ROUTER_UPLINK)? };
    let Some(uplink) = uplink else { return remove(namespace, tables).map(|()| false) };
    if rtnetlink::link(Some(namespace), IFB)?.is_none() {
        rtnetlink::apply(Some(namespace), &[Change::AddLink(IFB, Vec::new(), LinkType::Ifb)])?;
    }
    let ifb = rtnetlink::link(Some(namespace), IFB)?.unwrap_or_default();
    let directions = [Direction::Ingress, Direction::Egress];
    let qdiscs = directions.map(|direction| Qdisc::new(direction, &policies));
    // A new uplink has no qdisc.
    let record = format!("{} {}", uplink.index, digest(&qdiscs.each_ref().map(Qdisc::format_classes).concat()));
    if !ifb.up || ifb.alias.as_ref() != Some(&record) {
        write_record(namespace, CHANGING)?;
        qdiscs.iter().try_for_each(|qdisc| qdisc.apply(namespace))?;
        write_record(namespace, &record)?;
    }
    let floating = tables.answered_by(|table| table != shared::TABLE);
    let chains = directions.map(|direction| format_chains(direction, &policies, &floating)).concat();
    // The rules are bound to these very devices, so a new one must change the text.
    tables.ensure(&Table::new(TABLE, format!("  # {} {}\n{chains}", uplink.index, ifb.index)))?;
    Ok(true)
}

fn write_record(namespace: &str, record: &str) -> Result<(), NetError> {
    rtnetlink::apply(Some(namespace), &[Change::SetLink(IFB, vec![Alias(record.to_owned()), Up])])
}

fn remove(namespace: &str, tables: &mut Tables<'_>) -> Result<(), NetError> {
    tables.ensure(&Table::new(TABLE, String::new()))?;
    if rtnetlink::link(Some(namespace), IFB)?.is_none() {
        return Ok(());
    }
    // After a crash the same limits may be wanted again.
    write_record(namespace, CHANGING)?;
    if rtnetlink::link(Some(namespace), ROUTER_UPLINK)?.is_some() {
        Qdisc::new(Direction::Egress, &Policies::new()).apply(namespace)?;
    }
    rtnetlink::apply(Some(namespace), &[Change::DeleteLink(IFB)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_with_one_lower_half_get_different_classes() {
        let addresses = ["10.0.0.0", "10.0.1.0", "10.0.255.255", "10.1.1.0", "10.1.255.255"];
        let all = addresses.map(|address| Traffic::Floating(address.parse().unwrap())).into_iter();
        let policies = assign_classes(all.chain([Traffic::Gateway]).map(|it| (it, PortQos::default())).collect());
        assert_eq!(policies.values().map(|it| it.class.0).collect::<Vec<_>>(), [1, 2, 256, 65535, 257, 3]);
    }
}
