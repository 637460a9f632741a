//! Differential test against OpenStack's own placement service: it and a cell get the same random requests, and must
//! respond identically.
//!
//! `original/compare.py` explains how to run more of it by hand.

use crate::test::client::cell::Cell;
use crate::{python, run};

/// The seeds of the request sequences.
const SEEDS: [&str; 2] = ["1", "6"];

pub(super) fn walk() -> anyhow::Result<()> {
    let python = python::environment("placement")?.join("python");
    let cell = Cell::with_fake_nodes(0)?;
    let mut compare = run::command(python);
    run::check(python::add_script(&mut compare, "original/compare.py").arg(cell.home().join("clouds.yaml")).args(SEEDS))
}
