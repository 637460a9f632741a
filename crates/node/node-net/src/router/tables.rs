//! The variable nftables rules of a router's namespace: one table per purpose, replaced atomically.
//!
//! nft lists rules in a different form than they were written. So that a new process can identify the active rules,
//! each table records its state in the names of empty chains: a digest of the text, the addresses that the router
//! answers for because of it, their QoS rules, and its translations. Removing a translation deletes its conntrack
//! entries. That pending deletion is recorded in the table too, so it survives a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use driver::qos::{BandwidthLimit, PortQos};

use super::connections;
use crate::error::NetError;
use crate::names::digest;
use crate::nft;

const TEXT: &str = "text_";
const ANSWERS: &str = "answers_";
const TRANSLATES: &str = "translates_";
const ENDING: &str = "ending_";
const QOS: &str = "qos_";
/// The token of a translation that retains the connections of any earlier translation to its address.
pub(super) const RETAINING: &str = "any";

/// The external traffic that QoS rules apply to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Traffic {
    /// All but that of floating IPs.
    Gateway,
    Floating(IpAddr),
}

/// A table's desired state.
pub(crate) struct Table {
    /// Family and name.
    pub(super) name: String,
    /// Its chains. If empty, the table is removed.
    pub(super) text: String,
    /// The external addresses that this node answers for because of it.
    pub(super) answers: BTreeSet<IpAddr>,
    /// The external addresses that it translates to, with a token for each translation. If a token disappears, the
    /// connections of its address are reset.
    pub(super) translates: BTreeSet<(Ipv4Addr, String)>,
    /// The QoS rules of its traffic, which `router/qos.rs` applies.
    pub(super) qos: BTreeMap<Traffic, PortQos>,
}

impl Table {
    /// A table without external addresses.
    pub(crate) fn new(name: &str, text: String) -> Table {
        Table {
            name: name.to_owned(),
            text,
            answers: BTreeSet::new(),
            translates: BTreeSet::new(),
            qos: BTreeMap::new(),
        }
    }

    fn records(&self) -> BTreeSet<String> {
        if self.text.is_empty() {
            return BTreeSet::new();
        }
        let answers = self.answers.iter().map(|address| format!("{ANSWERS}{}", hex(*address)));
        let translates =
            self.translates.iter().map(|(address, how)| format!("{TRANSLATES}{}_{how}", hex((*address).into())));
        let qos = self.qos.iter().map(|(traffic, qos)| encode_qos(*traffic, qos));
        answers.chain(translates).chain(qos).chain([format!("{TEXT}{}", digest(&self.text))]).collect()
    }
}

/// The active tables, by family and name, with their chains.
pub(crate) struct Tables<'a> {
    namespace: &'a str,
    chains: BTreeMap<String, BTreeSet<String>>,
}

impl<'a> Tables<'a> {
    pub(crate) fn read(namespace: &'a str) -> Result<Tables<'a>, NetError> {
        let mut chains: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (table, chain) in nft::chains(namespace)? {
            chains.entry(table).or_default().insert(chain);
        }
        Ok(Tables { namespace, chains })
    }

    /// All external addresses that this node answers for.
    pub(super) fn answered(&self) -> BTreeSet<IpAddr> {
        self.answered_by(|_| true)
    }

    /// The external addresses that this node answers for because of some tables.
    pub(super) fn answered_by(&self, is_selected: impl Fn(&str) -> bool) -> BTreeSet<IpAddr> {
        let records = self.chains.iter().filter(|(name, _)| is_selected(name)).flat_map(|(_, chains)| chains);
        records.filter_map(|chain| address(chain.strip_prefix(ANSWERS)?)).collect()
    }

    /// The QoS rules of all tables.
    pub(super) fn qos(&self) -> BTreeMap<Traffic, PortQos> {
        self.chains.values().flatten().filter_map(|chain| decode_qos(chain)).collect()
    }

    /// The families and names of the active tables that begin with `prefix`.
    pub(crate) fn names(&self, prefix: &str) -> BTreeSet<String> {
        let active = self.chains.iter().filter(|(name, chains)| name.starts_with(prefix) && !chains.is_empty());
        active.map(|(name, _)| name.clone()).collect()
    }

    /// Whether a table is in its desired state.
    pub(crate) fn has(&self, table: &Table) -> bool {
        let (found, records) = (self.chains.get(&table.name), table.records());
        let is_record =
            |chain: &&String| [TEXT, ANSWERS, TRANSLATES, ENDING, QOS].iter().any(|kind| chain.starts_with(kind));
        found.into_iter().flatten().filter(is_record).eq(&records)
            && found.is_none_or(BTreeSet::is_empty) == records.is_empty()
    }

    /// Installs or removes a table, and deletes the conntrack entries that it no longer translates.
    pub(crate) fn ensure(&mut self, table: &Table) -> Result<(), NetError> {
        if self.has(table) {
            return Ok(());
        }
        let Table { name, text, .. } = table;
        let (found, records) = (self.chains.remove(name).unwrap_or_default(), table.records());
        let ending: BTreeSet<&str> = found.iter().filter_map(|chain| ended(chain, &records)).collect();
        let marks = ending.iter().map(|address| format!("{ENDING}{address}"));
        let empty: String =
            records.iter().cloned().chain(marks).map(|chain| format!("  chain {chain} {{ }}\n")).collect();
        nft::apply(
            Some(self.namespace),
            &format!("table {name}\ndelete table {name}\ntable {name} {{\n{empty}{text}}}\n"),
        )?;
        for address in ending.iter().filter_map(|address| self::address(address)) {
            connections::end(self.namespace, address)?;
        }
        let done: String = if records.is_empty() {
            format!("delete table {name}\n")
        } else {
            ending.iter().map(|address| format!("delete chain {name} {ENDING}{address}\n")).collect()
        };
        if !done.is_empty() {
            nft::apply(Some(self.namespace), &done)?;
        }
        self.chains.insert(name.clone(), records);
        Ok(())
    }
}

/// The address whose conntrack entries must be deleted, if an existing chain indicates one.
fn ended<'c>(chain: &'c str, wanted: &BTreeSet<String>) -> Option<&'c str> {
    let translated = || chain.strip_prefix(TRANSLATES).filter(|_| !wanted.contains(chain))?.split('_').next();
    let is_retained = |address: &&str| wanted.contains(&format!("{TRANSLATES}{address}_{RETAINING}"));
    chain.strip_prefix(ENDING).or_else(|| translated().filter(|address| !is_retained(address)))
}

fn encode_qos(traffic: Traffic, qos: &PortQos) -> String {
    let traffic = match traffic {
        Traffic::Gateway => "gateway".to_owned(),
        Traffic::Floating(address) => hex(address),
    };
    let limit = |limit: Option<BandwidthLimit>| limit.map(|it| format!("{}x{}", it.kbps, it.burst_kbits));
    let rules = [limit(qos.ingress), limit(qos.egress), qos.dscp.map(|mark| mark.to_string())];
    format!("{QOS}{traffic}_{}", rules.map(Option::unwrap_or_default).join("_"))
}

fn decode_qos(chain: &str) -> Option<(Traffic, PortQos)> {
    let mut parts = chain.strip_prefix(QOS)?.split('_');
    let traffic = address(parts.next()?).map_or(Traffic::Gateway, Traffic::Floating);
    let limit = |text: &str| {
        let (kbps, burst_kbits) = text.split_once('x')?;
        BandwidthLimit::new(kbps.parse().ok()?, burst_kbits.parse().ok()?)
    };
    let ingress = limit(parts.next()?);
    let egress = limit(parts.next()?);
    Some((traffic, PortQos { ingress, egress, dscp: parts.next()?.parse().ok() }))
}

fn hex(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => format!("{:08x}", address.to_bits()),
        IpAddr::V6(address) => format!("{:032x}", address.to_bits()),
    }
}

fn address(hex: &str) -> Option<IpAddr> {
    match hex.len() {
        8 => u32::from_str_radix(hex, 16).ok().map(|bits| Ipv4Addr::from_bits(bits).into()),
        _ => u128::from_str_radix(hex, 16).ok().map(|bits| Ipv6Addr::from_bits(bits).into()),
    }
}
