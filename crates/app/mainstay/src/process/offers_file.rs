//! Traits and resources that the operator declares for a node, in addition to its driver's. The file is read at startup
//! and on SIGHUP.
//!
//! ```json
//! {
//!   "adds": ["CUSTOM_RACK_7"],
//!   "withholds": ["HW_CPU_X86_AVX512F"],
//!   "parts": [{"name": "card0", "resources": {"CUSTOM_CARD": 2}, "traits": ["CUSTOM_FAST"]}]
//! }
//! ```
//!
//! An invalid file is logged and changes nothing; a missing file declares nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use agent::{Node, OfferOverrides};
use anyhow::{Context, ensure};
use serde::Deserialize;
use tokio::signal::unix::{SignalKind, signal};
use world::World;

use crate::home::Home;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File {
    adds: BTreeSet<String>,
    withholds: BTreeSet<String>,
    parts: Vec<Part>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Part {
    name: String,
    #[serde(default)]
    resources: BTreeMap<String, u64>,
    #[serde(default)]
    traits: BTreeSet<String>,
}

/// The path of the file for `node`.
fn path(home: &Home, node: &str) -> PathBuf {
    home.path("offers").join(format!("{node}.json"))
}

/// Applies each node's file, at once and on every SIGHUP.
pub fn follow(world: &World, home: &Home, nodes: Vec<Arc<Node>>) -> anyhow::Result<()> {
    let mut hangups = signal(SignalKind::hangup())?;
    let files: Vec<_> = nodes.into_iter().map(|node| (path(home, node.name()), node)).collect();
    let read_all = move || {
        for (file, node) in &files {
            match read(file) {
                Ok(own) => node.offers(own),
                Err(error) => {
                    tracing::warn!(
                        node = node.name(),
                        error = format!("{error:#}"),
                        "the node keeps its previous traits and resources"
                    );
                }
            }
        }
    };
    read_all();
    world.spawn("offers of operators", async move {
        while hangups.recv().await.is_some() {
            read_all();
        }
    });
    Ok(())
}

fn read(path: &Path) -> anyhow::Result<OfferOverrides> {
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(OfferOverrides::default()),
        bytes => bytes.with_context(|| format!("cannot read {}", path.display()))?,
    };
    parse(&bytes).with_context(|| format!("{} is invalid", path.display()))
}

fn parse(bytes: &[u8]) -> anyhow::Result<OfferOverrides> {
    let File { adds, withholds, parts } = serde_json::from_slice(bytes)?;
    let named = adds.iter().chain(&withholds);
    let of_parts = parts.iter().flat_map(|part| part.traits.iter().chain(part.resources.keys()));
    for name in named.chain(of_parts) {
        let letters = name.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_');
        ensure!(
            letters && !name.is_empty(),
            "{name:?} is not a valid name of a trait or a resource class: use A to Z, 0 to 9 and _"
        );
    }
    let names: BTreeSet<&String> = parts.iter().map(|part| &part.name).collect();
    ensure!(names.len() == parts.len() && !names.contains(&String::new()), "each part needs a name of its own");
    let part = |part: Part| driver::Part { name: part.name, resources: part.resources, traits: part.traits };
    Ok(OfferOverrides { adds, withholds, parts: parts.into_iter().map(part).collect() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_file_is_rejected_entirely() {
        let read =
            parse(br#"{"adds": ["CUSTOM_RACK_7"], "parts": [{"name": "card0", "resources": {"CUSTOM_CARD": 2}}]}"#);
        let own = read.unwrap();
        assert_eq!((own.adds.len(), own.withholds.len(), own.parts[0].resources["CUSTOM_CARD"]), (1, 0, 2));
        for bad in [r#"{"add": []}"#, r#"{"adds": ["custom"]}"#, r#"{"parts": [{"name": ""}]}"#, "7", ""] {
            assert!(parse(bad.as_bytes()).is_err(), "{bad}");
        }
        assert_eq!(super::read(Path::new("/nowhere/n1.json")).unwrap(), OfferOverrides::default());
    }
}
