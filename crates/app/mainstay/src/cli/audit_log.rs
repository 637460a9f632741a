//! `mainstay audit log` and `mainstay audit log verify`.

use std::time::Duration;

use anyhow::{Context, bail};
use audit_archive::json;
use audit_archive::moment::{self, RangeEnd};
use audit_log::{ActorType, Entry};
use prost::Message;
use proto::audit::v1 as wire;
use proto::audit::v1::log_service_client::LogServiceClient;
use rpc::{Channel, Target};
use serde_json::json;
use world::os::OsHost;
use world::{Wall, World};

use super::args::{Audit, AuditCommand, AuditLogArgs, AuditLogCommand, Output};
use super::client::{Operator, call_error, coordinator};
use super::{stdout, table};
use crate::home::{self, Home};

/// The deadline of a verification, or of the output of a whole log.
const CALL_WAIT_MAX: Duration = Duration::from_secs(6 * 3600);
/// The time that a query may stay silent.
const SILENCE_MAX: Duration = Duration::from_secs(120);
/// A longer result is printed as several tables, so that memory stays bounded.
const TABLE_ROWS_MAX: usize = 10_000;
const HEADINGS: [&str; 6] = ["TIME (UTC)", "ACTOR", "CLIENT", "OUTCOME", "ACTION", "RESOURCE"];

/// Runs the command. `false`: the verification found a problem.
pub fn run(audit: &Audit, AuditCommand::Log(args): &AuditCommand) -> anyhow::Result<bool> {
    if audit.verify_data {
        bail!("--verify-data checks images and backups, not the audit log. Use `mainstay audit log verify`");
    }
    let output = audit.ask.output;
    let home = Home::open(&home::which(audit.ask.home.as_deref())?)?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let world = OsHost::world(tokio::runtime::Handle::current(), &home.path("run"));
        let request = request(args, world.wall())?;
        let (operator, target) = (Operator::of(&world, &home)?, coordinator(&world, &home).await?);
        let client = LogServiceClient::new(operator.channel(&target, CALL_WAIT_MAX));
        match args.command {
            None => query(&world, client, &target, request, output).await.map(|()| true),
            Some(AuditLogCommand::Verify)
                if request == (wire::QueryRequest { limit: args.limit, ..Default::default() }) =>
            {
                verify(client, &target, output).await
            }
            Some(AuditLogCommand::Verify) => bail!("verify always checks the whole log. Leave out the filters"),
        }
    })
}

fn request(args: &AuditLogArgs, now: Wall) -> anyhow::Result<wire::QueryRequest> {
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
    })
}

async fn query(
    world: &World,
    mut client: LogServiceClient<Channel>,
    target: &Target,
    request: wire::QueryRequest,
    output: Output,
) -> anyhow::Result<()> {
    let (failed, silent) = (|status| call_error(target, status), || format!("{target} does not answer"));
    let response = world.timeout(SILENCE_MAX, Box::pin(client.query(request))).await.with_context(silent)?;
    let mut responses = response.map_err(failed)?.into_inner();
    let (mut rows, mut notes, mut count) = (Vec::new(), Vec::new(), 0);
    while let Some(response) =
        world.timeout(SILENCE_MAX, responses.message()).await.with_context(silent)?.map_err(failed)?
    {
        let mut text = String::new();
        for wire::Match { sequence, entry } in response.matches {
            count += 1;
            match (Entry::decode(entry), output) {
                (Ok(entry), Output::Json) => text += &(json::line(&json::object(sequence, &entry)) + "\n"),
                (Ok(entry), Output::Table) => rows.push(row(&entry)),
                (Err(error), _) => notes.push(format!("entry {sequence} is damaged: {error}")),
            }
        }
        if rows.len() >= TABLE_ROWS_MAX {
            text = table::columns(&HEADINGS, &std::mem::take(&mut rows));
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
        stdout::write(&table::columns(&HEADINGS, &rows))?;
    }
    notes.extend((count == 0).then(|| "no entry matches".to_owned()));
    notes.iter().for_each(|note| eprintln!("mainstay: {}", printable(note)));
    Ok(())
}

fn row(entry: &Entry) -> Vec<String> {
    let joined = |parts: &[&str]| parts.iter().copied().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ");
    let actor = entry.actor.clone().unwrap_or_default();
    let name = [&actor.name, &actor.id].into_iter().find(|name| !name.is_empty()).map_or("", String::as_str);
    let actor = match actor.r#type() {
        ActorType::User if actor.domain.is_empty() || actor.domain.eq_ignore_ascii_case("default") => name.to_owned(),
        ActorType::User => format!("{name}@{}", actor.domain),
        ActorType::Process => entry.process.clone(),
        ActorType::Operator if !actor.id.is_empty() => actor.id.clone(),
        other @ (ActorType::Operator | ActorType::Unspecified) => joined(&[json::actor_type(other), name]),
    };
    let repeated = if entry.count > 1 { format!("x{}", entry.count) } else { String::new() };
    let main = entry.resources.first().cloned().unwrap_or_default();
    let others =
        if entry.resources.len() > 1 { format!("and {} more", entry.resources.len() - 1) } else { String::new() };
    let reason = if entry.reason.is_empty() { String::new() } else { format!("({})", entry.reason) };
    let time: String =
        json::timestamp(entry.at_us).replace('T', " ").chars().take("2026-12-25 14:30:00".len()).collect();
    let cells = [
        time,
        actor,
        entry.client.clone(),
        joined(&[json::outcome(entry.outcome()), &repeated]),
        entry.action.clone(),
        joined(&[&main.r#type, &main.name, &main.id, &main.detail, &others, &reason]),
    ];
    cells.iter().map(|cell| if cell.is_empty() { "-".to_owned() } else { printable(cell) }).collect()
}

/// Escapes control and formatting characters, with which users' text could forge a row or control the terminal.
fn printable(text: &str) -> String {
    let escape = |it: char| if "\"'".contains(it) { it.to_string() } else { it.escape_debug().to_string() };
    text.chars().map(escape).collect()
}

async fn verify(mut client: LogServiceClient<Channel>, target: &Target, output: Output) -> anyhow::Result<bool> {
    let response = client.verify(wire::VerifyRequest {}).await.map_err(|status| call_error(target, status))?;
    let replicas = response.into_inner().replicas;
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
