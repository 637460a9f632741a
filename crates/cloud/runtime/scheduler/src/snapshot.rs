//! A private table and the policies at one revision, for plans that are made outside a scheduler.

use std::collections::BTreeMap;
use std::sync::Arc;

use config::source::VALUES_TABLE;
use config::{Document, Settings};
use nodes::Aggregate;
use placement::{Node, Provider};
use recycle_bin::{BinEntry, Ledger, Location};
use scheduler_core::{Filter, Hosts, Policy};
use servers::Server;
use store::{DecodeError, Entry, Key, KeyRange, Reader, Record};

use crate::feed::{self, Feed};
use crate::policies::Policies;

/// The records of all hosts. They are only copied while the view is locked, and decoded afterwards.
pub struct HostRecords {
    entries: Vec<(Key, Entry)>,
    /// The view has these sums, which saves decoding the recycle bin.
    retained_gib: BTreeMap<String, u64>,
    configuration: Document,
}

impl HostRecords {
    /// Copies the records. Servers are left out: they are many, and only the weighers `images` and `tenants` use them.
    pub fn read(reader: &Reader<'_>) -> HostRecords {
        let tables = feed::TABLES.into_iter().filter(|table| ![Server::TABLE, BinEntry::TABLE].contains(table));
        let entries = tables.flat_map(|table| reader.range(KeyRange::prefix(table.as_bytes())));
        let ledger = Ledger::of(reader);
        let retained = ledger.locations().filter_map(|(location, _)| {
            let Location::Node(node) = location else { return None };
            Some((node.clone(), ledger.retained_gib(node)))
        });
        HostRecords {
            retained_gib: retained.collect(),
            entries: entries.map(|(key, entry)| (key.clone(), entry.clone())).collect(),
            configuration: config::source::document(reader),
        }
    }

    /// The table, in which every agent counts as alive.
    pub fn build_table(&self) -> Hosts {
        let mut hosts = Hosts::default();
        let mut feed = Feed::default();
        hosts.change(|changes| self.entries.iter().for_each(|(key, entry)| feed.apply(changes, key, Some(entry))));
        hosts.change(|changes| self.retained_gib.iter().for_each(|(node, gib)| changes.retained(node, *gib)));
        hosts
    }

    /// The nodes of that table.
    pub fn nodes(&self) -> impl Iterator<Item = Node> {
        let entries = self.entries.iter().filter(|(key, _)| key.as_bytes().starts_with(Node::TABLE.as_bytes()));
        entries.filter_map(|(_, entry)| Some(Node::decode_entry(entry).ok()?.0))
    }

    /// The configured policies.
    pub fn into_policies(self) -> PlanPolicies {
        let settings = Settings::defaults();
        settings.take(self.configuration);
        let policies = Policies::of(&settings);
        PlanPolicies {
            cell: with_claim_filters(&policies.get(None).policy),
            zones: policies.zones().map(|(zone, it)| (zone.clone(), with_claim_filters(&it.policy))).collect(),
        }
    }
}

/// The filters that reject `host` for a server that cannot be anywhere else. Its claim checks the capacity.
///
/// The table has only this host, so the cost does not depend on the number of nodes.
pub fn list_mismatches(reader: &Reader<'_>, server: &Server, host: &str) -> Result<Vec<String>, DecodeError> {
    let Some((node, _)) = reader.get::<Node>(host)? else { return Ok(Vec::new()) };
    let parts = placement::tree::descendants(reader, node.provider)?;
    let keys = [node.key(), Provider::key_of(&node.provider)].into_iter().chain(parts.iter().map(|(it, _)| it.key()));
    let tables = [VALUES_TABLE, Aggregate::TABLE].map(|table| KeyRange::prefix(table.as_bytes()));
    let entries = tables.into_iter().chain(keys.map(|key| KeyRange::one(&key))).flat_map(|range| reader.range(range));
    let records = HostRecords {
        entries: entries.map(|(key, entry)| (key.clone(), entry.clone())).collect(),
        retained_gib: BTreeMap::new(),
        configuration: config::source::document(reader),
    };
    let table = records.build_table();
    let mut request = crate::wire::request(server.request(reader));
    request.resources.clear();
    request.groups.clear();
    let policy = records.into_policies().get(request.zone.as_deref());
    Ok(scheduler_core::list_mismatches(&table, &policy, &request, host))
}

/// The policies for plans.
pub struct PlanPolicies {
    cell: Arc<Policy>,
    zones: BTreeMap<String, Arc<Policy>>,
}

impl PlanPolicies {
    /// The policy for requests in `zone`.
    pub fn get(&self, zone: Option<&str>) -> Arc<Policy> {
        Arc::clone(zone.and_then(|zone| self.zones.get(zone)).unwrap_or(&self.cell))
    }
}

/// A claim enforces groups and traits even if their filters are off, so a plan has to respect them.
fn with_claim_filters(policy: &Policy) -> Arc<Policy> {
    let applies = |filter: &Filter| policy.has_filter(*filter) || matches!(filter, Filter::Groups | Filter::Traits);
    Arc::new(Policy { filters: Filter::ALL.into_iter().filter(applies).collect(), ..policy.clone() })
}
