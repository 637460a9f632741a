//! Runs a command as root for the console: the same plan, and then the same changes, as on a terminal.
//!
//! The package's socket starts one helper for each request. The caller is unprivileged, so it chooses only among [`commands`]. The
//! helper that starts a command stays until its end. It holds the lock meanwhile, and so the lock shows whether the command still runs.

mod commands;

use std::fs::{self, File};
use std::io::{self, BufRead, Read};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use daemon::process::host_task::HelperRequest;
use proto::operator::v1 as wire;
use serde::Serialize;

use self::commands::{Mode, REBOOT};
use super::reboot;
use crate::{stdout, this_program};

const LOCK_FILE: &str = "/var/lib/mainstay-task/lock";
/// The last command, as the response of `GetHostTask` without the output.
const RECORD_FILE: &str = "/var/lib/mainstay-task/task.json";
const OUTPUT_FILE: &str = "/var/lib/mainstay-task/output";
const REQUEST_BYTES_MAX: u64 = 64 << 10;
const SHOWN_BYTES_MAX: usize = 256 << 10;
const RUNNING: &str = "running";
const BUSY: &str = "another command of the console is running on this host: wait for its end";

/// A command that was confirmed and recorded.
struct ConfirmedTask {
    command: Command,
    record: wire::GetHostTaskResponse,
    _lock: File,
}

pub fn run_helper() -> anyhow::Result<()> {
    let mut line = String::new();
    io::stdin().lock().take(REQUEST_BYTES_MAX).read_line(&mut line)?;
    match serde_json::from_str(&line).context("the request is invalid")? {
        HelperRequest::Plan(task) => reply(plan_if_idle(&task)),
        HelperRequest::Get => reply(read_progress()),
        HelperRequest::Start(request) => match accept(request) {
            Ok(accepted) => {
                // The command is confirmed, even if its caller has left.
                let _no_caller = reply(Ok(wire::StartHostTaskResponse {}));
                accepted.run()
            }
            Err(error) => reply(Err::<(), _>(error)),
        },
    }
}

fn reply(result: anyhow::Result<impl Serialize>) -> anyhow::Result<()> {
    let line = serde_json::to_string(&result.map_err(|error| format!("{error:#}")))?;
    stdout::write(&(line + "\n")).map(drop)
}

fn build_command(task: &wire::HostTask, mode: Mode) -> anyhow::Result<Command> {
    let mut command = Command::new(this_program::path()?);
    command.args(commands::list_arguments(task, mode)?).stdin(Stdio::null());
    Ok(command)
}

fn open_lock() -> anyhow::Result<File> {
    File::create(LOCK_FILE).with_context(|| format!("cannot create {LOCK_FILE}"))
}

fn is_running() -> anyhow::Result<bool> {
    Ok(open_lock()?.try_lock_shared().is_err())
}

/// A plan would wait for the running command, and then be outdated.
fn plan_if_idle(task: &wire::HostTask) -> anyhow::Result<wire::PlanHostTaskResponse> {
    ensure!(commands::is_query(task) || !is_running()?, BUSY);
    plan(task)
}

fn plan(task: &wire::HostTask) -> anyhow::Result<wire::PlanHostTaskResponse> {
    let result = build_command(task, Mode::Plan)?.output().context("cannot start the command")?;
    let mut output = String::from_utf8_lossy(&result.stdout).into_owned();
    if !result.status.success() {
        output += &String::from_utf8_lossy(&result.stderr);
        return Ok(wire::PlanHostTaskResponse { output, digest: String::new() });
    }
    // Options such as `--share` need not show in the plan.
    let confirmed = format!("{:?}{output}", commands::list_arguments(task, Mode::Plan)?);
    let digest = hex::encode(ring::digest::digest(&ring::digest::SHA256, confirmed.as_bytes()));
    Ok(wire::PlanHostTaskResponse { output, digest })
}

fn accept(request: wire::StartHostTaskRequest) -> anyhow::Result<ConfirmedTask> {
    let wire::StartHostTaskRequest { task, digest, operator, started_us } = request;
    let task = task.unwrap_or_default();
    let mut command = build_command(&task, Mode::Execute)?;
    ensure!(!is_running()?, BUSY);
    let lock = open_lock()?;
    // Only other helpers' checks hold it now, briefly. Of two concurrent starts, the second finds a changed plan or a new record.
    let previous = read_record()?;
    lock.lock()?;
    ensure!(read_record()? == previous, BUSY);
    let planned = plan(&task)?;
    ensure!(!planned.digest.is_empty(), "{}", planned.output.trim_end());
    ensure!(planned.digest == digest, "the plan has changed: review the new one");

    let output = File::create(OUTPUT_FILE).with_context(|| format!("cannot create {OUTPUT_FILE}"))?;
    // The audit log names this user for the command's calls.
    command.env("SUDO_USER", &operator).stderr(output.try_clone()?).stdout(output);
    let state = RUNNING.to_owned();
    let record = wire::GetHostTaskResponse { command: task.command, operator, started_us, state, ..<_>::default() };
    write_record(&record)?;
    Ok(ConfirmedTask { command, record, _lock: lock })
}

impl ConfirmedTask {
    fn run(mut self) -> anyhow::Result<()> {
        // A signal, as at a shutdown, leaves the record as that of an interrupted command.
        let Some(code) = self.command.status().context("cannot start the command")?.code() else { return Ok(()) };
        name_outcome(code == 0).clone_into(&mut self.record.state);
        write_record(&self.record)
    }
}

fn name_outcome(has_succeeded: bool) -> &'static str {
    if has_succeeded { "succeeded" } else { "failed" }
}

fn read_record() -> anyhow::Result<wire::GetHostTaskResponse> {
    let record = qemu::files::read(Path::new(RECORD_FILE)).with_context(|| format!("cannot read {RECORD_FILE}"))?;
    Ok(record.unwrap_or_default())
}

fn write_record(record: &wire::GetHostTaskResponse) -> anyhow::Result<()> {
    qemu::files::write(Path::new(RECORD_FILE), record).with_context(|| format!("cannot write {RECORD_FILE}"))
}

fn read_progress() -> anyhow::Result<wire::GetHostTaskResponse> {
    // In this order: a helper writes the outcome before it releases the lock, and takes the lock before it writes `running`.
    let was_running = is_running()?;
    let mut record = read_record()?;
    let output = String::from_utf8_lossy(&fs::read(OUTPUT_FILE).unwrap_or_default()).into_owned();
    output[output.floor_char_boundary(output.len().saturating_sub(SHOWN_BYTES_MAX))..].clone_into(&mut record.output);
    if record.state != RUNNING || was_running || is_running()? {
        return Ok(record);
    }
    "interrupted".clone_into(&mut record.state);
    // The reboots have a unit of their own, which outlasts the reboot of this host.
    if record.command == REBOOT
        && let Some(report) = reboot::read_report(fs::metadata(RECORD_FILE)?.modified()?)?
    {
        report.outcome.map_or(RUNNING, name_outcome).clone_into(&mut record.state);
        record.output = report.lines.join("\n");
    }
    Ok(record)
}
