//! Tests of Tempest and its plugins. `tempest/check.py` starts the cell, and explains how to run a part.

use std::path::Path;

use super::{cell, openstack};
use crate::{go, paths, python, run};

/// Runs one group of tests. It has its own network namespace, which no packet can leave.
pub(in crate::test) fn run_group(group: &str) -> anyhow::Result<()> {
    let python = python::environment("tempest")?.join("python");
    let dir = paths::root().join("xtask/src/test/client/tempest");
    let mut check = openstack::command("unshare", &[]);
    // Real guests need the host's root user.
    if !dir.join(group).join("image.sh").exists() {
        check.arg("--map-root-user");
    }
    check.env("MAINSTAY_TINY", paths::guest_image());
    check.args(["--net", "--mount-proc", "--pid", "--fork", "--kill-child"]);
    python::add_script(check.arg(python), "tempest/check.py");
    check.arg(cell::binary()).arg(paths::target().join("tempest").join(group)).arg(group);
    run::check(&mut check)
}

/// Installs Tempest, and builds the web server that Octavia's plugin copies into its guests.
pub(in crate::test) fn prepare_octavia() -> anyhow::Result<()> {
    let script = "import octavia_tempest_plugin as plugin; print(plugin.__path__[0])";
    let plugin = run::output(run::command(python::environment("tempest")?.join("python")).args(["-c", script]))?;
    go::build_server("octavia-test-server", &Path::new(plugin.trim()).join("contrib/test_server/test_server.go"))
}
