//! Three etcd members and three control processes under faults, with a checker of their clients' history.
//!
//! The suite is in `consistency/`, and needs only Python's standard library.

use std::path::{Path, PathBuf};

use super::cell;
use crate::run::prepend_path;
use crate::test::suites::read_seed;
use crate::{isolation, paths, programs, python, run};

/// The faults of the long suite, for each release of etcd.
const FAULTS: u32 = 100;

/// Installs the current etcd.
pub(in crate::test) fn prepare() -> anyhow::Result<()> {
    python::check_version()?;
    programs::current_etcd().map(drop)
}

/// The suite. `MAINSTAY_PARTS` selects faults by name.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    let on_debian = inject_faults("debian", None, Some(FAULTS));
    let on_current = inject_faults("current", Some(programs::current_etcd()?), Some(FAULTS));
    on_debian.and(on_current)
}

/// Each fault once, on Debian's etcd.
pub(in crate::test) fn run_sample() -> anyhow::Result<()> {
    inject_faults("sample", None, None)
}

/// Tests the checker with bad histories. It starts no cell.
pub(in crate::test) fn test_checker() -> anyhow::Result<()> {
    run::check(python::add_script(&mut run::command("python3"), "consistency/test_checker.py"))
}

fn inject_faults(name: &str, etcd_dir: Option<PathBuf>, count: Option<u32>) -> anyhow::Result<()> {
    let findings = paths::target().join("consistency").join(name);
    if findings.exists() {
        std::fs::remove_dir_all(&findings)?;
    }
    let mut suite = isolation::in_pid_namespace(Path::new("unshare"));
    if let Some(dir) = etcd_dir {
        prepend_path(&mut suite, dir)?;
    }
    python::add_script(suite.args(["--net", "python3"]), "consistency/main.py");
    suite.arg(cell::binary()).arg(findings).arg(format!("--seed={}", read_seed()?));
    suite.args(count.map(|count| format!("--faults={count}")));
    if let Ok(selection) = std::env::var("MAINSTAY_PARTS") {
        suite.arg("--only").args(selection.split(','));
    }
    run::check(&mut suite)
}
