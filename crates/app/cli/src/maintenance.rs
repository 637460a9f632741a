//! Drain and fence: prints the plan, submits it, and follows it to completion. The cell executes the plan even if this
//! command exits.

mod output;

use std::time::Duration;

use proto::maintenance::v1 as wire;
use proto::maintenance::v1::maintenance_service_client::MaintenanceServiceClient;

use super::args::{ClientArgs, Maintenance, Output};
use super::client::Cell;
use super::stdout;

const POLL_INTERVAL: Duration = Duration::from_millis(300);

const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);

/// Returns `true` if no server, volume or load balancer is left, or if the command did not wait. A plan fails if
/// it needs the fence file, and that has a problem.
pub fn run(ask: &ClientArgs, command: &Maintenance) -> anyhow::Result<bool> {
    let cell = Cell::select(ask)?;
    let (Maintenance::Drain(of) | Maintenance::Undrain { of, .. } | Maintenance::Fence { of, .. }) = command;
    let node = &of.node;
    let reason = find_reason(command);
    let is_powered_off = matches!(command, Maintenance::Fence { powered_off: true, .. });
    let fetch_plan = |since| {
        let request = wire::PlanRequest { node: node.clone(), reason: reason.unwrap_or_default().into(), since };
        call(&cell, async |mut client| client.plan(request).await)
    };
    let mut plan = fetch_plan(0)?;
    if reason.is_some() {
        let devices = if is_powered_off { String::new() } else { output::list_fence_devices(&plan) };
        stdout::progress(
            ask.output,
            &(devices + &output::list_resources(&plan) + &output::list_warnings(node, &plan)),
        )?;
    }
    if of.plan {
        stdout::print(ask.output, "nothing was changed\n", &output::to_json(&plan))?;
        return Ok(is_powered_off || plan.fence_problems.is_empty());
    }

    submit(&cell, command)?;
    let since = plan.revision;
    let waits = !of.no_wait && reason.is_some();
    if waits {
        plan = wait_for_plan(|| fetch_plan(since), ask.output, is_powered_off)?;
    }
    let is_empty = plan.servers.is_empty() && plan.volumes.is_empty() && plan.balancers.is_empty();
    let text = match reason {
        None => format!("{node} is not being drained\n"),
        Some(_) if !waits => "it is in progress: `mainstay operation list` shows the status\n".to_owned(),
        Some(_) if !is_empty => format!("these were not migrated:\n{}", output::list_resources(&plan)),
        Some(wire::Reason::Return) => format!("the servers of {node} are back\n"),
        Some(wire::Reason::Drain) => format!("{node} has no servers and no volumes\n"),
        Some(_) => format!("{node} has no servers\n"),
    };
    stdout::print(ask.output, &text, &output::to_json(&plan))?;
    Ok(!waits || is_empty)
}

/// Why the command migrates servers, if it does.
fn find_reason(command: &Maintenance) -> Option<wire::Reason> {
    match command {
        Maintenance::Drain(_) => Some(wire::Reason::Drain),
        Maintenance::Undrain { migrate_back, .. } => migrate_back.then_some(wire::Reason::Return),
        Maintenance::Fence { rebuild: true, .. } => Some(wire::Reason::FenceRebuild),
        Maintenance::Fence { rebuild: false, .. } => Some(wire::Reason::Fence),
    }
}

fn submit(cell: &Cell, command: &Maintenance) -> anyhow::Result<()> {
    match command {
        Maintenance::Drain(of) => {
            let request = wire::DrainRequest { node: of.node.clone(), at_once: of.concurrency };
            call(cell, async |mut client| client.drain(request).await).map(drop)
        }
        Maintenance::Undrain { of, migrate_back } => {
            let back_at_once = if *migrate_back { of.concurrency } else { 0 };
            let request = wire::UndrainRequest { node: of.node.clone(), back_at_once };
            call(cell, async |mut client| client.undrain(request).await).map(drop)
        }
        Maintenance::Fence { of, powered_off, rebuild } => {
            let by = if *powered_off { "an operator" } else { "" }.to_owned();
            let request = wire::FenceRequest { node: of.node.clone(), by, rebuild: *rebuild, at_once: of.concurrency };
            call(cell, async |mut client| client.fence(request).await).map(drop)
        }
    }
}

/// Polls until the plan is no longer being executed, and returns its final state.
fn wait_for_plan(
    fetch: impl Fn() -> anyhow::Result<wire::PlanResponse>,
    format: Output,
    is_powered_off: bool,
) -> anyhow::Result<wire::PlanResponse> {
    let mut last_printed = String::new();
    loop {
        let plan = fetch()?;
        if !plan.is_under_way {
            return Ok(plan);
        }
        let progress = output::describe_progress(&plan, is_powered_off);
        if progress != last_printed {
            stdout::progress(format, &progress)?;
            last_printed = progress;
        }
        #[expect(clippy::disallowed_methods, reason = "a command waits in real time")]
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Calls a coordinator's maintenance service.
pub(super) fn call<T>(
    cell: &Cell,
    method: impl AsyncFnOnce(MaintenanceServiceClient<rpc::Channel>) -> Result<tonic::Response<T>, tonic::Status>,
) -> anyhow::Result<T> {
    cell.run(async move |connection| {
        let coordinator = connection.coordinator().await?;
        coordinator.reply(method(MaintenanceServiceClient::new(coordinator.channel(ANSWER_WAIT_MAX))).await)
    })
}
