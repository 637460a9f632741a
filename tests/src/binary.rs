//! The binary under test: the one from the same build, which is built here only if missing or stale.
//!
//! Test executables are in `target/PROFILE/deps`; the binary and the test programs are one level above. Cargo lists the
//! binary's sources in a file beside it. If a source is newer or the binary is missing, cargo is run to build it, once
//! per process.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

static PROGRAM: OnceLock<PathBuf> = OnceLock::new();

/// Overrides the binary under test for the rest of this process.
///
/// # Panics
/// If another binary has already been used.
pub fn use_program(program: &Path) {
    assert_eq!(PROGRAM.get_or_init(|| program.to_path_buf()), program, "cells of another program have been started");
}

/// The program. `MAINSTAY_BIN` names another one, also by a path from the workspace root.
pub(crate) fn path() -> &'static Path {
    PROGRAM.get_or_init(|| match std::env::var_os("MAINSTAY_BIN") {
        Some(named) => Some(workspace_root().join(&named)).filter(|it| it.is_file()).unwrap_or_else(|| named.into()),
        None => built(),
    })
}

/// A command that runs the program.
pub fn command() -> Command {
    Command::new(path())
}

fn workspace_root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("this crate is in the workspace root")
}

fn built() -> PathBuf {
    let own = std::env::current_exe().expect("the running test has a path");
    let profile = own.ancestors().find(|dir| dir.ends_with("deps")).or(Some(&own)).and_then(Path::parent);
    let profile = profile.expect("the executable is in or below target/PROFILE");
    let program = profile.join("mainstay");
    if !is_fresh(&program) {
        build(profile);
    }
    assert!(program.exists(), "cargo built no {}", program.display());
    program
}

/// Whether the binary exists and is newer than every source in cargo's dependency file.
fn is_fresh(program: &Path) -> bool {
    let changed = |path: &Path| path.metadata().and_then(|found| found.modified()).ok();
    let (Some(built), Ok(list)) = (changed(program), std::fs::read_to_string(program.with_extension("d"))) else {
        return false;
    };
    let sources = list.split_once(": ").map_or("", |(_, sources)| sources);
    sources.split_whitespace().all(|source| changed(Path::new(source)).is_some_and(|changed| changed <= built))
}

fn build(profile: &Path) {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.current_dir(workspace_root()).args(["build", "--quiet", "--package", "mainstay", "--bin", "mainstay"]);
    command.arg("--target-dir").arg(profile.parent().expect("the profile is in the target directory"));
    if profile.ends_with("release") {
        command.arg("--release");
    } else {
        // As in a build of the whole workspace.
        command.args(["--features", "planted/switches"]);
    }
    let status = command.status().expect("cargo can be started");
    assert!(status.success(), "the program under test does not build: {status}");
}
