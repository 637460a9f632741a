//! `mainstay storage`: the managed Ceph cluster, and the moves of servers' disks.
//!
//! The commands have no journal. Each step reads Ceph's maps and the hosts, and completes what is missing, so an interrupted
//! command is repeated.

mod disks;
mod hosts;
pub(super) mod membership;
mod moves;
mod plan;
mod setup;
mod status;
mod wipe;

use std::time::Duration;

use anyhow::ensure;
use daemon::ceph::{cluster, health};

use crate::args::Output;
use crate::args::disks::{Consent, StorageArgs, StorageCommand};
use crate::host::local::{self, report};
use crate::{host_only, stdout};

/// The time for new disks and placement groups to start. A recovery has no limit.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// Each query starts a Python program.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the command. `false`: a disk stays.
pub fn run(args: &StorageArgs) -> anyhow::Result<bool> {
    let output = args.ask.output;
    let begin = |command: &str| {
        host_only::refuse_remote(&args.ask, &format!("storage {command}"))?;
        ensure!(rustix::process::geteuid().is_root(), "`mainstay storage {command}` needs root: run it with sudo");
        Ok(())
    };
    let change = |command: &str, action: &dyn Fn(&daemon::home::Home) -> anyhow::Result<()>| {
        begin(command)?;
        let _lock = local::lock()?;
        action(&local::open_control_home()?)
    };
    match &args.command {
        StorageCommand::Move(options) => return moves::run(&args.ask, options),
        StorageCommand::Setup(options) => change("setup", &|home| setup::run(home, options, output)),
        StorageCommand::AddDisk { disks, consent } => {
            change("add-disk", &|home| disks::add(home, disks, *consent, output))
        }
        StorageCommand::ReplaceDisk { old, with, consent } => {
            change("replace-disk", &|home| disks::replace(home, old, with.as_ref(), *consent, output))
        }
        StorageCommand::RemoveDisk { disk, consent } => {
            change("remove-disk", &|home| disks::remove(home, disk, *consent, output))
        }
        StorageCommand::Status => begin("status").and_then(|()| status::run(output)),
        StorageCommand::Wipe { disk, consent } => begin("wipe").and_then(|()| wipe::run(disk, *consent, output)),
    }?;
    Ok(true)
}

impl Consent {
    /// Shows a plan, and returns whether to execute it. Fails if the operator declines.
    pub fn confirm(self, output: Output, text: &str, value: &serde_json::Value) -> anyhow::Result<bool> {
        if self.plan {
            stdout::print(output, &format!("{text}nothing was changed\n"), value)?;
            return Ok(false);
        }
        report(text.trim_end());
        let is_confirmed = self.yes || api_client::prompt::confirm("Proceed?");
        ensure!(is_confirmed, "nothing was changed. Confirm the plan on a terminal, or pass --yes");
        Ok(true)
    }
}

fn require_monitor() -> anyhow::Result<()> {
    ensure!(
        daemon::ceph::monitor::exists(),
        "this host has no monitor of a managed Ceph cluster: run this on a control host, after `mainstay storage setup`"
    );
    Ok(())
}

/// Waits until all disks are up, and all data has its replicas.
pub fn wait_until_settled(timeout: Duration) -> anyhow::Result<()> {
    steps::wait_for("Ceph", timeout, || {
        steps::pause(POLL_INTERVAL);
        Ok(match cluster::read_status() {
            Ok(status) if health::is_settled(&status) => Ok(()),
            Ok(status) => Err(format!(
                "{} of {} disks are up, and {}. See `mainstay storage status`",
                status.osdmap.num_up_osds,
                status.osdmap.num_osds,
                health::Redundancy::of(&status).describe()
            )),
            Err(error) => Err(error.to_string()),
        })
    })
}

fn format_size(bytes: u64) -> String {
    let gib = bytes as f64 / f64::from(1 << 30);
    if gib < 1024.0 { format!("{gib:.1} GiB") } else { format!("{:.2} TiB", gib / 1024.0) }
}
