//! The dependency graph as cargo resolves it for the platform that Mainstay runs on.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use serde_json::Value;

use crate::run;

/// The only platform that is built and tested.
const PLATFORM: &str = "x86_64-unknown-linux-gnu";

/// A workspace or third-party crate.
pub(super) struct Package {
    pub(super) name: String,
    pub(super) version: String,
    /// The licence in its manifest, if any.
    pub(super) licence: Option<String>,
    /// For workspace crates: the layer, which is the folder below `crates/`. The crates in the root are tools.
    pub(super) layer: Option<String>,
    /// Whether it is a member of this workspace.
    pub(super) ours: bool,
    /// The names of its declared dependencies, by dependency kind.
    pub(super) uses: BTreeMap<DependencyKind, BTreeSet<String>>,
}

impl Package {
    /// Whether the product needs `name` because of this crate; its own tests do not count.
    pub(super) fn needs(&self, name: &str) -> bool {
        [DependencyKind::Normal, DependencyKind::Build]
            .iter()
            .any(|kind| self.uses.get(kind).is_some_and(|names| names.contains(name)))
    }
}

/// The kind of a dependency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DependencyKind {
    Normal,
    Build,
    Tests,
}

/// All crates that a build of the workspace needs, ours included.
pub(super) struct Graph {
    pub(super) packages: Vec<Package>,
}

fn layer(package: &Value, metadata: &Value) -> Option<String> {
    let manifest = package["manifest_path"].as_str()?.strip_prefix(metadata["workspace_root"].as_str()?)?;
    Some(manifest.strip_prefix("/crates/").map_or(Some("tools"), |below| below.split('/').next())?.to_owned())
}

impl Graph {
    pub(super) fn read() -> anyhow::Result<Graph> {
        let args = ["metadata", "--format-version", "1", "--locked", "--filter-platform", PLATFORM];
        let text = run::output(&mut run::cargo(args)).context("Cargo.lock does not match the manifests")?;
        Graph::of(&serde_json::from_str(&text)?).context("cargo metadata has an unexpected format")
    }

    fn of(metadata: &Value) -> Option<Graph> {
        let members: BTreeSet<&str> =
            metadata["workspace_members"].as_array()?.iter().filter_map(Value::as_str).collect();
        let resolved: BTreeSet<&str> =
            metadata["resolve"]["nodes"].as_array()?.iter().filter_map(|node| node["id"].as_str()).collect();
        let mut packages = Vec::new();
        for package in metadata["packages"].as_array()? {
            let id = package["id"].as_str()?;
            if !resolved.contains(id) {
                continue;
            }
            let mut uses: BTreeMap<DependencyKind, BTreeSet<String>> = BTreeMap::new();
            for dependency in package["dependencies"].as_array()? {
                let kind = match dependency["kind"].as_str() {
                    None => DependencyKind::Normal,
                    Some("build") => DependencyKind::Build,
                    Some(_) => DependencyKind::Tests,
                };
                uses.entry(kind).or_default().insert(dependency["name"].as_str()?.to_owned());
            }
            packages.push(Package {
                name: package["name"].as_str()?.to_owned(),
                version: package["version"].as_str()?.to_owned(),
                licence: package["license"].as_str().map(str::to_owned),
                layer: members.contains(id).then(|| layer(package, metadata)).flatten(),
                ours: members.contains(id),
                uses,
            });
        }
        Some(Graph { packages })
    }

    pub(super) fn ours(&self) -> impl Iterator<Item = &Package> {
        self.packages.iter().filter(|package| package.ours)
    }
}
