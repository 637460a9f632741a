//! Controls the package's systemd units.

use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};

pub const CONTROL: &str = "mainstay-control.service";
pub const AGENT: &str = "mainstay-agent.service";
pub const ETCD: &str = "mainstay-etcd.service";

/// The units have no timeout of their own, since their peers may boot much later.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// A unit that exits this often during one start will not become ready.
const RESTARTS_MAX: u32 = 10;

fn run_systemctl(args: &[&str]) -> anyhow::Result<String> {
    let output = Command::new("systemctl").arg("--no-ask-password").args(args).stdin(Stdio::null()).output();
    let output = output.context("cannot run systemctl: the services need systemd")?;
    ensure!(
        output.status.success(),
        "`systemctl {}` failed: {}",
        args.join(" "),
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn read_property(unit: &str, property: &str) -> anyhow::Result<String> {
    run_systemctl(&["show", "--value", "--property", property, unit])
}

/// Fails unless systemd runs, and has the package's units.
pub fn check_installed() -> anyhow::Result<()> {
    let state =
        read_property(CONTROL, "LoadState").context("systemd does not run here: `mainstay up` works without it")?;
    ensure!(state == "loaded", "the unit {CONTROL} is {state}: install the package mainstay");
    Ok(())
}

pub fn is_active(unit: &str) -> bool {
    read_property(unit, "ActiveState").is_ok_and(|state| state == "active")
}

/// Whether the unit is active, or is starting and may already use its ports.
pub fn is_started(unit: &str) -> bool {
    read_property(unit, "ActiveState").is_ok_and(|state| !["inactive", "failed"].contains(&state.as_str()))
}

pub fn is_enabled(unit: &str) -> bool {
    run_systemctl(&["is-enabled", unit]).is_ok()
}

pub fn enable(unit: &str) -> anyhow::Result<()> {
    // A reload is slow, and the next boot reads the link anyway.
    run_systemctl(&["enable", "--no-reload", unit]).map(drop)
}

/// Disables and stops the unit.
pub fn disable(unit: &str) -> anyhow::Result<()> {
    run_systemctl(&["disable", "--now", unit]).map(drop)
}

pub fn stop(unit: &str) -> anyhow::Result<()> {
    run_systemctl(&["stop", unit]).map(drop)
}

pub fn start_in_background(unit: &str) -> anyhow::Result<()> {
    run_systemctl(&["start", "--no-block", unit]).map(drop)
}

/// Starts the unit, and waits until it is ready.
pub fn start(unit: &str) -> anyhow::Result<()> {
    start_in_background(unit)?;
    wait_until_ready(unit)
}

/// Restarts the unit, and waits until it is ready. It is one job of systemd, which completes even if this process dies.
pub fn restart(unit: &str) -> anyhow::Result<()> {
    run_systemctl(&["restart", "--no-block", unit])?;
    wait_until_ready(unit)
}

fn wait_until_ready(unit: &str) -> anyhow::Result<()> {
    let mut first_restarts = None;
    let ready = steps::wait_for(&format!("{unit} to start"), START_TIMEOUT, || {
        let shown = run_systemctl(&["show", "--property", "ActiveState,Job,NRestarts", unit])?;
        let find = |prefix: &str| shown.lines().find_map(|line| line.strip_prefix(prefix)).unwrap_or_default();
        let restarts: u32 = find("NRestarts=").parse().unwrap_or_default();
        ensure!(restarts < *first_restarts.get_or_insert(restarts) + RESTARTS_MAX, "{unit} exits at each start");
        let state = find("ActiveState=");
        // While a job is queued, the state is still the one from before.
        let has_job = !find("Job=").is_empty();
        ensure!(has_job || state != "failed", "{unit} has failed");
        Ok(if state == "active" && !has_job { Ok(()) } else { Err(state.to_owned()) })
    });
    ready.map_err(|error| {
        anyhow!("{error}. Correct the cause, and repeat this command. Its log ends:\n{}", read_log(unit))
    })
}

fn read_log(unit: &str) -> String {
    let output = Command::new("journalctl").args(["--no-pager", "--output=cat", "--lines=15", "--unit", unit]).output();
    output.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned()).unwrap_or_default()
}
