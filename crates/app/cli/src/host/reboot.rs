//! `mainstay host reboot`: plans the reboots, hands them to the unit `mainstay-rolling-reboot`, and follows it.
//!
//! The unit records its progress in a file of this host, so it continues after the end of this command, and after this host's own
//! reboot.

mod run;

use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail, ensure};
use daemon::process::host_power::UPDATE_HOOK;
use members::host::HostState;
use serde::{Deserialize, Serialize};
use serde_json::json;
use telemetry::problems::printable;

pub use self::run::run_helper;
use self::run::{Cluster, list_downtime};
use super::local::{self, LocalHost, report};
use super::units;
use crate::args::Output;
use crate::args::host::RebootArgs;
use crate::{ask, stdout};

const UNIT: &str = "mainstay-rolling-reboot.service";
const RUNNING_FILE: &str = "/var/lib/mainstay-reboot/running.json";
/// The same file after the end.
const FINISHED_FILE: &str = "/var/lib/mainstay-reboot/finished.json";
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The plan and its progress. An update hook may replace the program, so later releases must read it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Progress {
    /// Distinguishes this run's requests from those of a failed one.
    attempt: u64,
    hosts: Vec<PlannedHost>,
    /// The nodes that were disabled at the start.
    disabled_before: Vec<String>,
    log: Vec<String>,
    failure: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct PlannedHost {
    name: String,
    /// Empty: it has none.
    node: String,
    control: String,
    /// Whether its node was disabled before, and so stays so.
    was_disabled: bool,
    /// The ids of the servers and volumes whose downtime the operator has accepted.
    staying: Vec<String>,
    stage: Stage,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Stage {
    #[default]
    Waiting,
    Draining,
    Rebooting {
        boot_id: String,
    },
    Returning,
    Done,
}

impl Progress {
    fn read(path: &str) -> anyhow::Result<Option<Progress>> {
        qemu::files::read(Path::new(path)).with_context(|| format!("cannot read {path}"))
    }

    fn save(&self) -> anyhow::Result<()> {
        let path = Path::new(RUNNING_FILE);
        let created = std::fs::create_dir_all(path.parent().expect("it is in a directory"));
        created.and_then(|()| qemu::files::write(path, self)).with_context(|| format!("cannot write {RUNNING_FILE}"))
    }

    fn finish(&self) -> anyhow::Result<()> {
        self.save()?;
        Ok(qemu::files::rename_synced(Path::new(RUNNING_FILE), Path::new(FINISHED_FILE))?)
    }
}

pub fn run(args: &RebootArgs, output: Output) -> anyhow::Result<()> {
    units::check_installed()?;
    let lock = local::lock()?;
    if args.cancel {
        units::stop(UNIT)?;
        let progress = Progress::read(RUNNING_FILE)?.context("no reboot that this host has begun is in progress")?;
        Progress { failure: Some("it was cancelled".to_owned()), ..progress }.finish()?;
        let text =
            "cancelled. A reboot that was requested continues, and `mainstay node undrain` enables a drained node\n";
        return stdout::print(output, text, &json!({ "cancelled": true }));
    }
    if Progress::read(RUNNING_FILE)?.is_some() {
        ensure!(!args.consent.plan, "a reboot is in progress: `mainstay host reboot --all` follows it");
        report("following the reboot that is in progress");
    } else {
        let Some(progress) = plan(args, output)? else { return Ok(()) };
        units::enable(UNIT)?;
        progress.save()?;
    }
    drop(lock);
    units::start_in_background(UNIT)?;
    follow(output)
}

/// `None`: the operator has only asked for the plan.
fn plan(args: &RebootArgs, output: Output) -> anyhow::Result<Option<Progress>> {
    let cluster = Cluster::open()?;
    let own = LocalHost::read()?.name;
    let mut records = cluster.client().list()?;
    records.retain(|host| host.state == HostState::Joined.as_str());
    let control_hosts = records.iter().filter(|host| !host.control.is_empty()).count();
    let nodes = cluster.cell.run(ask::fetch_member_nodes)?;
    if let Some(unknown) = args.names.iter().find(|name| !records.iter().any(|host| host.name == **name)) {
        bail!("there is no host {unknown}: `mainstay host list` shows the hosts");
    }
    if let Some(unlisted) = nodes.iter().find(|node| args.all && !records.iter().any(|host| host.node == node.name)) {
        bail!(
            "the node {} was set up by hand, and is not a host of `mainstay host list`: name the others",
            unlisted.name
        );
    }
    records.retain(|host| args.all || args.names.contains(&host.name));
    // An upgrade begins with the control hosts. This one is their last, so that the command can follow the others.
    records.sort_by_key(|host| (host.control.is_empty(), host.name == own, host.name.clone()));
    cluster.check_health(Duration::ZERO).context("the cell is not healthy, so no host was rebooted")?;

    let mut hosts = Vec::new();
    let mut downtime = Vec::new();
    let mut steps = String::new();
    for record in records {
        let was_disabled = nodes.iter().any(|node| node.name == record.node && !node.disabled.is_empty());
        let mut host = PlannedHost {
            name: record.name,
            node: record.node,
            control: record.control,
            was_disabled,
            ..<_>::default()
        };
        if !host.node.is_empty() {
            for (id, line) in list_downtime(&cluster.read_drain(&host.node, 0)?) {
                downtime.push(printable(&format!("{}: {line}", host.name)));
                host.staying.push(id);
            }
        }
        if !host.control.is_empty() && control_hosts < 3 {
            downtime
                .push(format!("{}: the API may be down, since there are fewer than three control hosts", host.name));
        }
        let hook =
            if cluster.request_reboot(&host, "", 0)?.has_hook { format!("run {UPDATE_HOOK}, ") } else { String::new() };
        steps += &format!("{}: {}{hook}reboot\n", host.name, if host.node.is_empty() { "" } else { "drain, " });
        hosts.push(host);
    }
    let heading = if downtime.is_empty() { "no server has downtime\n" } else { "unavoidable downtime:\n" };
    let listed: String = downtime.iter().flat_map(|line| ["  ", line, "\n"]).collect();
    let value = json!({ "hosts": hosts.iter().map(|host| &host.name).collect::<Vec<_>>(), "downtime": downtime });
    let is_confirmed = args.consent.confirm(output, &format!("{heading}{listed}{steps}"), &value)?;
    let attempt = cluster.cell.run(async |connection| Ok(u64::from_le_bytes(connection.world().random())))?;
    let disabled_before = nodes.into_iter().filter(|node| !node.disabled.is_empty()).map(|node| node.name).collect();
    Ok(is_confirmed.then_some(Progress { attempt, hosts, disabled_before, ..Progress::default() }))
}

/// The reboots that this host has begun last.
pub(super) struct RebootReport {
    pub(super) lines: Vec<String>,
    /// Whether they have succeeded; `None`: they are in progress.
    pub(super) outcome: Option<bool>,
}

/// `None`: no reboots have run since `since`.
pub(super) fn read_report(since: SystemTime) -> anyhow::Result<Option<RebootReport>> {
    if let Some(progress) = Progress::read(RUNNING_FILE)? {
        return Ok(Some(RebootReport { lines: progress.log, outcome: None }));
    }
    let is_recent = std::fs::metadata(FINISHED_FILE).and_then(|file| file.modified()).is_ok_and(|at| at >= since);
    Ok(Progress::read(FINISHED_FILE)?.filter(|_| is_recent).map(|progress| RebootReport {
        outcome: Some(progress.failure.is_none()),
        lines: progress.log.into_iter().chain(progress.failure).collect(),
    }))
}

fn follow(output: Output) -> anyhow::Result<()> {
    let mut printed = 0;
    loop {
        let running = Progress::read(RUNNING_FILE)?;
        let is_running = running.is_some();
        let progress = running.map_or_else(|| Progress::read(FINISHED_FILE), |it| Ok(Some(it)))?.unwrap_or_default();
        progress.log.iter().skip(printed).for_each(|line| report(line));
        printed = progress.log.len();
        if is_running {
            steps::pause(POLL_INTERVAL);
            continue;
        }
        if let Some(failure) = progress.failure {
            bail!("the reboots have stopped: {failure}");
        }
        let names: Vec<&str> = progress.hosts.iter().map(|host| host.name.as_str()).collect();
        return stdout::print(output, &format!("rebooted {}\n", names.join(", ")), &json!({ "hosts": names }));
    }
}
