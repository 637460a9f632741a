//! Random walks through resources, server states, deletions and undos.
//!
//! The suite is in `combinations/`, and needs only Python's standard library.

use std::path::Path;

use super::cell;
use crate::test::suites::read_seed;
use crate::{isolation, paths, python, run};

/// The suite. `MAINSTAY_PARTS` has further options of its `main.py`.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    walk("fake", 50_000).and(walk("qemu", 1000))
}

/// One short walk with each driver.
pub(in crate::test) fn run_sample() -> anyhow::Result<()> {
    walk("fake", 250).and(walk("qemu", 60))
}

fn walk(driver: &str, steps: u32) -> anyhow::Result<()> {
    let findings = paths::target().join("combinations").join(driver);
    if findings.exists() {
        std::fs::remove_dir_all(&findings)?;
    }
    let mut suite = isolation::in_pid_namespace(Path::new("unshare"));
    python::add_script(suite.args(["--net", "python3"]), "combinations/main.py");
    suite.arg(cell::binary()).arg(findings);
    suite.args([format!("--driver={driver}"), format!("--steps={steps}"), format!("--seed={}", read_seed()?)]);
    // Fake walks mostly wait, while the guests of two cells would starve each other on a small machine.
    if driver == "fake" {
        suite.args(["--takeover", "--jobs=2"]);
    }
    run::check(suite.args(std::env::var("MAINSTAY_PARTS").unwrap_or_default().split_whitespace()))
}
