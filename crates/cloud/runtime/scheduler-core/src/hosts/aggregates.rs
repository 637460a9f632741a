//! Aggregates: which hosts are in them, and their metadata for filters.

use std::collections::{BTreeMap, BTreeSet};

use crate::columns::Mark;

use super::specs;
use crate::input::Id;

/// Metadata keys with this prefix name the projects that the hosts are reserved for, as in Nova.
const TENANT_FILTER_KEY: &str = "filter_tenant_id";

#[derive(Clone, Debug)]
pub(crate) struct AggregateEntry {
    pub(crate) mark: Mark,
    pub(crate) hosts: Vec<u32>,
    pub(crate) metadata: BTreeMap<String, String>,
}

impl AggregateEntry {
    fn is_reserved(&self) -> bool {
        self.metadata.keys().any(|key| key.starts_with(TENANT_FILTER_KEY))
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Aggregates {
    by_id: BTreeMap<Id, AggregateEntry>,
    /// Pairs of a host and one of its aggregates.
    of: BTreeSet<(u32, Id)>,
    /// For each metadata key, its values and the marks of the hosts that have them.
    by_key: BTreeMap<String, Vec<(String, Mark)>>,
    /// For each project, the marks of hosts reserved for it, possibly among others.
    by_project: BTreeMap<String, Vec<Mark>>,
}

/// Nova allows several comma-separated values per key.
fn values(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim)
}

impl Aggregates {
    /// Sets or removes an aggregate. Returns the hosts that may be affected.
    pub(crate) fn put(&mut self, id: Id, entry: Option<AggregateEntry>) -> Vec<u32> {
        let mut hosts: Vec<u32> = entry.iter().flat_map(|entry| entry.hosts.clone()).collect();
        self.of.extend(hosts.iter().map(|host| (*host, id)));
        let before = match entry {
            Some(entry) => self.by_id.insert(id, entry),
            None => self.by_id.remove(&id),
        };
        for host in before.into_iter().flat_map(|before| before.hosts) {
            if !hosts.contains(&host) {
                self.of.remove(&(host, id));
                hosts.push(host);
            }
        }
        (self.by_key, self.by_project) = Default::default();
        for entry in self.by_id.values() {
            for (key, text) in &entry.metadata {
                if key.starts_with(TENANT_FILTER_KEY) {
                    values(text)
                        .for_each(|project| self.by_project.entry(project.to_owned()).or_default().push(entry.mark));
                }
                let entries = values(text).map(|value| (value.to_owned(), entry.mark));
                self.by_key.entry(key.clone()).or_default().extend(entries);
            }
        }
        hosts
    }

    /// The aggregates of a host.
    pub(crate) fn of(&self, host: u32) -> impl Iterator<Item = &AggregateEntry> {
        self.of.range((host, [0; 16])..=(host, [0xff; 16])).filter_map(|(_, id)| self.by_id.get(id))
    }

    /// Whether a host is reserved for certain projects.
    pub(crate) fn is_reserved(&self, host: u32) -> bool {
        self.of(host).any(AggregateEntry::is_reserved)
    }

    /// Whether any host is reserved.
    pub(crate) fn any_reserved(&self) -> bool {
        !self.by_project.is_empty()
    }

    /// The marks of hosts reserved for `project`.
    pub(crate) fn reserved_for(&self, project: &str) -> &[Mark] {
        self.by_project.get(project).map(Vec::as_slice).unwrap_or_default()
    }

    /// The marks of hosts with a value for `key` that matches `wanted`.
    pub(crate) fn matching(&self, key: &str, wanted: &str) -> Vec<Mark> {
        let entries = self.by_key.get(key).into_iter().flatten();
        entries.filter(|(value, _)| specs::matches(value, wanted)).map(|(_, mark)| *mark).collect()
    }
}
