//! `mainstay audit log`, `mainstay audit log verify`, and `mainstay operation history`, which reads the same log.

use std::time::Duration;

use anyhow::{Context, bail};
use audit_archive::moment::{self, RangeEnd};
use audit_archive::{ActionFilter, json};
use audit_log::{ActorType, Entry, Outcome};
use prost::Message;
use proto::audit::v1 as wire;
use proto::audit::v1::log_service_client::LogServiceClient;
use rpc::Channel;
use serde_json::json;
use world::{Wall, World};

use super::args::{Audit, AuditCommand, AuditLogCommand, ClientArgs, HistoryArgs, LogFilters, Output};
use super::client::{self, Process};
use super::{stdout, table};

/// The deadline of a verification, or of the output of a whole log.
const CALL_WAIT_MAX: Duration = Duration::from_secs(6 * 3600);
/// The time that a query may stay silent.
const SILENCE_MAX: Duration = Duration::from_secs(120);
/// A longer result is printed as several tables, so that memory stays bounded.
const TABLE_ROWS_MAX: usize = 10_000;
const HEADINGS: [&str; 6] = ["TIME (UTC)", "ACTOR", "CLIENT", "OUTCOME", "ACTION", "RESOURCE"];
const HISTORY_HEADINGS: [&str; 6] = ["STARTED (UTC)", "DURATION", "ACTOR", "OUTCOME", "KIND", "RESOURCE"];

/// Runs the command. `false`: the verification found a problem.
pub fn run(audit: &Audit, AuditCommand::Log(args): &AuditCommand) -> anyhow::Result<bool> {
    if audit.verify_data {
        bail!("--verify-data checks images and backups, not the audit log. Use `mainstay audit log verify`");
    }
    let output = audit.ask.output;
    client::run(&audit.ask, async |connection| {
        let world = connection.world();
        let request = request(&args.filters, args.action.as_deref(), world.wall())?;
        let coordinator = connection.coordinator().await?;
        let client = LogServiceClient::new(coordinator.channel(CALL_WAIT_MAX));
        match args.command {
            None => query(world, client, &coordinator, request, output).await.map(|()| true),
            Some(AuditLogCommand::Verify)
                if request == (wire::QueryRequest { limit: args.filters.limit, ..Default::default() }) =>
            {
                verify(client, &coordinator, output).await
            }
            Some(AuditLogCommand::Verify) => bail!("verify always checks the whole log. Leave out the filters"),
        }
    })
}

/// `mainstay operation history`
pub fn print_history(ask: &ClientArgs, args: &HistoryArgs) -> anyhow::Result<()> {
    client::run(ask, async |connection| {
        let world = connection.world();
        let mut request = request(&args.filters, args.kind.as_deref(), world.wall())?;
        request.of_operations = true;
        if args.failed {
            request.outcome = json::outcome(Outcome::Failure).to_owned();
        }
        let coordinator = connection.coordinator().await?;
        let client = LogServiceClient::new(coordinator.channel(CALL_WAIT_MAX));
        query(world, client, &coordinator, request, ask.output).await
    })
}

fn request(args: &LogFilters, action: Option<&str>, now: Wall) -> anyhow::Result<wire::QueryRequest> {
    let micros =
        |text: Option<&str>, bound| text.map(|text| moment::parse(text, now, bound).map(Wall::as_micros)).transpose();
    let since_us = micros(args.since.as_deref(), RangeEnd::Since).context("--since")?.unwrap_or(0);
    let until_us = micros(args.until.as_deref(), RangeEnd::Until).context("--until")?;
    if let Some(until_us) = until_us.filter(|until_us| *until_us <= since_us) {
        bail!("--until ({}) must be later than --since ({})", json::timestamp(until_us), json::timestamp(since_us));
    }
    Ok(wire::QueryRequest {
        resource: args.resource.clone().unwrap_or_default(),
        user: args.user.clone().unwrap_or_default(),
        project: args.project.clone().unwrap_or_default(),
        since_us,
        until_us: until_us.unwrap_or(0),
        limit: args.limit,
        action: action.unwrap_or_default().to_owned(),
        outcome: args.outcome.clone().unwrap_or_default(),
        of_operations: false,
    })
}

async fn query(
    world: &World,
    mut client: LogServiceClient<Channel>,
    coordinator: &Process,
    request: wire::QueryRequest,
    output: Output,
) -> anyhow::Result<()> {
    // The coordinator applies the filter, but its error would not name the flag.
    ActionFilter::parse(&request).context("--outcome")?;
    let is_history = request.of_operations;
    let headings = if is_history { HISTORY_HEADINGS } else { HEADINGS };
    let failed = |status| coordinator.error(status);
    let silent = || format!("{} does not answer", coordinator.target);
    let response = world.timeout(SILENCE_MAX, Box::pin(client.query(request))).await.with_context(silent)?;
    let mut responses = response.map_err(failed)?.into_inner();
    let (mut rows, mut notes, mut count) = (Vec::new(), Vec::new(), 0);
    while let Some(response) =
        world.timeout(SILENCE_MAX, responses.message()).await.with_context(silent)?.map_err(failed)?
    {
        let mut text = String::new();
        for wire::Match { sequence, entry } in response.matches {
            let entry = match Entry::decode(entry) {
                Ok(entry) => entry,
                Err(error) => {
                    notes.push(format!("entry {sequence} is damaged: {error}"));
                    continue;
                }
            };
            count += 1;
            match output {
                Output::Json if is_history => text += &(json::line(&json::ended_operation(&entry)) + "\n"),
                Output::Json => text += &(json::line(&json::object(sequence, &entry)) + "\n"),
                Output::Table if is_history => rows.push(format_operation(&entry)),
                Output::Table => rows.push(row(&entry)),
            }
        }
        if rows.len() >= TABLE_ROWS_MAX {
            text = table::columns(&headings, &std::mem::take(&mut rows));
        }
        if !stdout::write(&text)? {
            return Ok(());
        }
        notes.extend(response.warnings);
        notes.extend(
            response
                .more
                .then(|| format!("older entries match too: these are the newest {count}; --limit 0 shows all")),
        );
    }
    if !rows.is_empty() {
        stdout::write(&table::columns(&headings, &rows))?;
    }
    notes.extend((count == 0).then(|| "no entry matches".to_owned()));
    notes.iter().for_each(|note| eprintln!("mainstay: {}", printable(note)));
    Ok(())
}

fn join_words(parts: &[&str]) -> String {
    parts.iter().copied().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
}

fn format_time(micros: u64) -> String {
    json::timestamp(micros).replace('T', " ").chars().take("2026-12-25 14:30:00".len()).collect()
}

fn format_cells(cells: &[String]) -> Vec<String> {
    cells.iter().map(|it| if it.is_empty() { "-".to_owned() } else { printable(it) }).collect()
}

fn name_actor(entry: &Entry) -> String {
    let actor = entry.actor.clone().unwrap_or_default();
    let name = [&actor.name, &actor.id].into_iter().find(|name| !name.is_empty()).map_or("", String::as_str);
    match actor.r#type() {
        ActorType::User if actor.domain.is_empty() || actor.domain.eq_ignore_ascii_case("default") => name.to_owned(),
        ActorType::User => format!("{name}@{}", actor.domain),
        ActorType::Process => entry.process.clone(),
        ActorType::Operator if !actor.unix_user.is_empty() => format!("{} ({})", actor.id, actor.unix_user),
        ActorType::Operator if !actor.id.is_empty() => actor.id.clone(),
        other @ (ActorType::Operator | ActorType::Unspecified) => join_words(&[json::actor_type(other), name]),
    }
}

fn format_operation(operation: &Entry) -> Vec<String> {
    let duration = json::duration(operation);
    let main = operation.resources.first().cloned().unwrap_or_default();
    let id = if main.id == main.name { "" } else { main.id.as_str() };
    let reason = if operation.reason.is_empty() { String::new() } else { format!("({})", operation.reason) };
    let is_automatic = operation.actor.as_ref().is_some_and(|actor| actor.r#type() == ActorType::Process);
    format_cells(&[
        format_time(operation.started_us),
        if duration.as_secs() < 60 {
            format!("{:.2} s", duration.as_secs_f64())
        } else {
            table::span(duration.as_secs())
        },
        if is_automatic { "the cell".to_owned() } else { name_actor(operation) },
        json::outcome(operation.outcome()).to_owned(),
        operation.action.clone(),
        join_words(&[&main.r#type, &main.name, id, &reason]),
    ])
}

fn row(entry: &Entry) -> Vec<String> {
    let repeated = if entry.count > 1 { format!("x{}", entry.count) } else { String::new() };
    let main = entry.resources.first().cloned().unwrap_or_default();
    let others =
        if entry.resources.len() > 1 { format!("and {} more", entry.resources.len() - 1) } else { String::new() };
    let reason = if entry.reason.is_empty() { String::new() } else { format!("({})", entry.reason) };
    format_cells(&[
        format_time(entry.at_us),
        name_actor(entry),
        entry.client.clone(),
        join_words(&[json::outcome(entry.outcome()), &repeated]),
        entry.action.clone(),
        join_words(&[&main.r#type, &main.name, &main.id, &main.detail, &others, &reason]),
    ])
}

/// Escapes control and formatting characters, with which users' text could forge a row or control the terminal.
fn printable(text: &str) -> String {
    let escape = |it: char| if "\"'".contains(it) { it.to_string() } else { it.escape_debug().to_string() };
    text.chars().map(escape).collect()
}

async fn verify(mut client: LogServiceClient<Channel>, coordinator: &Process, output: Output) -> anyhow::Result<bool> {
    let replicas = coordinator.reply(client.verify(wire::VerifyRequest {}).await)?.replicas;
    let is_intact = replicas.iter().all(|replica| replica.error.is_empty() && replica.findings.is_empty());
    let object = |it: &wire::ReplicaReport| {
        json!({ "replica": it.replica, "error": it.error, "segments": it.segments, "entries": it.entries,
                "head_block": it.head_block, "head_hash": it.head_hash, "findings": it.findings, "notes": it.notes })
    };
    stdout::write(&match output {
        Output::Json => {
            let replicas: Vec<_> = replicas.iter().map(object).collect();
            serde_json::to_string_pretty(&json!({ "intact": is_intact, "replicas": replicas }))? + "\n"
        }
        Output::Table => replicas.iter().map(report).collect(),
    })?;
    Ok(is_intact)
}

fn report(report: &wire::ReplicaReport) -> String {
    let wire::ReplicaReport { replica, error, segments, entries, head_block, head_hash, findings, notes } = report;
    let verdict = if findings.is_empty() { "intact" } else { "DAMAGED" };
    let mut lines = vec![match error.is_empty() {
        true => format!("{replica}: {verdict}  entries {entries}  segments {segments}"),
        false => format!("{replica}: NOT VERIFIED: {error}"),
    }];
    lines.extend((!head_block.is_empty()).then(|| format!("    head: block {head_block}, hash {head_hash}")));
    lines.extend(notes.iter().map(|note| format!("    note: {note}")));
    lines.extend(findings.iter().map(|finding| format!("    finding: {finding}")));
    lines.iter().map(|line| printable(line) + "\n").collect()
}
