//! Layering: the folder of a crate is its layer, and it may only depend on that layer and lower ones. Of the node layer,
//! the control plane uses only `node-spec` and `proto-node`.
//!
//! The tools (this crate, cell tests, the simulation, benchmarks) are outside the layers: they may use any crate, and
//! product crates use them only in tests.

use std::collections::BTreeMap;

use super::graph::{Graph, Package};

/// From the bottom up; the order of the variants defines the rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Layer {
    Foundation,
    Node,
    Cloud,
    Openstack,
    App,
    Tools,
}

impl Layer {
    fn named(name: &str) -> Option<Layer> {
        Some(match name {
            "foundation" => Layer::Foundation,
            "node" => Layer::Node,
            "cloud" => Layer::Cloud,
            "openstack" => Layer::Openstack,
            "app" => Layer::App,
            "tools" => Layer::Tools,
            _ => return None,
        })
    }
}

/// Third-party crates that only some layers may use, each with the reason.
const RESTRICTED: &[(&str, &[Layer], &str)] = &[
    ("axum", &[Layer::Openstack, Layer::App, Layer::Tools], "HTTP stays out of the domain logic"),
    ("anyhow", &[Layer::App, Layer::Tools], "callers must tell `no`, `not now` and `unknown outcome` apart"),
    ("clap", &[Layer::App, Layer::Tools], "only the binary has arguments"),
    ("rusqlite", &[Layer::Foundation, Layer::Tools], "the store's engine is hidden behind its interface"),
    (
        "tonic",
        &[Layer::Foundation, Layer::Node, Layer::Cloud, Layer::App, Layer::Tools],
        "the HTTP APIs call functions, not services",
    ),
];

pub(super) fn check(graph: &Graph) -> Vec<String> {
    let mut violations = Vec::new();
    let mut layers = BTreeMap::new();
    for package in graph.ours() {
        match package.layer.as_deref().and_then(Layer::named) {
            Some(layer) => {
                layers.insert(package.name.as_str(), layer);
            }
            None => violations.push(format!(
                "{}: its folder is not a layer: foundation, node, cloud, openstack, app or tools",
                package.name
            )),
        }
    }
    for package in graph.ours() {
        let Some(layer) = layers.get(package.name.as_str()) else { continue };
        let needed = package.uses.iter().filter(|(kind, _)| **kind != super::graph::DependencyKind::Tests);
        for name in needed.flat_map(|(_, names)| names) {
            violations
                .extend(layers.get(name.as_str()).and_then(|other| check_direction(package, *layer, name, *other)));
            violations.extend(check_restricted(package, *layer, name));
        }
    }
    violations
}

fn check_direction(package: &Package, layer: Layer, name: &str, other: Layer) -> Option<String> {
    let up = other > layer
        || (other == Layer::Node
            && !["node-spec", "proto-node"].contains(&name)
            && [Layer::Cloud, Layer::Openstack].contains(&layer));
    up.then(|| {
        format!("{} ({layer:?}) must not use {name} ({other:?}): dependencies must point to lower layers", package.name)
    })
}

fn check_restricted(package: &Package, layer: Layer, name: &str) -> Option<String> {
    let (_, layers, why) = RESTRICTED.iter().find(|(restricted, ..)| *restricted == name)?;
    (!layers.contains(&layer)).then(|| format!("{} ({layer:?}) must not use {name}: {why}", package.name))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::graph::DependencyKind;
    use super::*;

    fn package(name: &str, layer: &str, uses: &[&str]) -> Package {
        Package {
            name: name.to_owned(),
            version: "0.1.0".to_owned(),
            licence: None,
            layer: Some(layer.to_owned()),
            ours: true,
            uses: BTreeMap::from([(
                DependencyKind::Normal,
                uses.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>(),
            )]),
        }
    }

    fn violations(packages: Vec<Package>) -> usize {
        check(&Graph { packages }).len()
    }

    #[test]
    fn dependencies_point_to_lower_layers() {
        let workspace = |uses: &[&str]| {
            vec![
                package("store", "foundation", uses),
                package("servers", "cloud", &["store"]),
                package("sim", "tools", &[]),
            ]
        };
        assert_eq!(violations(workspace(&[])), 0);
        assert_eq!(violations(workspace(&["servers"])), 1);
        assert_eq!(violations(workspace(&["sim"])), 1);
        assert_eq!(violations(vec![package("servers", "cloud", &["agent"]), package("agent", "node", &[])]), 1);
        assert_eq!(violations(vec![package("attic", "loft", &[])]), 1);
    }

    #[test]
    fn restricted_crate_is_rejected_in_other_layers() {
        assert_eq!(violations(vec![package("servers", "cloud", &["axum"])]), 1);
        assert_eq!(violations(vec![package("api", "openstack", &["axum"])]), 0);
    }
}
