//! A [`harness::Cell`] for the suites of outside clients. Failures are errors, not panics, so that a suite reports all of them.

use std::ops::Deref;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow};
use harness::Driver;
use serde_json::Value;

use crate::{paths, run};

const EMPTY_WITHIN: Duration = Duration::from_secs(30);

/// A running cell. Dropping it removes its resources from this machine.
pub(super) struct Cell(harness::Cell);

impl Cell {
    /// Starts a cell of fake nodes, and waits until they are up.
    pub(super) fn with_fake_nodes(nodes: usize) -> anyhow::Result<Cell> {
        Cell::start(Driver::Fake, nodes)
    }

    /// The same with one node that runs real guests.
    pub(super) fn with_real_node() -> anyhow::Result<Cell> {
        Cell::start(Driver::Qemu, 1)
    }

    fn start(driver: Driver, nodes: usize) -> anyhow::Result<Cell> {
        let mut cell = Cell(harness::Cell::create(&binary(), &std::env::temp_dir(), driver, nodes)?);
        cell.0.set_variable("MAINSTAY_TINY", paths::guest_image().as_os_str());
        cell.0.try_run()?;
        cell.try_nodes_up(nodes).with_context(|| cell.log_end())?;
        Ok(cell)
    }

    /// Runs an operator command with JSON output.
    pub(super) fn operator(&self, args: &[&str]) -> anyhow::Result<Value> {
        self.try_operator(args).map_err(|error| anyhow!("`mainstay {}` failed: {error}", args.join(" ")))
    }

    /// Runs an operator command, and returns its output.
    pub(super) fn operator_text(&self, args: &[&str]) -> anyhow::Result<String> {
        run::output(&mut self.command(args))
    }

    /// Waits until no operation, claim or guest is left.
    pub(super) fn settles_empty(&self) -> anyhow::Result<()> {
        Ok(self.try_settle_empty(EMPTY_WITHIN)?)
    }

    /// The tail of its daemons' log, as the context of an error.
    pub(super) fn log_end(&self) -> String {
        format!("the cell's log ends with\n{}", self.0.log_end())
    }
}

impl Deref for Cell {
    type Target = harness::Cell;

    fn deref(&self) -> &harness::Cell {
        &self.0
    }
}

impl Drop for Cell {
    fn drop(&mut self) {
        if let Err(error) = self.0.take_down() {
            eprintln!("{error}");
            self.0.retain_dir();
        }
    }
}

/// The binary under test.
pub(super) fn binary() -> PathBuf {
    harness::binary::path().to_path_buf()
}
