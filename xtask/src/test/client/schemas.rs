//! The compute and volume APIs against the JSON schemas of Nova, Cinder and Tempest, at every microversion.
//!
//! `schemas/check.py` explains how to run a part of it by hand. `schemas/properties.py` compares the lists of extra
//! specs and image properties. `schemas/network.py` compares the network API with Neutron itself.

use std::path::Path;

use anyhow::bail;

use super::cell::{Cell, binary};
use crate::{paths, python, run};

/// The suite. Each API gets its own cell and process, because Nova and Cinder cannot be imported together.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    let python = python::environment("schemas")?.join("python");
    let mut failed = Vec::new();
    for name in ["properties", "network"] {
        if let Err(error) = run_script(&python, name) {
            failed.push(format!("{name}: {error:#}"));
        }
    }
    for service in ["compute", "volume"] {
        let cell = Cell::with_fake_nodes(3)?;
        cell.operator(&["config", "set", "network.physnets", "schemas:br-schemas"])?;
        let mut check = run::command(&python);
        python::add_script(&mut check, "schemas/check.py").arg(binary()).arg(cell.home()).arg(service);
        if let Err(error) = run::check(&mut check) {
            failed.push(format!("{service}: {error:#}\n{}", cell.log_end()));
        }
    }
    if !failed.is_empty() {
        bail!("{}", failed.join("\n"));
    }
    Ok(())
}

/// The suite `permissions`, which shares the fixtures and the originals.
pub(in crate::test) fn check_permissions() -> anyhow::Result<()> {
    let python = python::environment("schemas")?.join("python");
    let mut failed = Vec::new();
    for service in ["compute", "network", "volume", "image"] {
        let cell = Cell::with_fake_nodes(3)?;
        cell.operator(&["config", "set", "network.physnets", "schemas:br-schemas"])?;
        let mut check = run::command(&python);
        let shared = paths::root().join(python::SUITE_SCRIPTS);
        check.env("PYTHONPATH", std::env::join_paths([shared.join("schemas"), shared])?);
        check.args(["-B", "-W", "ignore", "-m", "permissions"]).arg(binary()).arg(cell.home()).arg(service);
        if let Err(error) = run::check(&mut check) {
            failed.push(format!("{service}: {error:#}"));
        }
    }
    anyhow::ensure!(failed.is_empty(), "{}", failed.join("\n"));
    Ok(())
}

fn run_script(python: &Path, name: &str) -> anyhow::Result<()> {
    let cell = Cell::with_fake_nodes(1)?;
    cell.operator(&["config", "set", "network.physnets", "schemas:br-schemas"])?;
    let mut script = run::command(python);
    python::add_script(script.args(["-W", "ignore"]), &format!("schemas/{name}.py"));
    run::check(script.arg(binary()).arg(cell.home()))
}
