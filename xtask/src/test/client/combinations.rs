//! Random walks through resources, server states, deletions and undos.
//!
//! The suite is in `combinations/`, and needs only Python's standard library.

use std::path::{Path, PathBuf};

use anyhow::Context as _;

use super::cell;
use crate::test::suites::read_seed;
use crate::{build, isolation, paths, python, run, sim};

/// Builds the binary for the walks on fake nodes, unless `MAINSTAY_BIN` names one. Without optimisation, they take four
/// times as long.
pub(in crate::test) fn prepare() -> anyhow::Result<()> {
    python::check_version()?;
    let binary = if let Some(other) = std::env::var_os(build::BINARY_VARIABLE) {
        PathBuf::from(other)
    } else {
        let built = build::targets(&["--profile", sim::PROFILE, "--bin", "mainstay"])?;
        built.into_iter().next().context("cargo has built no `mainstay`")?.path
    };
    build::copy_executable(&binary, &locate_optimised_binary())
}

/// A copy, which later builds do not change.
fn locate_optimised_binary() -> PathBuf {
    paths::target().join("suites/optimised/mainstay")
}

/// The suite. `MAINSTAY_PARTS` has further options of its `main.py`.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    walk(&locate_optimised_binary(), "fake", 50_000).and(walk(&cell::binary(), "qemu", 1000))
}

/// One short walk with each driver.
pub(in crate::test) fn run_sample() -> anyhow::Result<()> {
    walk(&cell::binary(), "fake", 250).and(walk(&cell::binary(), "qemu", 60))
}

fn walk(binary: &Path, driver: &str, steps: u32) -> anyhow::Result<()> {
    let findings = paths::target().join("combinations").join(driver);
    if findings.exists() {
        std::fs::remove_dir_all(&findings)?;
    }
    let mut suite = isolation::in_pid_namespace(Path::new("unshare"));
    python::add_script(suite.args(["--net", "python3"]), "combinations/main.py");
    suite.arg(binary).arg(findings);
    suite.args([format!("--driver={driver}"), format!("--steps={steps}"), format!("--seed={}", read_seed()?)]);
    // Fake walks mostly wait, while the guests of two cells would starve each other on a small machine.
    if driver == "fake" {
        suite.args(["--takeover", "--jobs=2"]);
    }
    run::check(suite.args(std::env::var("MAINSTAY_PARTS").unwrap_or_default().split_whitespace()))
}
