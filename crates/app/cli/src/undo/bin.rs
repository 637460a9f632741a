//! `mainstay bin`: lists and purges the recycle bin, and sets its retention.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use proto::undo::v1 as wire;
use proto::undo::v1::bin_service_client::BinServiceClient;
use serde_json::json;
use tonic::{Response, Status};

use super::client::{BinClient, CALL_TIMEOUT};
use super::{count_items, describe_retention, explain_retention, shorten_time, split_ids};
use crate::args::ClientArgs;
use crate::args::undo::{BinArgs, BinCommand, EntryFilter, PurgeArgs, RetentionArgs};
use crate::client::Cell;
use crate::{cell_config, stdout, table};

/// The entries that one call purges.
const PURGE_BATCH: usize = 200;

pub fn run(args: &BinArgs) -> anyhow::Result<()> {
    match &args.command {
        BinCommand::List(filter) => list(&args.ask, filter),
        BinCommand::Purge(options) => purge(&args.ask, options),
        BinCommand::Retention(options) => manage_retention(&args.ask, options),
    }
}

fn list(args: &ClientArgs, filter: &EntryFilter) -> anyhow::Result<()> {
    let client = BinClient::open(args, filter.project.as_deref())?;
    let wire::ListEntriesResponse { entries, retention_seconds, .. } = fetch_entries(&client, filter)?;
    let text = describe_entries(&entries) + "\n" + &explain_retention(retention_seconds);
    stdout::print(args.output, &text, &json!({ "entries": entries, "retention_seconds": retention_seconds }))
}

/// All pages.
fn fetch_entries(client: &BinClient, filter: &EntryFilter) -> anyhow::Result<wire::ListEntriesResponse> {
    let mut all = wire::ListEntriesResponse::default();
    let mut seen = BTreeSet::new();
    let resources = if filter.resource.is_empty() { vec![String::new()] } else { split_ids(&filter.resource) };
    for resource in resources {
        let since = filter.since.clone().unwrap_or_default();
        let mut request = wire::ListEntriesRequest {
            project: client.project.clone(),
            resource,
            since,
            node: filter.node.clone().unwrap_or_default(),
            ..<_>::default()
        };
        loop {
            let page = client.list(&request)?;
            all.retention_seconds = page.retention_seconds;
            all.entries.extend(page.entries.into_iter().filter(|entry| seen.insert(entry.id.clone())));
            if page.next_marker.is_empty() {
                break;
            }
            request.marker = page.next_marker;
        }
    }
    Ok(all)
}

fn describe_entries(entries: &[wire::Entry]) -> String {
    if entries.is_empty() {
        return "no entries\n".to_owned();
    }
    let to_row = |entry: &wire::Entry| {
        vec![
            shorten_time(&entry.deleted_at),
            if entry.is_pinned { "when purged".to_owned() } else { shorten_time(&entry.expires_at) },
            entry.project_id.clone(),
            entry.deleted_by.clone(),
            entry.state.clone(),
            if entry.size_bytes == 0 { "-".to_owned() } else { entry.size_bytes.div_ceil(1 << 30).to_string() },
            entry.kind.clone(),
            entry.name.clone(),
            entry.resource_id.clone(),
        ]
    };
    let head = ["DELETED (UTC)", "EXPIRES (UTC)", "PROJECT", "BY", "STATE", "GIB", "KIND", "NAME", "ID"];
    table::columns(&head, &entries.iter().map(to_row).collect::<Vec<_>>())
}

/// Purges exactly the entries that it has shown, and no deletion that happens meanwhile.
fn purge(args: &ClientArgs, options: &PurgeArgs) -> anyhow::Result<()> {
    let cell = Cell::select(args)?;
    let client = BinClient::for_operator(cell.clone(), options.filter.project.as_deref());
    for resource in split_ids(&options.filter.resource) {
        require_unique(&client, resource)?;
    }
    let mut entries = fetch_entries(&client, &options.filter)?.entries;
    entries.retain(|entry| entry.state != "releasing");
    stdout::progress(args.output, &describe_entries(&entries))?;
    let question = format!("Erase {} permanently?", count_items(entries.len()));
    let is_confirmed = entries.is_empty() || options.yes || api_client::prompt::confirm(&question);
    ensure!(is_confirmed, "nothing was purged. Confirm on a terminal, or pass --yes");
    let mut purged = 0;
    for batch in entries.chunks(PURGE_BATCH) {
        let request = wire::PurgeRequest { entries: batch.iter().map(|entry| entry.id.clone()).collect() };
        purged += call(&cell, async |mut client| client.purge(request).await)?.released;
    }
    let rest = if purged < entries.len() as u64 { "; the others are being restored, or have left the bin" } else { "" };
    stdout::print(args.output, &format!("\npurged {purged} of {}{rest}\n", entries.len()), &json!({ "purged": purged }))
}

/// A name must not purge its namesakes, and a mistyped id must not look like erased data.
fn require_unique(client: &BinClient, resource: String) -> anyhow::Result<()> {
    let request = wire::ListEntriesRequest { project: client.project.clone(), resource, ..<_>::default() };
    let ids: BTreeSet<String> = client.list(&request)?.entries.into_iter().map(|entry| entry.resource_id).collect();
    let resource = request.resource;
    ensure!(!ids.is_empty(), "{resource:?} is not in the recycle bin. See `mainstay bin list`");
    ensure!(ids.len() == 1, "{} entries are named {resource:?}. Use an id from `mainstay bin list`", ids.len());
    Ok(())
}

fn manage_retention(args: &ClientArgs, options: &RetentionArgs) -> anyhow::Result<()> {
    let cell = Cell::select(args)?;
    let project = options.project.clone().unwrap_or_default();
    if !options.retention.is_empty() {
        let seconds = parse_retention(&options.retention.join(" "))?;
        if project.is_empty() {
            let seconds = seconds.context("only a project can follow the cell: add --project, or name a duration")?;
            cell_config::set(&cell, config::keys::BIN_RETENTION.spec(), &config::Scope::Cell, seconds.to_string())?;
        } else {
            let request = wire::SetRetentionRequest { project: project.clone(), seconds };
            call(&cell, async |mut client| client.set_retention(request).await)?;
        }
    }
    let request = wire::ListRetentionsRequest { project };
    let found = call(&cell, async |mut client| client.list_retentions(request).await)?;
    let to_row = |name: &str, id: &str, seconds| vec![name.to_owned(), id.to_owned(), describe_retention(seconds)];
    let mut rows = vec![to_row("(cell)", "-", found.cell_seconds)];
    rows.extend(found.projects.iter().map(|it| to_row(&it.project_name, &it.project_id, it.seconds)));
    stdout::print(args.output, &table::columns(&["PROJECT", "ID", "RETENTION"], &rows), &json!(found))
}

/// The seconds of a retention. `None`: that of the cell.
fn parse_retention(text: &str) -> anyhow::Result<Option<u64>> {
    Ok(match text.trim().to_lowercase().as_str() {
        "default" | "inherit" | "unset" => None,
        "off" | "0" | "none" | "no" | "false" | "disabled" => Some(0),
        _ => {
            let span = world::duration::parse(text)
                .with_context(|| format!("{text:?} is not a retention such as 24h, 7d, off or default"))?;
            ensure!(span.subsec_nanos() == 0, "the retention {text:?} is not a whole number of seconds");
            Some(span.as_secs())
        }
    })
}

fn call<T>(
    cell: &Cell,
    method: impl AsyncFnOnce(BinServiceClient<rpc::Channel>) -> Result<Response<T>, Status>,
) -> anyhow::Result<T> {
    cell.run(async move |connection| {
        let coordinator = connection.coordinator().await?;
        coordinator.reply(method(BinServiceClient::new(coordinator.channel(CALL_TIMEOUT))).await)
    })
}
