//! The compute and volume APIs against the JSON schemas of Nova, Cinder and Tempest, at every microversion.
//!
//! `schemas/check.py` explains how to run a part of it by hand. `schemas/properties.py` compares the lists of extra
//! specs and image properties.

use std::path::Path;

use anyhow::bail;

use super::cell::{Cell, binary};
use crate::{paths, python, run};

/// The suite. Each API gets its own cell and process, because Nova and Cinder cannot be imported together.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    let python = python::environment("schemas")?.join("python");
    let script = paths::root().join("xtask/src/test/client/schemas/check.py");
    let mut failed = Vec::new();
    if let Err(error) = check_properties(&python) {
        failed.push(format!("properties: {error:#}"));
    }
    for service in ["compute", "volume"] {
        let cell = Cell::with_fake_nodes(3)?;
        cell.operator(&["config", "set", "network.physnets", "schemas:br-schemas"])?;
        let mut check = run::command(&python);
        check.arg("-B").arg(&script).arg(binary()).arg(cell.home()).arg(service);
        if let Err(error) = run::check(&mut check) {
            failed.push(format!("{service}: {error:#}\n{}", cell.log_end()));
        }
    }
    if !failed.is_empty() {
        bail!("{}", failed.join("\n"));
    }
    Ok(())
}

fn check_properties(python: &Path) -> anyhow::Result<()> {
    let cell = Cell::with_fake_nodes(1)?;
    let script = paths::root().join("xtask/src/test/client/schemas/properties.py");
    run::check(run::command(python).args(["-B", "-W", "ignore"]).arg(script).arg(binary()).arg(cell.home()))
}
