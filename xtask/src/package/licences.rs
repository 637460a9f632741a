//! The licences of everything in the package: our own, and those of the crates that are compiled into the program.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::Context;
use serde_json::Value;

use crate::{paths, run};

/// File name prefixes of the crates' licence files.
const NAMES: [&str; 4] = ["licen", "copying", "copyright", "notice"];

/// The combined text; a licence that several crates share appears once.
pub(super) fn all() -> anyhow::Result<String> {
    let own = fs::read_to_string(paths::root().join("LICENSE"))?;
    let mut text = format!(
        "Mainstay is under the Apache License 2.0:\n\n{own}\nThe guest image tiny.qcow2 contains programs of Debian; their \
         licences are in it, in /usr/share/doc.\n\nThese crates are compiled into the program:\n\n"
    );
    let mut texts: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (name, licence, dir) in crates()? {
        text += &format!("  {name}: {licence}\n");
        for file in fs::read_dir(&dir).with_context(|| format!("cannot list {dir}"))? {
            let file = file?;
            let is_licence =
                NAMES.iter().any(|start| file.file_name().to_string_lossy().to_lowercase().starts_with(start));
            if is_licence && file.file_type()?.is_file() {
                let content = String::from_utf8_lossy(&fs::read(file.path())?).trim().to_owned();
                texts.entry(content).or_default().insert(name.clone());
            }
        }
    }
    for (content, names) in texts {
        let names = names.into_iter().collect::<Vec<_>>().join(", ");
        text += &format!("\n{}\n{names}:\n\n{content}\n", "-".repeat(72));
    }
    let scripts = fs::read_to_string(paths::root().join("crates/openstack/api-console/assets/licences.txt"))?;
    Ok(format!("{text}\n{}\nThe console's pages contain these packages:\n\n{scripts}", "-".repeat(72)))
}

/// The name with version, the licence and the directory of every third-party crate in the binary.
fn crates() -> anyhow::Result<Vec<(String, String, String)>> {
    let tree =
        ["tree", "--locked", "--package", "mainstay", "--edges", "normal", "--prefix", "none", "--format", "{p}"];
    let tree = run::output(&mut run::cargo(tree))?;
    let used: BTreeSet<String> = tree.lines().filter_map(named).collect();
    let metadata = run::output(&mut run::cargo(["metadata", "--format-version", "1", "--locked"]))?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let mut found = Vec::new();
    for package in metadata["packages"].as_array().into_iter().flatten() {
        let text = |field: &str| package[field].as_str().unwrap_or_default().to_owned();
        let name = format!("{} {}", text("name"), text("version"));
        let dir = Path::new(&text("manifest_path")).parent().map(|dir| dir.display().to_string()).unwrap_or_default();
        if !package["source"].is_null() && used.contains(&name) {
            found.push((name, text("license"), dir));
        }
    }
    found.sort();
    Ok(found)
}

/// `name version` of a line such as `name v1.2.3 (*)`.
fn named(line: &str) -> Option<String> {
    let mut words = line.split_whitespace();
    Some(format!("{} {}", words.next()?, words.next()?.strip_prefix('v')?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crates_are_named_with_their_versions() {
        assert_eq!(named("bytes v1.10.1 (*)").as_deref(), Some("bytes 1.10.1"));
        assert_eq!(named(""), None);
    }
}
