//! Refuses `mainstay down` for a cell that runs as services, and names the commands that stop it.

use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use daemon::home::INSTALLED;

use crate::host::local::NODE_HOME;
use crate::host::units::{AGENT, CONTROL};

const ADVICE: &str = "`systemctl stop mainstay-control mainstay-agent` stops them while guests keep running, `systemctl stop \
     mainstay-guests` shuts this host's guests down, and `mainstay shutdown` powers off all hosts of the cell";

/// Fails if the operator must have meant the installed cell, since the default home `missing` does not exist.
pub(super) fn refuse_if_present(missing: &Path) -> anyhow::Result<()> {
    ensure!(
        !is_any_active(&[CONTROL, AGENT]),
        "nothing was stopped: there is no cell in {}, and the cell of this host runs as services. {ADVICE}",
        missing.display()
    );
    Ok(())
}

/// Fails if services use `home`: systemd would restart them while their networks and files are removed.
pub(super) fn refuse_if_running(home: &Path) -> anyhow::Result<()> {
    let home = home.canonicalize()?;
    let is_same = |dir: &str| Path::new(dir).canonicalize().is_ok_and(|dir| dir == home);
    // The agent counts for both homes, because networks are removed by the tag of their cell.
    let is_used =
        (is_same(INSTALLED) && is_any_active(&[CONTROL, AGENT])) || (is_same(NODE_HOME) && is_any_active(&[AGENT]));
    ensure!(!is_used, "nothing was stopped: the cell in {} runs as services. {ADVICE}", home.display());
    Ok(())
}

/// Also true for a unit that is starting, for example while it waits for other hosts.
fn is_any_active(units: &[&str]) -> bool {
    let states = Command::new("systemctl").arg("is-active").args(units).output();
    states.is_ok_and(|states| {
        String::from_utf8_lossy(&states.stdout).lines().any(|state| ["active", "activating"].contains(&state))
    })
}
