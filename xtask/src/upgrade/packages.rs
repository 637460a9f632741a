//! The upgrade test with Debian packages: hosts with systemd, real guests, and the commands of `docs/operator/upgrade.md`.
//!
//! This module builds the two packages and the hosts' root file system. The test is `tests/tests/suites/installed/upgrade.rs`.

use std::path::Path;

use crate::test::suites::selection::Tests;
use crate::{host_image, package, packages};

/// Builds the hosts' root file system, which needs the network.
pub(crate) fn prepare() -> anyhow::Result<()> {
    packages::for_hosts()?;
    host_image::build(host_image::Release::BookwormNode)
}

/// Upgrades a cluster from the package of `commit`, whose binary is `previous_binary`, to that of the working tree.
pub(crate) fn run(previous_binary: &Path, commit: &str) -> anyhow::Result<()> {
    prepare()?;
    package::previous_for_tests(previous_binary, commit)?;
    package::current_for_tests()?;
    Tests::select(&["installed::upgrade::", "installed::adoption::upgrade::"])?.with_option("--nocapture").run()
}
