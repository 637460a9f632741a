//! The workspace's packages: their tests, and their dependencies on each other.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde_json::Value;

use crate::{paths, run};

/// The package whose tests run the binary, without a dependency that Cargo knows.
pub(super) const CELL_TESTS: &str = "cell-tests";

/// A member of the workspace.
#[derive(Default)]
pub(super) struct Package {
    pub(super) name: String,
    /// Relative to the repository's root.
    pub(super) dir: PathBuf,
    /// The packages that its library, programs and build script use.
    pub(super) dependencies: BTreeSet<String>,
    pub(super) test_dependencies: BTreeSet<String>,
    /// Cargo's options that select its unit tests.
    pub(super) unit_tests: Vec<String>,
    /// Cargo's options that select its integration tests, without those of long suites.
    pub(super) integration_tests: Vec<String>,
}

/// All members.
pub(super) fn read() -> anyhow::Result<Vec<Package>> {
    let text = run::output(&mut run::cargo(["metadata", "--format-version=1", "--no-deps"]))?;
    let metadata: Value = serde_json::from_str(&text)?;
    let packages = metadata["packages"].as_array().and_then(|packages| packages.iter().map(parse).collect());
    packages.context("cargo metadata has an unexpected format")
}

fn parse(manifest: &Value) -> Option<Package> {
    let dir = Path::new(manifest["manifest_path"].as_str()?).parent()?;
    let mut package = Package {
        name: manifest["name"].as_str()?.to_owned(),
        dir: dir.strip_prefix(paths::root()).ok()?.to_owned(),
        ..Package::default()
    };
    for dependency in manifest["dependencies"].as_array()? {
        let names =
            if dependency["kind"] == "dev" { &mut package.test_dependencies } else { &mut package.dependencies };
        names.insert(dependency["name"].as_str()?.to_owned());
    }
    if package.name == CELL_TESTS {
        package.test_dependencies.insert("mainstay".to_owned());
    }
    for target in manifest["targets"].as_array()?.iter().filter(|target| target["test"] == true) {
        let name = target["name"].as_str()?;
        match target["kind"][0].as_str()? {
            "test" => package.integration_tests.push(format!("--test={name}")),
            "bin" => package.unit_tests.push(format!("--bin={name}")),
            _ => package.unit_tests.push("--lib".to_owned()),
        }
    }
    Some(package)
}
