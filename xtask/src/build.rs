//! The one unoptimised build, which every command shares.
//!
//! Cargo compiles a crate again for each set of features, and derives those from the selected packages. So commands
//! select targets, and never narrow the packages in a way that changes features. The profile is in `Cargo.toml`, and
//! the compiler in `.cargo/config.toml`.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use serde_json::Value;

use crate::{paths, run};

/// Names the binary under test, for the harness.
pub(crate) const BINARY_VARIABLE: &str = "MAINSTAY_BIN";
/// Names the directory of the executables that the suite runner has built. Inside a suite, nothing is built again.
pub(crate) const PREBUILT_VARIABLE: &str = "MAINSTAY_PREBUILT";
/// Packages without a library that together enable all features of the workspace. Selecting them beside other packages
/// builds nothing more, and reuses the workspace's build. Tidy checks that.
pub(crate) const FEATURE_ROOTS: [&str; 4] = ["mainstay", "bench", "xtask", "shared-features"];

/// A program or test executable that Cargo has built.
#[derive(Debug, PartialEq)]
pub(crate) struct Executable {
    /// The name of its Cargo target.
    pub(crate) name: String,
    pub(crate) path: PathBuf,
    /// The directory of its package, in which Cargo would run it.
    pub(crate) package: PathBuf,
    pub(crate) is_test: bool,
}

impl Executable {
    /// Reads one of Cargo's JSON messages.
    fn from_message(message: &Value) -> Option<Executable> {
        Some(Executable {
            name: message["target"]["name"].as_str()?.to_owned(),
            path: message["executable"].as_str()?.into(),
            package: Path::new(message["manifest_path"].as_str()?).parent()?.into(),
            is_test: message["profile"]["test"] == true,
        })
    }
}

/// Builds the binary and returns its path.
pub(crate) fn mainstay() -> anyhow::Result<PathBuf> {
    program("mainstay")
}

/// The binary that `MAINSTAY_BIN` names, or else that of the working tree.
pub(crate) fn binary_under_test() -> anyhow::Result<PathBuf> {
    match std::env::var_os(BINARY_VARIABLE) {
        Some(_) => Ok(harness::binary::path().to_path_buf()),
        None => mainstay(),
    }
}

/// Builds a program of the workspace and returns its path.
pub(crate) fn program(name: &str) -> anyhow::Result<PathBuf> {
    build_target("--bin", name)
}

/// Builds an integration test and returns its path.
pub(crate) fn test_executable(name: &str) -> anyhow::Result<PathBuf> {
    build_target("--test", name)
}

fn build_target(kind: &str, name: &str) -> anyhow::Result<PathBuf> {
    if let Some(dir) = std::env::var_os(PREBUILT_VARIABLE) {
        return Ok(Path::new(&dir).join(name));
    }
    let built = targets(&[kind, name])?.into_iter().find(|executable| executable.name == name);
    Ok(built.with_context(|| format!("cargo has built no `{name}`"))?.path)
}

/// Builds the targets that Cargo's options select, such as `--bin mainstay`.
pub(crate) fn targets(options: &[&str]) -> anyhow::Result<Vec<Executable>> {
    let mut built = Vec::new();
    stream(run::cargo(["build", "--workspace"]).args(options), &mut |executable| built.push(executable))?;
    Ok(built)
}

/// Runs a build, and passes on each executable as soon as it exists. Returns the number of warnings, which includes
/// those of cached crates.
pub(crate) fn stream(cargo: &mut Command, on_built: &mut dyn FnMut(Executable)) -> anyhow::Result<usize> {
    cargo.args(["--locked", "--message-format=json"]).stdout(Stdio::piped());
    let mut child = cargo.spawn().context("cannot start cargo")?;
    let pipe = child.stdout.take().context("cargo has no output")?;
    let mut warnings = 0;
    for line in BufReader::new(pipe).lines() {
        let message: Value = serde_json::from_str(&line?).unwrap_or_default();
        if let Some(text) = message["message"]["rendered"].as_str() {
            eprint!("{text}");
        }
        warnings += usize::from(is_warning(&message));
        if let Some(executable) = Executable::from_message(&message) {
            on_built(executable);
        }
    }
    let status = child.wait()?;
    ensure!(status.success(), "the build exited with {status}");
    Ok(warnings)
}

fn is_warning(message: &Value) -> bool {
    message["reason"] == "compiler-message" && message["message"]["level"] == "warning"
}

/// Copies an executable, also over one that is running.
pub(crate) fn copy_executable(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(to.parent().context("the copy has no directory")?)?;
    // A process of an interrupted run may still execute the old file, which then cannot be overwritten.
    let partial = to.with_extension("partial");
    fs::copy(from, &partial).with_context(|| format!("cannot copy {}", from.display()))?;
    Ok(fs::rename(partial, to)?)
}

/// Builds the guest image `tiny`, unless it is current.
pub(crate) fn guest_image() -> anyhow::Result<()> {
    guest_image::build(&paths::guest_image(), &mut |line| println!("{line}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_warnings_count_as_warnings() {
        assert!(is_warning(&json!({ "reason": "compiler-message", "message": { "level": "warning" } })));
        assert!(!is_warning(&json!({ "reason": "compiler-message", "message": { "level": "note" } })));
        assert!(!is_warning(&json!({ "reason": "compiler-artifact", "fresh": true })));
    }

    #[test]
    fn tests_are_distinguished_from_programs_and_libraries() {
        let mut message = json!({ "manifest_path": "/r/sim/Cargo.toml", "target": { "name": "sim" } });
        assert_eq!(Executable::from_message(&message), None);
        message["executable"] = json!("/r/sim-1");
        for is_test in [false, true] {
            message["profile"] = json!({ "test": is_test });
            let expected =
                Executable { name: "sim".into(), path: "/r/sim-1".into(), package: "/r/sim".into(), is_test };
            assert_eq!(Executable::from_message(&message), Some(expected));
        }
    }
}
