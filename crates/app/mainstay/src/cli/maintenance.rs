//! Drain and fence: prints the plan, submits it, and follows it to completion. The cell executes the plan even if this
//! command exits.

use std::time::Duration;

use proto::maintenance::v1 as wire;
use serde_json::Value;

use super::args::{ClientArgs, DrainArgs, Maintenance, Output};
use super::ask::exchange;
use super::client::Cell;
use super::request::{MaintenanceRequest, Request};
use super::stdout;

const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Returns `true` if no server, volume or load balancer is left, or if the command did not wait. A plan fails if
/// it needs the fence file, and that has a problem.
pub fn run(ask: &ClientArgs, command: Maintenance) -> anyhow::Result<bool> {
    let cell = Cell::select(ask)?;
    let is_powered_off = matches!(command, Maintenance::Fence { powered_off: true, .. });
    let (of, reason, request) = split_command(command);
    let is_table = matches!(ask.output, Output::Table);
    let print = |text: &str| stdout::progress(ask.output, text);
    let plan = |since| {
        let request = wire::PlanRequest { node: of.node.clone(), reason: reason.unwrap_or_default().into(), since };
        exchange(&cell, Request::Maintenance(MaintenanceRequest::Plan(request)))
    };
    let (mut table, mut value) = plan(0)?;
    let since = value["revision"].as_u64().unwrap_or_default();
    if reason.is_some() {
        let devices = if is_powered_off { String::new() } else { fence_devices(&value) };
        print(&(devices + &table + &warn_of_stranded(&value) + &describe_bin(&of.node, &value)))?;
    }
    if !of.plan {
        exchange(&cell, Request::Maintenance(request))?;
    }
    let waits = !of.plan && !of.no_wait && reason.is_some();
    if waits {
        (table, value) = wait_for_plan(|| plan(since), print, is_powered_off)?;
    }
    let node = &of.node;
    print(&match (of.plan, reason, waits, table.is_empty()) {
        (true, ..) => "nothing was changed\n".to_owned(),
        (_, None, ..) => format!("{node} is not being drained\n"),
        (_, _, false, _) => "it is in progress: `mainstay operation list` shows the status\n".to_owned(),
        (_, Some(wire::Reason::Return), _, true) => format!("the servers of {node} are back\n"),
        (_, Some(wire::Reason::Drain), _, true) => format!("{node} has no servers and no volumes\n"),
        (_, _, _, true) => format!("{node} has no servers\n"),
        (_, _, _, false) => format!("these were not migrated:\n{table}"),
    })?;
    if !is_table {
        stdout::write(&(serde_json::to_string_pretty(&value)? + "\n"))?;
    }
    Ok(if of.plan {
        is_powered_off || lines(&value, "fence_problems").next().is_none()
    } else {
        !waits || table.is_empty()
    })
}

/// Polls until the plan is no longer being executed, and returns its final state.
fn wait_for_plan(
    plan: impl Fn() -> anyhow::Result<(String, Value)>,
    print: impl Fn(&str) -> anyhow::Result<()>,
    is_powered_off: bool,
) -> anyhow::Result<(String, Value)> {
    let mut last_printed = String::new();
    loop {
        let (table, value) = plan()?;
        if value["under_way"] != true {
            return Ok((table, value));
        }
        let now = progress(&value, is_powered_off);
        if now != last_printed {
            print(&now)?;
            last_printed = now;
        }
        #[expect(clippy::disallowed_methods, reason = "a command waits in real time")]
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Splits the command into its arguments, the migration reason, if any, and the request.
fn split_command(command: Maintenance) -> (DrainArgs, Option<wire::Reason>, MaintenanceRequest) {
    match command {
        Maintenance::Drain(of) => {
            let request = wire::DrainRequest { node: of.node.clone(), at_once: of.concurrency };
            (of, Some(wire::Reason::Drain), MaintenanceRequest::Drain(request))
        }
        Maintenance::Undrain { of, migrate_back } => {
            let request = wire::UndrainRequest {
                node: of.node.clone(),
                back_at_once: if migrate_back { of.concurrency } else { 0 },
            };
            (of, migrate_back.then_some(wire::Reason::Return), MaintenanceRequest::Undrain(request))
        }
        Maintenance::Fence { of, powered_off, rebuild } => {
            let by = if powered_off { "an operator" } else { "" }.to_owned();
            let request = wire::FenceRequest { node: of.node.clone(), by, rebuild, at_once: of.concurrency };
            let reason = if rebuild { wire::Reason::FenceRebuild } else { wire::Reason::Fence };
            (of, Some(reason), MaintenanceRequest::Fence(request))
        }
    }
}

fn lines<'a>(plan: &'a Value, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    plan[name].as_array().into_iter().flatten().filter_map(Value::as_str)
}

fn fence_devices(plan: &Value) -> String {
    let levels = lines(plan, "fence_levels").enumerate();
    let levels =
        levels.map(|(at, devices)| format!("{}: {devices}\n", if at == 0 { "fence devices" } else { "if that fails" }));
    levels.chain(lines(plan, "fence_problems").map(|problem| format!("problem: {problem}\n"))).collect()
}

fn warn_of_stranded(plan: &Value) -> String {
    let servers = plan["servers"].as_array().map(Vec::as_slice).unwrap_or_default();
    match servers.iter().filter(|server| server["plan"] == "stays").count() {
        0 => String::new(),
        count => format!("warning: {count} of {} servers cannot migrate\n", servers.len()),
    }
}

fn describe_bin(node: &str, plan: &Value) -> String {
    match plan["bin_entries"].as_u64().unwrap_or_default() {
        0 => String::new(),
        count => format!(
            "the disks of deleted servers and volumes ({count}, {} GiB) stay in the recycle bin on {node}, and an undo needs \
             this node: `mainstay bin list --node {node}`\n",
            plan["bin_gib"]
        ),
    }
}

fn progress(plan: &Value, is_powered_off: bool) -> String {
    // The cell reports a wait for the fence program until the fence is recorded, even if no program runs.
    if let Some(awaited) = plan["waits_for"].as_str().filter(|awaited| !awaited.is_empty() && !is_powered_off) {
        return format!("waiting for {awaited}\n");
    }
    let all = ["servers", "volumes", "load_balancers"].into_iter().filter_map(|list| plan[list].as_array()).flatten();
    format!("{} still to migrate\n", all.filter(|it| it["plan"] != "stays" && it["plan"] != "with-server").count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn powered_off_node_awaits_no_fence_program() {
        let plan = serde_json::json!({ "waits_for": "the fence program", "servers": [{ "plan": "evacuates" }] });
        assert_eq!(progress(&plan, false), "waiting for the fence program\n");
        assert_eq!(progress(&plan, true), "1 still to migrate\n");
    }
}
