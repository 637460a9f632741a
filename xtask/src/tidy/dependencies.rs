//! Rules for third-party crates: allowed licences, one version each, and a single cryptography provider.

use std::collections::{BTreeMap, BTreeSet};

use super::graph::{Graph, Package};
use super::{Exception, except, licence};

/// Licences that only require their text to be preserved.
const LICENCES: &[&str] = &[
    "0BSD",
    "Apache-2.0",
    "Apache-2.0 WITH LLVM-exception",
    "BSD-1-Clause",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "BSL-1.0",
    "CC0-1.0",
    "ISC",
    "MIT",
    "Unicode-3.0",
    "Unlicense",
    "Zlib",
];

/// Crates under another licence.
const OTHERWISE_LICENSED: &[Exception] =
    &[("libbz2-rs-sys", "the licence of bzip2 itself: BSD-like, and altered versions must be marked as such")];

/// Crates that are built in two versions, because two of our dependencies require different ones.
const TWICE: &[Exception] = &[
    ("base64", "axum and tonic are one version behind"),
    ("block-buffer", WEBSOCKETS),
    ("cpufeatures", WEBSOCKETS),
    ("crypto-common", WEBSOCKETS),
    ("digest", WEBSOCKETS),
    ("foldhash", "comes with hashbrown"),
    ("getrandom", "ring requires an older version; small, and both call the kernel"),
    ("hashbrown", "protox uses petgraph, which is behind; only while building"),
    ("prettyplease", "tonic-build is behind prost-build; only while building"),
    ("quick-xml", "object_store is one version behind"),
    ("rand", WEBSOCKETS),
    ("rand_core", WEBSOCKETS),
    ("sha1", WEBSOCKETS),
    ("syn", "authors of derive macros are moving from one to the next; only while building"),
    ("synstructure", "comes with syn"),
    ("tungstenite", WEBSOCKETS),
    ("unicode-width", "protox uses miette, which is behind; only while building"),
];

const WEBSOCKETS: &str = "the WebSockets of axum are one version behind";

/// Crates that duplicate existing functionality; one cryptography provider is enough to maintain.
const BANNED: &[(&str, &str)] = &[
    ("aws-lc-rs", "rustls runs on ring here"),
    ("aws-lc-sys", "rustls runs on ring here"),
    ("boring", "this project uses rustls for TLS"),
    ("native-tls", "this project uses rustls for TLS"),
    ("openssl", "this project uses rustls for TLS"),
    ("openssl-sys", "this project uses rustls for TLS"),
    ("reqwest", "this project already uses hyper"),
];

pub(super) fn check(graph: &Graph) -> Vec<String> {
    let mut violations = except("licences", OTHERWISE_LICENSED, graph.packages.iter().filter_map(unlicensed));
    violations.extend(except("duplicates", TWICE, duplicates(graph)));
    for package in &graph.packages {
        if let Some((_, why)) = BANNED.iter().find(|(name, _)| *name == package.name) {
            let users = graph.packages.iter().filter(|user| user.needs(&package.name));
            let users: Vec<&str> = users.map(|user| user.name.as_str()).collect();
            violations.push(format!("{} (for {}) is banned: {why}", package.name, users.join(", ")));
        }
    }
    violations
}

fn unlicensed(package: &Package) -> Option<(String, String)> {
    let Some(stated) = &package.licence else {
        return Some((package.name.clone(), format!("{} {}: states no licence", package.name, package.version)));
    };
    let fine = licence::allowed(stated, |name| LICENCES.contains(&name));
    (!fine).then(|| (package.name.clone(), format!("{} {}: licence {stated}", package.name, package.version)))
}

fn duplicates(graph: &Graph) -> Vec<(String, String)> {
    let mut versions: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for package in &graph.packages {
        versions.entry(&package.name).or_default().insert(&package.version);
    }
    let twice = versions.into_iter().filter(|(_, versions)| versions.len() > 1);
    twice
        .map(|(name, versions)| {
            let versions: Vec<&str> = versions.into_iter().collect();
            (name.to_owned(), format!("{name} is built in several versions: {}", versions.join(", ")))
        })
        .collect()
}
