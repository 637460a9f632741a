//! The audit log, newest first: in pages, and as a file. The coordinator selects and redacts a tenant's entries.
//! Operators read the history of operations from the same log.

use std::collections::BTreeSet;
use std::sync::Arc;

use audit_archive::ActionFilter;
use audit_archive::moment::{self, RangeEnd};
use audit_log::Entry;
use axum::body::Body;
use axum::extract::{Query, State};
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Json, Router};
use futures_util::{StreamExt, stream};
use prost::Message;
use proto::audit::v1 as wire;
use proto::audit::v1::log_service_client::LogServiceClient;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use world::Wall;

use super::scope::Scope;
use super::{Cell, JsonResult, RESPONSE_BYTES_MAX, RPC_TIMEOUT, channel, download, limit, response_of};
use crate::Console;
use crate::error::ConsoleError;
use crate::visitor::Operator;

/// The entries that an export fetches in one call, and in all. A browser holds the file in memory.
const EXPORT_PAGE: u32 = 2000;
const EXPORT_MAX: u32 = 100_000;
/// A query may read the whole log, so each process runs only this many of tenants at a time.
const TENANT_QUERIES_MAX: usize = 2;

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/audit-log", get(list))
        .route("/audit-log/export", get(export))
        .route("/history", get(list_operations))
        .route_layer(Extension(Arc::new(Semaphore::new(TENANT_QUERIES_MAX))))
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct LogQuery {
    resource: String,
    user: String,
    project: String,
    action: String,
    outcome: String,
    since: String,
    until: String,
    marker: String,
    limit: Option<u32>,
}

/// A query, and its position in the log.
struct Pager {
    console: Arc<Console>,
    tenant_queries: Arc<Semaphore>,
    scope: Scope,
    conditions: wire::QueryRequest,
    /// The start of the next page. It is empty before the first page, and after the last.
    marker: String,
    warnings: BTreeSet<String>,
}

impl Pager {
    fn new(
        console: Arc<Console>,
        tenant_queries: Arc<Semaphore>,
        scope: Scope,
        query: &LogQuery,
    ) -> Result<Pager, ConsoleError> {
        let now = console.world.wall();
        let since_us = micros(&query.since, now, RangeEnd::Since)?.unwrap_or(0);
        let until_us = micros(&query.until, now, RangeEnd::Until)?;
        if until_us.is_some_and(|until_us| until_us <= since_us) {
            return Err(ConsoleError::bad_request("The end of the period must be later than its start."));
        }
        let project = query.project.trim();
        let conditions = wire::QueryRequest {
            resource: query.resource.trim().to_owned(),
            user: query.user.trim().to_owned(),
            project: if scope.tenant(project)?.is_some() { String::new() } else { project.to_owned() },
            since_us,
            until_us: until_us.unwrap_or(0),
            limit: 0,
            action: query.action.clone(),
            outcome: query.outcome.clone(),
            of_operations: false,
        };
        // The coordinator applies the filter, but its refusal would not be a 400.
        ActionFilter::parse(&conditions).map_err(|error| ConsoleError::bad_request(format!("{error}.")))?;
        let marker = query.marker.clone();
        if !marker.is_empty() && !audit_archive::is_marker(&marker) {
            return Err(ConsoleError::bad_request("The marker is invalid. Return to the first page."));
        }
        Ok(Pager { console, tenant_queries, scope, conditions, marker, warnings: BTreeSet::new() })
    }

    /// The next entries, as `mainstay audit log --json` or `mainstay operation history --json` prints them.
    async fn next_page(&mut self, limit: u32) -> Result<Vec<Value>, ConsoleError> {
        let request = wire::ListEntriesRequest {
            query: Some(wire::QueryRequest { limit, ..self.conditions.clone() }),
            marker: self.marker.clone(),
            tenant: self.scope.tenant("")?.unwrap_or_default().to_owned(),
        };
        let response = self.fetch(request).await.map_err(|error| self.scope.error("The audit log", error))?;
        self.marker = response.next_marker;
        self.warnings.extend(response.warnings);
        let mut entries = Vec::new();
        for wire::Match { sequence, entry } in response.matches {
            let entry = Entry::decode(entry).map_err(ConsoleError::unavailable)?;
            if self.conditions.of_operations {
                entries.push(audit_archive::json::ended_operation(&entry));
            } else {
                entries.push(audit_archive::json::object(sequence, &entry));
            }
        }
        Ok(entries)
    }

    async fn fetch(&self, request: wire::ListEntriesRequest) -> Result<wire::ListEntriesResponse, rpc::Error> {
        let _permit = match self.scope {
            Scope::Cell => None,
            Scope::Project(_) => {
                let waited = self.console.world.timeout(RPC_TIMEOUT, self.tenant_queries.acquire()).await;
                waited.map_err(|_| rpc::Error::not_now("too many queries of tenants are running"))?.ok()
            }
        };
        let mut client = LogServiceClient::new(channel(&self.console)).max_decoding_message_size(RESPONSE_BYTES_MAX);
        let response = response_of(&self.console, client.list_entries(request)).await?;
        Ok(response.into_inner())
    }
}

fn micros(text: &str, now: Wall, end: RangeEnd) -> Result<Option<u64>, ConsoleError> {
    if text.trim().is_empty() {
        return Ok(None);
    }
    let time = moment::parse(text, now, end).map_err(|error| ConsoleError::bad_request(format!("{error}.")))?;
    Ok(Some(time.as_micros()))
}

async fn list(
    State(console): Cell,
    Extension(tenant_queries): Extension<Arc<Semaphore>>,
    scope: Scope,
    Query(query): Query<LogQuery>,
) -> JsonResult<Value> {
    read_page(Pager::new(console, tenant_queries, scope, &query)?, query.limit).await
}

async fn list_operations(
    State(console): Cell,
    Extension(tenant_queries): Extension<Arc<Semaphore>>,
    _: Operator,
    Query(query): Query<LogQuery>,
) -> JsonResult<Value> {
    let mut pager = Pager::new(console, tenant_queries, Scope::Cell, &query)?;
    pager.conditions.of_operations = true;
    read_page(pager, query.limit).await
}

async fn read_page(mut pager: Pager, limit: Option<u32>) -> JsonResult<Value> {
    let entries = pager.next_page(limit::of_page(limit)?).await?;
    Ok(Json(json!({ "entries": entries, "next_marker": pager.marker, "warnings": pager.warnings })))
}

/// An export in progress, and the number of entries that it may still add.
type Export = (Pager, u32);

/// The next lines of an export, and its remainder. Warnings are the last lines.
async fn next_lines((mut pager, left): Export) -> Result<(String, Option<Export>), ConsoleError> {
    let mut objects = pager.next_page(left.min(EXPORT_PAGE)).await?;
    let left = left.saturating_sub(u32::try_from(objects.len()).unwrap_or(u32::MAX));
    let has_more = !pager.marker.is_empty();
    let continues = has_more && left > 0;
    if !continues {
        let cut = has_more.then(|| "older entries match too: export an earlier period".to_owned());
        objects.extend(pager.warnings.iter().chain(&cut).map(|warning| json!({ "warning": warning })));
    }
    let lines: String = objects.iter().map(|object| audit_archive::json::line(object) + "\n").collect();
    Ok((lines, continues.then_some((pager, left))))
}

/// A failure after the first page aborts the response, so that a partial file is not mistaken for the whole.
async fn later_lines(rest: Option<Export>) -> std::io::Result<Option<(String, Option<Export>)>> {
    let Some(rest) = rest else { return Ok(None) };
    Box::pin(next_lines(rest)).await.map(Some).map_err(|ConsoleError(_, reason)| std::io::Error::other(reason))
}

async fn export(
    State(console): Cell,
    Extension(tenant_queries): Extension<Arc<Semaphore>>,
    scope: Scope,
    Query(query): Query<LogQuery>,
) -> Result<Response, ConsoleError> {
    let limit = limit::at_most(query.limit.unwrap_or(EXPORT_MAX), EXPORT_MAX)?;
    let name = format!("audit-log-{}.jsonl", download::time_in_name(console.world.wall()));
    let pager = Pager::new(console, tenant_queries, scope, &query)?;
    let (first, rest) = Box::pin(next_lines((pager, limit))).await?;
    let lines = stream::iter([Ok::<String, std::io::Error>(first)]).chain(stream::try_unfold(rest, later_lines));
    Ok(download::file(&name, "application/x-ndjson", Body::from_stream(lines)))
}
