//! A test cell: `mainstay dev` in its own directory. Dropping it stops it and removes its resources from this machine.

use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::{paths, run};

const READY_WITHIN: Duration = Duration::from_secs(60);
const END_WITHIN: Duration = Duration::from_secs(30);
const LOG_SHOWN_LINES: usize = 25;

/// A running cell.
pub(super) struct Cell {
    dir: PathBuf,
    daemon: Child,
    port: u16,
}

impl Cell {
    /// Starts one with this driver, `fake` or `qemu`, and this many nodes.
    pub(super) fn start(driver: &str, nodes: usize) -> anyhow::Result<Cell> {
        let dir = std::env::temp_dir().join(format!("mainstay-client-{driver}-{}", std::process::id()));
        std::fs::create_dir(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let port = super::free_port()?;
        let (out, log) = (std::fs::File::create(dir.join("out"))?, std::fs::File::create(dir.join("log"))?);
        let mut dev = run::command(binary());
        dev.args(["dev", "--driver", driver, "--nodes", &nodes.to_string()]);
        dev.arg("--listen").arg(format!("127.0.0.1:{port}")).arg("--home").arg(dir.join("home"));
        dev.env("MAINSTAY_TINY", paths::guest_image()).stdin(Stdio::null()).stdout(out).stderr(log);
        let daemon = dev.spawn().with_context(|| format!("cannot start {}", binary().display()))?;
        let mut cell = Cell { dir, daemon, port };
        cell.wait_until_ready(nodes).with_context(|| cell.log_end())?;
        Ok(cell)
    }

    fn wait_until_ready(&mut self, nodes: usize) -> anyhow::Result<()> {
        steps::wait_for("the cell's `ready` line", READY_WITHIN, || {
            if let Some(status) = self.daemon.try_wait()? {
                bail!("the cell exited with {status} before it was ready");
            }
            let out = std::fs::read_to_string(self.dir.join("out"))?;
            Ok(if out.starts_with("ready ") { Ok(()) } else { Err("it has printed nothing yet".to_owned()) })
        })?;
        steps::wait_for("all nodes to connect", READY_WITHIN, || {
            let list = self.operator(&["node", "list"])?;
            let up = list.as_array().into_iter().flatten().filter(|node| node["up"] == true).count();
            Ok(if up == nodes { Ok(()) } else { Err(format!("{up} of {nodes} are up")) })
        })
    }

    /// Its home.
    pub(super) fn home(&self) -> PathBuf {
        self.dir.join("home")
    }

    /// The port of its API on loopback.
    pub(super) fn port(&self) -> u16 {
        self.port
    }

    /// A directory for the test's own files.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// The tag in the names of its devices and namespaces on this machine.
    pub(super) fn tag(&self) -> anyhow::Result<String> {
        let cell: Value = serde_json::from_slice(&std::fs::read(self.home().join("cell.json"))?)?;
        super::output::text(&cell, "/tag")
    }

    /// Runs an operator command with JSON output.
    pub(super) fn operator(&self, args: &[&str]) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.operator_text(&[args, &["--output", "json"]].concat())?)?)
    }

    /// Runs an operator command, and returns its output.
    pub(super) fn operator_text(&self, args: &[&str]) -> anyhow::Result<String> {
        run::output(run::command(binary()).args(args).arg("--home").arg(self.home()))
    }

    /// Waits until no operation is in flight, and no node has claims or unknown guests.
    pub(super) fn settles_empty(&self) -> anyhow::Result<()> {
        steps::wait_for("the cell to be empty", END_WITHIN, || {
            let (operations, nodes) = (self.operator(&["work", "list"])?, self.operator(&["node", "list"])?);
            let idle = |node: &Value| {
                let amounts = node["amounts"].as_array();
                amounts.is_some_and(|all| all.iter().all(|amount| amount["used"] == 0))
                    && node["servers"] == 0
                    && node["unknown_guests"] == Value::Array(Vec::new())
            };
            let empty =
                operations == Value::Array(Vec::new()) && nodes.as_array().is_some_and(|all| all.iter().all(idle));
            Ok(if empty { Ok(()) } else { Err(format!("operations {operations}, nodes {nodes}")) })
        })
    }

    /// The tail of its daemons' log.
    pub(super) fn log_end(&self) -> String {
        let text = std::fs::read_to_string(self.dir.join("log")).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        format!("the cell's log ends with\n{}", lines[lines.len().saturating_sub(LOG_SHOWN_LINES)..].join("\n"))
    }
}

/// The binary built by the previous stage, unless `MAINSTAY_BIN` names another.
pub(super) fn binary() -> PathBuf {
    std::env::var_os("MAINSTAY_BIN").map_or_else(|| paths::target().join("debug/mainstay"), PathBuf::from)
}

impl Drop for Cell {
    fn drop(&mut self) {
        if let Some(pid) = i32::try_from(self.daemon.id()).ok().and_then(Pid::from_raw) {
            // It may have exited already.
            let _gone = kill_process(pid, Signal::TERM);
        }
        let ended = || Ok(self.daemon.try_wait()?.map(drop).ok_or_else(|| "it runs".to_owned()));
        if steps::wait_for("the cell's graceful shutdown", END_WITHIN, ended).is_err() {
            let _gone = self.daemon.kill();
            let _status = self.daemon.wait();
        }
        // Remove the guests and networks that a failed test left, and then the directory.
        if let Err(error) = run::output(run::command(binary()).args(["down", "--home"]).arg(self.home())) {
            eprintln!("left on this machine by the cell in {}: {error:#}", self.dir.display());
        } else if let Err(error) = std::fs::remove_dir_all(&self.dir) {
            eprintln!("{} cannot be removed: {error}", self.dir.display());
        }
    }
}
