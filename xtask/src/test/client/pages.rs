//! The web console in a browser. The parts are in `pages/visit.py`: daily tasks, appearance, hostile names, outages,
//! and many servers. `pages/real_guest.py` works with real guests, and `pages/new_cluster.py` sets up packaged hosts.

use std::process::Command;

use anyhow::Context;

use super::cell::{self, Cell};
use crate::test::suites::selection::Tests;
use crate::{package, packages, paths, python, run};

/// The selection that runs only `real_guest.py`.
const REAL_GUEST: &str = "real-guest";
/// The selection that runs only `new_cluster.py`.
const NEW_CLUSTER: &str = "new-cluster";

/// The suite. `MAINSTAY_PARTS` is [`REAL_GUEST`] or [`NEW_CLUSTER`], or has arguments for `visit.py`, which select parts, pages and screens.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    run_parts(&std::env::var("MAINSTAY_PARTS").unwrap_or_default())
}

/// The sample of the release check: some tasks of a tenant and of an operator.
pub(in crate::test) fn run_sample() -> anyhow::Result<()> {
    run_parts(
        "layout login first-server volumes networks nodes --paths / /servers /volumes --tours tenant operator \
         --screens 1440-light 390-dark",
    )
}

fn run_parts(selection: &str) -> anyhow::Result<()> {
    packages::for_browsers()?;
    let screenshots = paths::target().join("pages");
    if screenshots.exists() {
        std::fs::remove_dir_all(&screenshots)?;
    }
    // The accessibility checker is among them.
    crate::scripts::install_node_modules()?;
    std::fs::create_dir_all(&screenshots)?;
    let (client, browser) = (python::environment("openstack")?, python::environment("browser")?);
    let prepare = |command: &mut Command, script: &str| {
        python::add_script(command, &format!("pages/{script}")).arg(cell::binary());
    };
    println!("screenshots go to {}", screenshots.display());
    if selection.is_empty() || selection == REAL_GUEST {
        let mut isolated = run::command("unshare");
        prepare(isolated.arg("--net").arg(browser.join("python")), "real_guest.py");
        run::check(isolated.arg(&screenshots).env("MAINSTAY_TINY", paths::guest_image()))?;
    }
    if selection.is_empty() || selection == NEW_CLUSTER {
        package::current_for_tests()?;
        Tests::select(&["installed::console::"])?.with_variable("MAINSTAY_TINY", &paths::guest_image()).run()?;
    }
    if [REAL_GUEST, NEW_CLUSTER].contains(&selection) {
        return Ok(());
    }
    let (cell, mut visit) = (Cell::with_fake_nodes(5)?, run::command(browser.join("python")));
    prepare(visit.env("OPENSTACK", client.join("openstack")), "visit.py");
    visit.arg(cell.home()).arg(&screenshots).args(selection.split_whitespace());
    run::check(&mut visit).with_context(|| cell.log_end())
}
