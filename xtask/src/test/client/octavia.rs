//! The API tests of Octavia's Tempest plugin. `octavia/check.py` starts the cell, and explains how to run a part.

use super::{cell, openstack};
use crate::{paths, python, run};

/// The suite. It has its own network namespace, in which the addresses of fake load balancers are unreachable.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    let python = python::environment("octavia")?.join("python");
    let mut check = openstack::command("unshare", &[]);
    check.args(["--map-root-user", "--net", "--mount-proc", "--pid", "--fork", "--kill-child"]);
    check.arg(python).arg("-B").arg(paths::root().join("xtask/src/test/client/octavia/check.py"));
    check.arg(cell::binary()).arg(paths::target().join("octavia"));
    run::check(&mut check)
}
