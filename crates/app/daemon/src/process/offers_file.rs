//! Traits and resources that the operator declares for a node, in addition to its driver's. The file is read at startup
//! and on SIGHUP.
//!
//! ```json
//! {
//!   "adds": ["CUSTOM_RACK_7"],
//!   "withholds": ["HW_CPU_X86_AVX512F"],
//!   "parts": [{"name": "card0", "resources": {"CUSTOM_CARD": 2}, "traits": ["CUSTOM_FAST"]}],
//!   "devices": [{"alias": "gpu", "address": "0000:01:00.0"}, {"physical_network": "physnet1", "interface": "eth1"}]
//! }
//! ```
//!
//! An invalid file is a problem in `mainstay status`, and changes nothing; a missing file declares nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use agent::{Node, OfferOverrides};
use anyhow::{Context, bail, ensure};
use driver::pci::DeviceRule;
use placement::catalog::CatalogKind;
use serde::Deserialize;
use telemetry::problems::ProblemKind;
use tokio::signal::unix::{SignalKind, signal};
use world::World;

use crate::home::Home;

/// The maximum number of parts in a file. The other half of a node's limit is for its driver's.
const FILE_PARTS_MAX: usize = nodes::PARTS_MAX / 2;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File {
    adds: BTreeSet<String>,
    withholds: BTreeSet<String>,
    parts: Vec<Part>,
    devices: Vec<Device>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Device {
    alias: Option<String>,
    address: Option<String>,
    id: Option<String>,
    physical_network: Option<String>,
    interface: Option<String>,
}

impl Device {
    fn rule(self) -> anyhow::Result<DeviceRule> {
        let invalid = anyhow::Error::msg::<String>;
        let alias = self.alias.map(|alias| alias.parse()).transpose().map_err(invalid)?;
        Ok(match (alias, self.address, self.id, self.physical_network, self.interface) {
            (Some(alias), Some(address), None, None, None) => {
                DeviceRule::Address(alias, address.parse().map_err(invalid)?)
            }
            (Some(alias), None, Some(id), None, None) => DeviceRule::Id(alias, id.parse().map_err(invalid)?),
            (None, None, None, Some(network), Some(interface)) if !network.trim().is_empty() => {
                DeviceRule::Functions { physical_network: network.trim().into(), interface: interface.trim().into() }
            }
            _ => bail!("a device needs either alias and address, or alias and id, or physical_network and interface"),
        })
    }
}

/// The content of a valid file.
#[derive(Debug, Default, PartialEq, Eq)]
struct Declarations {
    overrides: OfferOverrides,
    devices: Vec<DeviceRule>,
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

/// Applies each node's file, at once and on every SIGHUP. Its problems are reported as soon as it is saved.
pub fn follow(world: &World, home: &Home, health: &rpc::Health, nodes: Vec<Arc<Node>>) -> anyhow::Result<()> {
    let mut hangups = signal(SignalKind::hangup())?;
    let names: BTreeSet<String> = nodes.iter().map(|node| node.name().to_owned()).collect();
    let directory = home.path("offers");
    health.add_problem_source(ProblemKind::OffersFileInvalid, move || problems(&directory, &names));
    let reporting = nodes.clone();
    health.add_problem_source(ProblemKind::DeviceNotOffered, move || {
        let of = |node: &Arc<Node>| {
            node.device_problems().iter().map(|text| format!("{}: {text}", node.name())).collect::<Vec<_>>()
        };
        reporting.iter().flat_map(of).collect()
    });
    let files: Vec<_> = nodes.into_iter().map(|node| (path(home, node.name()), node)).collect();
    let read_all = move || {
        for (file, node) in &files {
            match read(file) {
                Ok(Declarations { overrides, devices }) => {
                    node.offers(overrides);
                    node.offer_devices(devices);
                }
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

/// The problems of the files in `directory` that belong to `nodes`.
fn problems(directory: &Path, nodes: &BTreeSet<String>) -> Vec<String> {
    let mut problems = Vec::new();
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if name.strip_suffix(".json").is_some_and(|node| nodes.contains(node)) {
            match read(&path) {
                Ok(own) => {
                    problems.extend(unknown_names(&own.overrides).map(|name| format!("{}: {name}", path.display())))
                }
                Err(error) => problems.push(format!("{error:#}; correct it, and send the agent SIGHUP")),
            }
            continue;
        }
        let lower = name.to_lowercase();
        let stem = lower.trim_end_matches(".txt").trim_end_matches(".json");
        if nodes.contains(stem) {
            problems.push(format!("{} is not read: rename it to {stem}.json", path.display()));
        }
    }
    problems.sort_unstable();
    problems
}

/// Describes each name that is neither standard nor custom. Such a name is most likely misspelt.
fn unknown_names(own: &OfferOverrides) -> impl Iterator<Item = String> {
    let traits = own.adds.iter().chain(&own.withholds).chain(own.parts.iter().flat_map(|part| &part.traits));
    let classes = own.parts.iter().flat_map(|part| part.resources.keys());
    let names = traits.map(|name| (CatalogKind::Trait, name)).chain(classes.map(|name| (CatalogKind::Class, name)));
    names.filter(|(kind, name)| !name.starts_with("CUSTOM_") && !kind.is_standard(name)).map(|(kind, name)| {
        let closest = kind.standard().iter().min_by_key(|known| strsim::levenshtein(known, name));
        let closest = closest.copied().unwrap_or_default();
        format!("{name} is not a standard name; the closest is {closest}, and your own names start with CUSTOM_")
    })
}

fn read(path: &Path) -> anyhow::Result<Declarations> {
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Declarations::default()),
        bytes => bytes.with_context(|| format!("cannot read {}", path.display()))?,
    };
    parse(&bytes).with_context(|| format!("{} is invalid", path.display()))
}

fn parse(bytes: &[u8]) -> anyhow::Result<Declarations> {
    let File { adds, withholds, parts, devices } = serde_json::from_str(&config::text_file::decode(bytes)?)?;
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
    ensure!(parts.len() <= FILE_PARTS_MAX, "it has {} parts, and the limit is {FILE_PARTS_MAX}", parts.len());
    for Part { name, resources, .. } in &parts {
        let (count, limit) = (resources.len(), nodes::PART_CLASSES_MAX);
        ensure!(count <= limit, "the part {name:?} has {count} resource classes, and the limit is {limit}");
    }
    let part = |part: Part| driver::Part { name: part.name, resources: part.resources, traits: part.traits };
    let overrides = OfferOverrides { adds, withholds, parts: parts.into_iter().map(part).collect() };
    let rule = |(device, number): (Device, usize)| device.rule().with_context(|| format!("entry {number} of devices"));
    Ok(Declarations { overrides, devices: devices.into_iter().zip(1..).map(rule).collect::<Result<_, _>>()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_file_is_rejected_entirely() {
        let read =
            parse(br#"{"adds": ["CUSTOM_RACK_7"], "parts": [{"name": "card0", "resources": {"CUSTOM_CARD": 2}}]}"#);
        let own = read.unwrap().overrides;
        assert_eq!((own.adds.len(), own.withholds.len(), own.parts[0].resources["CUSTOM_CARD"]), (1, 0, 2));
        for bad in [r#"{"add": []}"#, r#"{"adds": ["custom"]}"#, r#"{"parts": [{"name": ""}]}"#, "7", ""] {
            assert!(parse(bad.as_bytes()).is_err(), "{bad}");
        }
        let parts: Vec<_> =
            (0..=FILE_PARTS_MAX).map(|number| serde_json::json!({ "name": number.to_string() })).collect();
        let oversized = parse(serde_json::json!({ "parts": parts }).to_string().as_bytes()).unwrap_err();
        assert_eq!(oversized.to_string(), "it has 1025 parts, and the limit is 1024");
        assert_eq!(super::read(Path::new("/nowhere/n1.json")).unwrap(), Declarations::default());
    }

    #[test]
    fn devices_are_named_in_one_of_three_ways() {
        let devices = |entries: &str| parse(format!(r#"{{"devices": [{entries}]}}"#).as_bytes()).map(|it| it.devices);
        let valid = r#"{"alias": "GPU", "address": "1:0.0"}, {"alias": "t4", "id": "10DE:1EB8"},
            {"physical_network": "wire", "interface": "eth1"}"#;
        let classes: Vec<_> = devices(valid).unwrap().iter().map(DeviceRule::class).collect();
        assert_eq!(classes, ["CUSTOM_PCI_GPU", "CUSTOM_PCI_T4", "CUSTOM_VF_WIRE"]);
        for (entry, cause) in
            [(r#"{"alias": "a"}"#, "needs either"), (r#"{"alias": "a", "id": "1:0.0"}"#, "such as 10de")]
        {
            assert!(format!("{:#}", devices(entry).unwrap_err()).contains(cause), "{entry}");
        }
    }

    #[test]
    fn misspelt_names_and_invalid_files_are_problems() {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("n1.json", "\u{feff}{\"withholds\": [\"HW_CPU_X86_AVX512\"],\r\n\"adds\": [\"CUSTOM_A\"]}"),
            ("n2.json", "{"),
            ("n3.JSON", "{}"),
            ("other.json", "{"),
        ] {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let problems = problems(dir.path(), &["n1", "n2", "n3"].map(str::to_owned).into());
        let expected = ["the closest is HW_CPU_X86_AVX512F", "n2.json is invalid: EOF", "rename it to n3.json"];
        assert_eq!(problems.len(), expected.len(), "{problems:?}");
        assert!(problems.iter().zip(expected).all(|(problem, part)| problem.contains(part)), "{problems:?}");
    }
}
