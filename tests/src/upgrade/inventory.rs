//! The expected state of the cell: every resource that the API has acknowledged, and the boot of every guest.
//!
//! Each resource has a unique name with a common prefix. A request that took effect twice, or a resource that outlived its
//! deletion, therefore shows as an unexpected entry of a list.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde_json::Value;

use super::text;

/// The prefix of all names that the workload uses.
pub(super) const PREFIX: &str = "load-";

/// A type of resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ResourceKind {
    Server,
    Volume,
    Backup,
    FloatingIp,
    Project,
    User,
}

impl ResourceKind {
    pub(super) const ALL: [ResourceKind; 6] = [
        ResourceKind::Server,
        ResourceKind::Volume,
        ResourceKind::Backup,
        ResourceKind::FloatingIp,
        ResourceKind::Project,
        ResourceKind::User,
    ];

    /// Its key in request and response bodies.
    pub(super) fn key(self) -> &'static str {
        match self {
            ResourceKind::Server => "server",
            ResourceKind::Volume => "volume",
            ResourceKind::Backup => "backup",
            ResourceKind::FloatingIp => "floatingip",
            ResourceKind::Project => "project",
            ResourceKind::User => "user",
        }
    }

    /// The path of its collection.
    pub(super) fn path(self) -> String {
        let service = match self {
            ResourceKind::Server => "compute/v2.1",
            ResourceKind::Volume | ResourceKind::Backup => "volume/v3",
            ResourceKind::FloatingIp => "network/v2.0",
            ResourceKind::Project | ResourceKind::User => "identity/v3",
        };
        format!("/{service}/{}s", self.key())
    }

    /// The path of the list with all attributes.
    pub(super) fn list_path(self) -> String {
        match self {
            ResourceKind::Server | ResourceKind::Volume | ResourceKind::Backup => format!("{}/detail", self.path()),
            ResourceKind::FloatingIp | ResourceKind::Project | ResourceKind::User => self.path(),
        }
    }

    /// The attribute that holds the unique name.
    pub(super) fn name_attribute(self) -> &'static str {
        if self == ResourceKind::FloatingIp { "description" } else { "name" }
    }
}

/// Whether `shown` has every attribute of the object `expected`.
pub(super) fn matches(shown: &Value, expected: &Value) -> bool {
    expected.as_object().into_iter().flatten().all(|(name, value)| shown[name] == *value)
}

/// Where a guest runs: the node and the number of the boot. More than one entry means that it runs twice.
pub(super) type Boots = BTreeSet<(String, String)>;

#[derive(Default)]
pub(super) struct Inventory {
    /// The expected attributes, by kind and id.
    pub(super) resources: BTreeMap<(ResourceKind, String), Value>,
    /// By the id of the server.
    pub(super) guests: BTreeMap<String, Boots>,
}

impl Inventory {
    /// How the list `body` differs from the expected resources of `kind`.
    pub(super) fn differences(&self, kind: ResourceKind, body: &Value) -> Vec<String> {
        let listed = body[format!("{}s", kind.key())].as_array().into_iter().flatten();
        let expected = self.resources.iter().filter(|((of, _), _)| *of == kind);
        let mut missing: BTreeMap<&String, &Value> = expected.map(|((_, id), attributes)| (id, attributes)).collect();
        let mut differences = Vec::new();
        for shown in listed {
            match missing.remove(&text(&shown["id"])) {
                Some(expected) if matches(shown, expected) => {}
                Some(expected) => differences.push(format!("{kind:?} should have {expected}, but is {shown}")),
                None if text(&shown[kind.name_attribute()]).starts_with(PREFIX) => {
                    differences.push(format!("{kind:?} is a duplicate, or was deleted or refused: {shown}"));
                }
                None => {}
            }
        }
        differences.extend(missing.iter().map(|(id, expected)| format!("{kind:?} {id} is not listed: {expected}")));
        differences
    }
}

/// The running guests according to the fake drivers' files, which have one line `NODE GUEST STATE RUN` for each change.
pub(super) fn running_guests(files: &[PathBuf]) -> BTreeMap<String, Boots> {
    let mut running: BTreeMap<String, Boots> = BTreeMap::new();
    for file in files {
        let content = std::fs::read_to_string(file).expect("the fake driver's file can be read");
        // The last line may be incomplete.
        for line in content.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
            let [node, guest, state, run] = line.split(' ').collect::<Vec<_>>()[..] else { continue };
            let boots = running.entry(guest.to_owned()).or_default();
            boots.retain(|(other, _)| other != node);
            if state == "running" {
                boots.insert((node.to_owned(), run.to_owned()));
            }
        }
    }
    running.retain(|_, boots| !boots.is_empty());
    running
}
