//! Project usage: server hours, multiplied by their resources. Deleted servers count as long as they are retained.
//!
//! Pagination is by server, as in Nova: a project with many servers spans several pages, which clients add up.

use std::sync::Arc;

use ::servers::list::{Existence, ListScope, find_with_deleted, in_order};
use ::servers::{Server, ServerId};
use api::paging::{Page, ResultPage, fill};
use api::time::iso_micro;
use api::{Dialect, Fault, Json, Microversion, Param, Parameters, Path, QueryParams, Routes};
use serde_json::{Value, json};
use store::Reader;
use world::Wall;

use crate::Compute;
use crate::common::{self, Call, LIMIT};

/// The default period if no start is given, in microseconds: 28 days.
const DEFAULT_PERIOD_US: u64 = 28 * 24 * 3600 * 1_000_000;
const PAGE_ENTRIES_MAX: usize = 1000;

pub(crate) fn routes() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova).get("/os-simple-tenant-usage", list).get("/os-simple-tenant-usage/{project}", show)
}

struct UsagePeriod {
    now: Wall,
    start: Wall,
    end: Wall,
}

impl UsagePeriod {
    fn parse(pairs: &[(String, String)], now: Wall) -> Result<UsagePeriod, Fault> {
        let time_param = |name: &str| -> Result<Option<Wall>, Fault> {
            let Some(text) = common::last(pairs, name).filter(|text| !text.is_empty()) else { return Ok(None) };
            let day = format!("{text}T00:00:00");
            let parsed = api::time::parse(text).or_else(|| api::time::parse(&day));
            parsed.map(Some).ok_or_else(|| Fault::bad_request(format!("Datetime is in invalid format: {text}")))
        };
        let end = time_param("end")?.unwrap_or(now);
        let start = time_param("start")?.unwrap_or(end.before(std::time::Duration::from_micros(DEFAULT_PERIOD_US)));
        if end.is_before(start) {
            return Err(Fault::bad_request("Invalid start time. The start time cannot occur after the end time."));
        }
        Ok(UsagePeriod { now, start, end: end.earlier(now.later(start)) })
    }

    fn hours(&self, server: &Server) -> f64 {
        let from = self.start.later(server.launched.unwrap_or(server.created));
        let until = self.end.earlier(server.terminated.unwrap_or(self.now));
        let in_bin = server.bin_periods.iter().map(|it| until.earlier(it.end).apparent_since(from.later(it.start)));
        until.apparent_since(from).saturating_sub(in_bin.sum()).as_secs_f64() / 3600.0
    }

    /// Whether a server's hours count: it was launched before the end of the period.
    fn counts(&self, server: &Server) -> bool {
        server.launched.is_some_and(|launched| !self.end.is_before(launched))
    }
}

/// The requested page of servers. Pagination exists since 2.40.
fn page_in(pairs: &[(String, String)], version: Microversion) -> Result<(Page, usize), Fault> {
    if !version.at_least(2, 40) {
        return Ok((Page::default(), usize::MAX));
    }
    let page = common::page(pairs);
    let limit = page.limit(PAGE_ENTRIES_MAX)?;
    Ok((page, limit))
}

/// One page of the servers whose hours count, grouped by project.
fn servers_of(
    reader: &Reader<'_>,
    owner: ListScope<'_>,
    (page, limit): &(Page, usize),
    span: &UsagePeriod,
) -> Result<ResultPage<Server>, Fault> {
    let after = page.marker().map(|marker| marker_server(reader, owner, marker)).transpose()?;
    let start = span.start;
    let all = in_order(reader, Existence::All, owner, after.as_ref(), span.now, move |listed| {
        listed.deleted.is_none_or(|deleted| start.is_before(deleted))
    });
    let counted = all.filter(|found| !matches!(found, Ok(server) if !span.counts(server)));
    Ok(fill(counted, *limit)?)
}

/// The last server of the previous page, which may have been deleted since.
fn marker_server(reader: &Reader<'_>, owner: ListScope<'_>, marker: &str) -> Result<Server, Fault> {
    let found = match marker.parse::<ServerId>() {
        Ok(id) => find_with_deleted(reader, &id)?,
        Err(_) => None,
    };
    let in_scope = |server: &Server| match owner {
        ListScope::Project(project) => server.project.as_str() == project,
        ListScope::All | ListScope::EachProject => true,
    };
    found.filter(in_scope).ok_or_else(|| common::no_marker(marker))
}

fn usage(project: &str, servers: &[Server], span: &UsagePeriod, detailed: bool) -> Value {
    let (mut hours, mut memory, mut vcpus, mut disk) = (0.0, 0.0, 0.0, 0.0);
    let mut each = Vec::new();
    for server in servers {
        let own = span.hours(server);
        hours += own;
        memory += own * server.flavor.ram_mib as f64;
        vcpus += own * f64::from(server.flavor.vcpus);
        disk += own * (server.flavor.disk_gib + server.flavor.ephemeral_gib) as f64;
        if detailed {
            let started = server.launched.unwrap_or(server.created);
            each.push(json!({
                "instance_id": server.id.to_string(),
                "name": server.name,
                "hours": own,
                "tenant_id": project,
                "memory_mb": server.flavor.ram_mib,
                "local_gb": server.flavor.disk_gib + server.flavor.ephemeral_gib,
                "vcpus": server.flavor.vcpus,
                "flavor": server.flavor.name,
                "started_at": iso_micro(started),
                "ended_at": server.terminated.map(iso_micro),
                "state": if server.terminated.is_some() { "terminated" } else { server.vm_state() },
                "uptime": server.terminated.unwrap_or(span.now).apparent_since(started).as_secs(),
            }));
        }
    }
    let mut out = json!({
        "tenant_id": project,
        "total_hours": hours,
        "total_memory_mb_usage": memory,
        "total_vcpus_usage": vcpus,
        "total_local_gb_usage": disk,
        "start": iso_micro(span.start),
        "stop": iso_micro(span.end),
    });
    if detailed {
        out["server_usages"] = Value::from(each);
    }
    out
}

const START: Param = Param::new("start", "A time or a day; 28 days before the end by default.");
const END: Param = Param::new("end", "A time or a day; now by default.");
const MARKER: Param = Param::new("marker", "The last server on the previous page. Since 2.40.");

/// Query parameters for the usage of all projects. Paginated since 2.40.
struct ListParameters;

impl Parameters for ListParameters {
    const ALL: &'static [Param] = &[START, END, Param::new("detailed", "1: include each server."), LIMIT, MARKER];
}

/// Query parameters for the usage of one project.
struct ShowParameters;

impl Parameters for ShowParameters {
    const ALL: &'static [Param] = &[START, END, LIMIT, MARKER];
}

/// `GET /os-simple-tenant-usage`
async fn list(
    Call { cloud, cx, caller }: Call,
    QueryParams { pairs, .. }: QueryParams<ListParameters>,
) -> Result<Json<Value>, Fault> {
    common::admin(&caller, "os_compute_api:os-simple-tenant-usage:list")?;
    common::check_known_params::<ListParameters>(&pairs, cx.microversion, 75)?;
    let span = UsagePeriod::parse(&pairs, cloud.world.wall())?;
    let detailed = common::last(&pairs, "detailed") == Some("1");
    let page = page_in(&pairs, cx.microversion)?;
    let found = cloud.view.read(|reader| servers_of(reader, ListScope::EachProject, &page, &span)).await??;
    let projects = found.entries.chunk_by(|one, next| one.project == next.project);
    let shown = projects.map(|servers| usage(servers[0].project.as_str(), servers, &span, detailed));
    let mut body = json!({ "tenant_usages": shown.collect::<Vec<_>>() });
    if let Some(last) = found.entries.last().filter(|_| found.more) {
        body["tenant_usages_links"] = common::next(&cx, "os-simple-tenant-usage", &pairs, &last.id.to_string());
    }
    Ok(Json(body))
}

/// `GET /os-simple-tenant-usage/{project}`
async fn show(
    Call { cloud, cx, caller }: Call,
    Path(project): Path<String>,
    QueryParams { pairs, .. }: QueryParams<ShowParameters>,
) -> Result<Json<Value>, Fault> {
    let own = caller.project.as_ref().is_some_and(|scope| scope.id.as_str() == project);
    common::require_role(&caller, if own { "reader" } else { "admin" }, "os_compute_api:os-simple-tenant-usage:show")?;
    common::check_known_params::<ShowParameters>(&pairs, cx.microversion, 75)?;
    let span = UsagePeriod::parse(&pairs, cloud.world.wall())?;
    let page = page_in(&pairs, cx.microversion)?;
    let found = cloud.view.read(|reader| servers_of(reader, ListScope::Project(&project), &page, &span)).await??;
    // Clients keep paging until the result is empty.
    let Some(last) = found.entries.last() else { return Ok(Json(json!({ "tenant_usage": {} }))) };
    let mut body = json!({ "tenant_usage": usage(&project, &found.entries, &span, true) });
    if found.more {
        let path = format!("os-simple-tenant-usage/{project}");
        body["tenant_usage_links"] = common::next(&cx, &path, &pairs, &last.id.to_string());
    }
    Ok(Json(body))
}
