//! `mainstay storage move`: shows the plan, asks, and moves the disks of one server after the other.
//!
//! The cell completes the disk that is moving even without this command. Repeating the command continues with the others.

use std::time::Duration;

use anyhow::ensure;
use proto::maintenance::v1::maintenance_service_client::MaintenanceServiceClient;
use proto::maintenance::v1::{MoveDisksRequest, MoveDisksResponse, MovedDisk};
use serde_json::{Value, json};
use telemetry::problems::printable;

use crate::args::disks::MoveArgs;
use crate::args::{ClientArgs, Output};
use crate::capacity::call;
use crate::client::Cell;
use crate::stdout;
use crate::table::columns;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const STAYS: &str = "stays";

/// Runs the command. `false`: a disk stays.
pub(super) fn run(ask: &ClientArgs, args: &MoveArgs) -> anyhow::Result<bool> {
    let cell = Cell::select(ask)?;
    let request = MoveDisksRequest {
        destination: args.to.clone(),
        node: args.node.clone().unwrap_or_default(),
        project: args.project.clone().unwrap_or_default(),
        server: args.server.clone().unwrap_or_default(),
        is_plan_only: true,
        since: 0,
    };
    let MoveDisksResponse { mut disks, revision } = send(&cell, request)?;
    let planned: Vec<MovedDisk> = disks.iter().filter(|disk| disk.state != STAYS).cloned().collect();
    let gib: u64 = planned.iter().map(|disk| disk.gib).sum();
    let mut text =
        format!("{}{} of {} disks can move to {}: {gib} GiB\n", tabulate(&disks), planned.len(), disks.len(), args.to);
    if !args.plan && !planned.is_empty() {
        stdout::progress(ask.output, &text)?;
        let is_confirmed = args.yes || api_client::prompt::confirm("Move them?");
        ensure!(is_confirmed, "nothing was moved. Confirm the plan on a terminal, or pass --yes");
        for own in disks.chunk_by_mut(|one, next| one.server == next.server) {
            let request = MoveDisksRequest {
                destination: args.to.clone(),
                server: own[0].server.clone(),
                since: revision + 1,
                ..MoveDisksRequest::default()
            };
            move_server(&cell, ask.output, &request, own)?;
        }
        let moved = disks.iter().filter(|disk| disk.state != STAYS).count();
        text = format!("moved {moved} of {} disks\n", disks.len());
    }
    stdout::print(ask.output, &text, &json!({ "disks": disks.iter().map(to_json).collect::<Value>() }))?;
    Ok(disks.iter().all(|disk| disk.state != STAYS))
}

/// Moves the `disks` of one server, and updates their states.
#[expect(clippy::disallowed_methods, reason = "a command waits in real time")]
fn move_server(cell: &Cell, output: Output, request: &MoveDisksRequest, disks: &mut [MovedDisk]) -> anyhow::Result<()> {
    let mut pending: Vec<&mut MovedDisk> = disks.iter_mut().filter(|disk| disk.state != STAYS).collect();
    while !pending.is_empty() {
        let left = send(cell, request.clone())?.disks;
        // While one disk moves, it is the reason why the others stay.
        let is_busy = left.iter().any(|disk| disk.state != STAYS);
        for disk in std::mem::take(&mut pending) {
            match left.iter().find(|it| it.device == disk.device) {
                Some(_) if is_busy => {
                    pending.push(disk);
                    continue;
                }
                Some(stayed) => disk.clone_from(stayed),
                None => "moved".clone_into(&mut disk.state),
            }
            let line = format!("{} {} ({} GiB): {} {}", disk.server_name, disk.device, disk.gib, disk.state, disk.why);
            stdout::progress(output, &(printable(line.trim_end()) + "\n"))?;
        }
        if !pending.is_empty() {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
    Ok(())
}

fn send(cell: &Cell, request: MoveDisksRequest) -> anyhow::Result<MoveDisksResponse> {
    call(cell, async |channel| MaintenanceServiceClient::new(channel).move_disks(request).await)
}

fn tabulate(disks: &[MovedDisk]) -> String {
    let row = |disk: &MovedDisk| {
        let MovedDisk { server_name, device, gib, source, state, why, .. } = disk.clone();
        vec![server_name, device, gib.to_string(), source, state, why]
    };
    let rows: Vec<_> = disks.iter().map(row).collect();
    if rows.is_empty() { String::new() } else { columns(&["SERVER", "DEVICE", "GiB", "FROM", "STATE", "WHY"], &rows) }
}

fn to_json(disk: &MovedDisk) -> Value {
    let MovedDisk { server, server_name, device, gib, source, state, why } = disk;
    json!({
        "server": server, "server_name": server_name, "device": device, "gib": gib, "source": source, "state": state, "why": why,
    })
}
