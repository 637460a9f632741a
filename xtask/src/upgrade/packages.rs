//! The upgrade test with Debian packages: hosts with systemd, real guests, and the commands of `docs/upgrade.md`.
//!
//! This module builds the two packages and the hosts' root file system. The test is `tests/tests/suites/installed/upgrade.rs`.

use std::path::Path;

use crate::run::{self, cargo};
use crate::{host_image, package, packages};

/// Upgrades a cluster from the package of `commit`, whose binary is `previous_binary`, to that of the working tree.
pub(crate) fn run(previous_binary: &Path, commit: &str) -> anyhow::Result<()> {
    packages::for_hosts()?;
    host_image::build(host_image::Release::Bookworm)?;
    // The gate's compiler wrapper, so that the gate's build is reused.
    let build = |args: &[&str]| run::check(cargo(args).env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver"));
    build(&["build", "--workspace", "--bins", "--locked"])?;
    package::previous_for_tests(previous_binary, commit)?;
    package::current_for_tests()?;
    build(&["test", "--workspace", "--locked", "--test", "installed", "--", "--nocapture", "upgrade::"])
}
