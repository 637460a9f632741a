//! Converts store records into table changes: the only module that knows both.

use std::collections::BTreeMap;

use config::Scope;
use config::source::VALUES_TABLE;
use nodes::Aggregate;
use nodes::uplinks::{self, PhysnetMappings};
use placement::provider::USED;
use placement::{Inventory, Node, Provider, ProviderId};
use recycle_bin::BinEntry;
use scheduler_core::hosts::Changes;
use scheduler_core::{ClassInventory, input};
use servers::placement_summary::PlacementSummary;
use servers::{Server, ServerId};
use store::{Entry, Key, Record};
use world::ids::uuid::Uuid;

use crate::retained::RetainedDisks;

/// The key prefixes of the relevant records.
pub(crate) const TABLES: [&str; 7] =
    [VALUES_TABLE, Node::TABLE, Provider::TABLE, USED, Aggregate::TABLE, BinEntry::TABLE, Server::TABLE];

/// The records that a change of another record needs again: a node's physical networks follow from the configuration too.
#[derive(Default)]
pub(crate) struct Feed {
    mappings: PhysnetMappings,
    nodes: BTreeMap<String, Entry>,
    retained: RetainedDisks,
}

impl Feed {
    /// Applies one change of the store to the table; unrelated keys are ignored. A record that cannot be read counts as removed.
    pub(crate) fn apply(&mut self, changes: &mut Changes<'_>, key: &Key, entry: Option<&Entry>) {
        let Some(table) = TABLES.iter().find(|table| key.as_bytes().starts_with(table.as_bytes())) else { return };
        let text = key.to_text();
        let rest = &text[table.len()..];
        match *table {
            VALUES_TABLE => match self.mappings.apply(key, entry) {
                Some(Scope::Node(name)) => self.update_node(changes, &name),
                Some(Scope::Cell | Scope::Zone(_) | Scope::Role(_)) => {
                    self.nodes.keys().for_each(|name| self.update_node(changes, name));
                }
                Some(Scope::Other(_)) | None => {}
            },
            Node::TABLE => {
                match entry {
                    Some(entry) => self.nodes.insert(rest.to_owned(), entry.clone()),
                    None => self.nodes.remove(rest),
                };
                self.update_node(changes, rest);
            }
            Provider::TABLE => {
                if let Ok(provider) = rest.parse::<ProviderId>() {
                    changes.provider(id(provider.as_uuid()), read(entry, self::provider));
                }
            }
            USED => {
                let Some((provider, class)) = rest.split_once('/') else { return };
                if let Ok(provider) = provider.parse::<ProviderId>() {
                    changes.used(id(provider.as_uuid()), class, entry.map_or(0, Entry::counter));
                }
            }
            Aggregate::TABLE => {
                if let Ok(number) = rest.parse() {
                    changes.aggregate(number, read(entry, aggregate));
                }
            }
            BinEntry::TABLE => self.retained.apply(changes, key, entry),
            _ => {
                if let Ok(server) = rest.parse::<ServerId>() {
                    changes.server(id(server.as_uuid()), entry.and_then(self::server).as_ref());
                }
            }
        }
    }

    fn update_node(&self, changes: &mut Changes<'_>, name: &str) {
        changes.node(name, read(self.nodes.get(name), |record| node(record, &self.mappings)));
    }
}

fn read<R: Record, T>(entry: Option<&Entry>, to: impl FnOnce(R) -> T) -> Option<T> {
    entry.and_then(|entry| R::decode_entry(entry).ok()).map(|(record, _)| to(record))
}

fn node(node: Node, mappings: &PhysnetMappings) -> input::Node {
    let (address, disabled) = (node.address(), node.exclusion());
    let is_broken = disabled.is_some() && node.disabled.is_none();
    input::Node {
        provider: id(node.provider.as_uuid()),
        physical_networks: mappings.list_connected(&node),
        has_vlans: uplinks::has_vlans(&node),
        zone: node.zone,
        disabled,
        is_broken,
        is_spare: node.is_spare,
        address,
    }
}

fn provider(provider: Provider) -> input::Provider {
    let convert = |inventory: &Inventory| ClassInventory {
        capacity: inventory.capacity(),
        used: 0,
        min_unit: inventory.min_unit,
        max_unit: inventory.max_unit,
        step_size: inventory.step_size,
    };
    input::Provider {
        parent: provider.parent.map(|parent| id(parent.as_uuid())),
        inventories: provider
            .inventories
            .iter()
            .map(|(class, inventory)| (class.clone(), convert(inventory)))
            .collect(),
        traits: provider.traits,
        aggregates: provider.aggregates.iter().map(id).collect(),
    }
}

fn aggregate(aggregate: Aggregate) -> input::Aggregate {
    input::Aggregate { id: id(&aggregate.uuid), hosts: aggregate.hosts, metadata: aggregate.metadata }
}

/// A server's placement; it has no node before it is built.
fn server(entry: &Entry) -> Option<input::Server> {
    let PlacementSummary { node, project, image } = PlacementSummary::of(entry)?;
    Some(input::Server { node, project, image })
}

/// The bits of a UUID.
fn id(uuid: &Uuid) -> scheduler_core::Id {
    *uuid.as_bytes()
}
