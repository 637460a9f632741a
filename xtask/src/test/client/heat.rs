//! Unmodified Heat beside a cell. The steps are in `heat/walk.py`.

use anyhow::Context;

use super::cell::{self, Cell};
use super::openstack;
use crate::{packages, paths, python, run};

/// The suite.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    packages::for_heat()?;
    let programs = python::environment("heat")?;
    // This directory outlives the cell: it has Heat's log.
    let dir = paths::target().join("heat");
    if dir.exists() {
        std::fs::remove_dir_all(&dir)?;
    }
    std::fs::create_dir_all(&dir)?;
    let cell = Cell::with_fake_nodes(2)?;
    cell.operator(&["config", "set", "network.physnets", "physnet1:br-ex"])?;
    let mut walk = openstack::command(programs.join("python"), &[]);
    // For some of Heat's clients these would override the CA in its configuration.
    walk.env_remove("REQUESTS_CA_BUNDLE").env_remove("CURL_CA_BUNDLE");
    python::add_script(&mut walk, "heat/walk.py");
    walk.arg(cell::binary()).arg(cell.home()).arg(&dir).arg(harness::free_port().to_string());
    run::check(&mut walk)
        .with_context(|| format!("Heat's log is in {}", dir.display()))
        .with_context(|| cell.log_end())?;
    cell.settles_empty()
}
