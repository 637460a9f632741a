//! Capacity planning: `what-if --lose`, `node spare` and `rebalance`.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context;
use proto::maintenance::v1 as maintenance;
use proto::maintenance::v1::maintenance_service_client::MaintenanceServiceClient;
use proto::operator::v1 as wire;
use proto::operator::v1::forecast_service_client::ForecastServiceClient;
use rpc::Channel;
use serde_json::{Value, json};
use tonic::{Response, Status};

use super::args::{ClientArgs, RebalanceArgs, SpareArgs};
use super::client::Cell;
use super::stdout;
use super::table::{span, tabulate};

/// A plan for a large cell takes seconds.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(60);
/// The loss of a zone lists every server in it.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Makes one call. It finds a coordinator each time, so a wait outlasts the loss of one between two calls.
pub(crate) fn call<T>(
    cell: &Cell,
    send: impl AsyncFnOnce(Channel) -> Result<Response<T>, Status>,
) -> anyhow::Result<T> {
    cell.run(async move |connection| {
        let coordinator = connection.coordinator().await?;
        coordinator.reply(Box::pin(send(coordinator.channel(ANSWER_WAIT_MAX))).await)
    })
}

fn connect_forecasts(channel: Channel) -> ForecastServiceClient<Channel> {
    ForecastServiceClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

/// Prints the outcome for each server if the nodes and zones in `lose` fail together.
pub fn forecast_loss(ask: &ClientArgs, lose: Vec<String>) -> anyhow::Result<()> {
    let request = wire::ForecastLossRequest { lose };
    let loss = call(&Cell::select(ask)?, async |channel| connect_forecasts(channel).forecast_loss(request).await)?;
    let row = |it: &wire::ServerForecast| {
        [&it.id, &it.name, &it.node, &it.outcome, &it.destination, &it.why].map(String::clone).to_vec()
    };
    let mut text = tabulate(&["SERVER", "NAME", "NODE", "OUTCOME", "DESTINATION", "WHY"], loss.servers.iter().map(row));
    text += &format!("without {}: {}\n", loss.nodes.join(", "), describe_counts(loss.recovered, &loss.causes));
    text.extend(loss.warnings.iter().map(|warning| format!("warning: {warning}\n")));
    stdout::print(ask.output, &text, &serde_json::to_value(&loss)?)
}

/// Prints the counts for the loss of each single node.
pub fn forecast_each(ask: &ClientArgs) -> anyhow::Result<()> {
    let all = call(&Cell::select(ask)?, async |channel| {
        connect_forecasts(channel).list_forecasts(wire::ListForecastsRequest {}).await
    })?;
    let summary = all.summary.as_ref().context("the first forecast is not ready: try again in a moment")?;
    let row = |it: &wire::NodeForecast| {
        vec![
            it.name.clone(),
            it.zone.clone(),
            it.servers.to_string(),
            it.recovered.to_string(),
            list_causes(&it.causes),
        ]
    };
    let table = tabulate(&["NODE", "ZONE", "SERVERS", "RECOVER", "STAY DOWN"], all.nodes.iter().map(row));
    stdout::print(ask.output, &(table + &describe_summary(summary)), &serde_json::to_value(&all)?)
}

/// The forecast in the status; empty for a cell without servers and spare nodes.
pub fn describe_for_status(summary: Option<&wire::ForecastSummary>) -> String {
    let Some(summary) = summary.filter(|it| it.servers > 0 || !it.spare_nodes.is_empty()) else { return String::new() };
    let hint = if summary.causes.is_empty() { "" } else { "`mainstay what-if --lose NODE` gives the reasons\n" };
    format!("{}{hint}\n", describe_summary(summary))
}

fn describe_summary(summary: &wire::ForecastSummary) -> String {
    let age = if summary.is_outdated { format!(" (as of {} ago)", span(summary.age_seconds)) } else { String::new() };
    let mut text = format!("if their node fails{age}: {}\n", describe_counts(summary.recovered, &summary.causes));
    if !summary.spare_nodes.is_empty() {
        text += &format!("spare nodes: {}\n", summary.spare_nodes.join(", "));
    }
    text
}

fn describe_counts(recovered: u64, causes: &BTreeMap<String, u64>) -> String {
    let all = recovered + causes.values().sum::<u64>();
    if all == 0 {
        return "no server is affected".to_owned();
    }
    let others = if causes.is_empty() { String::new() } else { format!("; the others: {}", list_causes(causes)) };
    format!("{recovered} of {all} servers recover automatically{others}")
}

fn list_causes(causes: &BTreeMap<String, u64>) -> String {
    causes.iter().map(|(cause, count)| format!("{count} {cause}")).collect::<Vec<_>>().join(", ")
}

/// Holds a node as a spare, or releases it.
pub fn set_spare(ask: &ClientArgs, args: &SpareArgs) -> anyhow::Result<()> {
    let SpareArgs { node, release } = args;
    let request = maintenance::SetSpareRequest { node: node.clone(), is_spare: !release };
    let servers =
        call(&Cell::select(ask)?, async |channel| MaintenanceServiceClient::new(channel).set_spare(request).await)?
            .servers;
    let text = match servers {
        _ if *release => format!("{node} is not a spare\n"),
        0 => format!("{node} is a spare: only evacuations and drains use it\n"),
        _ => format!("{node} is a spare, but still in use (servers: {servers}): `mainstay rebalance` empties it\n"),
    };
    stdout::print(ask.output, &text, &json!({ "node": node, "is_spare": !release, "servers": servers }))
}

/// Plans a rebalance, starts it and follows it. Returns `false` if it has waited and a server did not migrate.
pub fn rebalance(args: &RebalanceArgs) -> anyhow::Result<bool> {
    let ask = &args.ask;
    let request = maintenance::RebalanceRequest {
        migrations_max: args.max_migrations,
        concurrency: args.concurrency,
        is_plan_only: args.plan,
    };
    let cell = Cell::select(ask)?;
    let mut plan = call(&cell, async |channel| MaintenanceServiceClient::new(channel).rebalance(request).await)?;
    stdout::progress(ask.output, &tabulate_servers(plan.servers.iter()))?;
    let waits = !args.plan && !args.no_wait;
    let has_migrations = in_state(&plan.servers, "planned").next().is_some();
    let mut text = if plan.servers.is_empty() {
        "no migration would improve the balance\n".to_owned()
    } else if args.plan || !has_migrations {
        "nothing was changed\n".to_owned()
    } else if waits {
        plan.servers = wait_for_rebalance(&cell, ask, &plan)?;
        let migrated = in_state(&plan.servers, "migrated").count();
        format!(
            "{migrated} of {} servers have migrated\n{}",
            plan.servers.len(),
            tabulate_servers(in_state(&plan.servers, "stays"))
        )
    } else {
        "it is in progress: `mainstay operation list` shows the status\n".to_owned()
    };
    if plan.has_more {
        text += "further migrations would help: run the command again, or raise --max-migrations\n";
    }
    let servers: Vec<Value> = plan.servers.iter().map(server_to_json).collect();
    stdout::print(ask.output, &text, &json!({ "servers": servers, "has_more": plan.has_more }))?;
    Ok(!waits || in_state(&plan.servers, "stays").next().is_none())
}

fn wait_for_rebalance(
    cell: &Cell,
    ask: &ClientArgs,
    plan: &maintenance::RebalanceResponse,
) -> anyhow::Result<Vec<maintenance::RebalancedServer>> {
    let mut last_printed = 0;
    loop {
        let request = maintenance::GetRebalanceRequest { plan: Some(plan.clone()) };
        let progress = call(cell, async |channel| MaintenanceServiceClient::new(channel).get_rebalance(request).await)?;
        if !progress.is_under_way {
            return Ok(progress.servers);
        }
        let left = in_state(&progress.servers, "planned").count();
        if left > 0 && left != last_printed {
            stdout::progress(ask.output, &format!("{left} still to migrate\n"))?;
            last_printed = left;
        }
        #[expect(clippy::disallowed_methods, reason = "a command waits in real time")]
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn in_state<'a>(
    servers: &'a [maintenance::RebalancedServer],
    state: &'a str,
) -> impl Iterator<Item = &'a maintenance::RebalancedServer> {
    servers.iter().filter(move |server| server.state == state)
}

fn tabulate_servers<'a>(servers: impl Iterator<Item = &'a maintenance::RebalancedServer>) -> String {
    let rows = servers
        .map(|it| [&it.id, &it.name, &it.source, &it.destination, &it.state, &it.why].map(String::clone).to_vec());
    tabulate(&["SERVER", "NAME", "NODE", "DESTINATION", "STATE", "WHY"], rows)
}

fn server_to_json(server: &maintenance::RebalancedServer) -> Value {
    let maintenance::RebalancedServer { id, name, source, destination, state, why } = server;
    json!({ "id": id, "name": name, "node": source, "destination": destination, "state": state, "why": why })
}
