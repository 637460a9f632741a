//! The variable nftables rules of a router's namespace: one table per purpose, replaced atomically.
//!
//! nft lists rules in a different form than they were written. So that a new process can identify the active rules,
//! each table records its state in the names of empty chains: a digest of the text, the addresses that the router
//! answers for because of it, and its translations. Removing a translation deletes its conntrack entries. That pending
//! deletion is recorded in the table too, so it survives a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::connections;
use crate::error::NetError;
use crate::names::digest;
use crate::nft;

const TEXT: &str = "text_";
const ANSWERS: &str = "answers_";
const TRANSLATES: &str = "translates_";
const ENDING: &str = "ending_";
/// The token of a translation that retains the connections of any earlier translation to its address.
pub(super) const RETAINING: &str = "any";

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
}

impl Table {
    /// A table without external addresses.
    pub(crate) fn new(name: &str, text: String) -> Table {
        Table { name: name.to_owned(), text, answers: BTreeSet::new(), translates: BTreeSet::new() }
    }

    fn records(&self) -> BTreeSet<String> {
        if self.text.is_empty() {
            return BTreeSet::new();
        }
        let answers = self.answers.iter().map(|address| format!("{ANSWERS}{}", hex(*address)));
        let translates =
            self.translates.iter().map(|(address, how)| format!("{TRANSLATES}{}_{how}", hex((*address).into())));
        answers.chain(translates).chain([format!("{TEXT}{}", digest(&self.text))]).collect()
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
        let records = self.chains.values().flatten();
        records.filter_map(|chain| address(chain.strip_prefix(ANSWERS)?)).collect()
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
            |chain: &&String| [TEXT, ANSWERS, TRANSLATES, ENDING].iter().any(|kind| chain.starts_with(kind));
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
