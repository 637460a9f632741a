//! Server lists: filtering, sorting and pagination.

use api::paging::{self, Page, ResultPage};
use api::{Caller, Fault, Json, QueryParams, RequestCx};
use axum::response::{IntoResponse, Response};
use serde::ser::{SerializeMap, SerializeSeq};
use serde::{Serialize, Serializer};
use servers::list::{self, Existence, ListScope};
use servers::{BY_NODE, Server, ServerId};
use store::{DecodeError, Reader};
use world::Wall;

use super::filter::ServerQuery;
use super::params::ListParameters;
use super::render::{Depth, Renderer, ServerDetails, ServerJson};
use super::scan;
use crate::Compute;
use crate::common::{self, Call};

/// The maximum number of entries per page.
const PAGE_ENTRIES_MAX: usize = 1000;
/// A page with more entries is rendered off the async workers.
const INLINE_ENTRIES_MAX: usize = 200;
/// Hosts with at most this many servers are read from their index, which costs less than a scan of a large cell.
const HOSTED_MAX: usize = 2048;

/// `GET /servers`
pub(crate) async fn brief(
    Call { cloud, cx, caller }: Call,
    params: QueryParams<ListParameters>,
) -> Result<Response, Fault> {
    list_response(&cloud, &cx, &caller, &params.pairs, Depth::Brief, "servers").await
}

/// `GET /servers/detail`
pub(crate) async fn detail(
    Call { cloud, cx, caller }: Call,
    params: QueryParams<ListParameters>,
) -> Result<Response, Fault> {
    list_response(&cloud, &cx, &caller, &params.pairs, Depth::Full, "servers/detail").await
}

async fn list_response(
    cloud: &Compute,
    cx: &RequestCx,
    caller: &Caller,
    pairs: &[(String, String)],
    depth: Depth,
    path: &str,
) -> Result<Response, Fault> {
    let query = ServerQuery::parse(cx, caller, pairs)?;
    let page = common::page(pairs);
    page.limit(PAGE_ENTRIES_MAX)?;
    let renderer = Renderer::new(cx, caller, depth).for_list().with_liveness(&cloud.directory);
    let now = cloud.world.wall();
    let (shown, more, renderer) = cloud
        .view
        .read(|reader| {
            let mut renderer = renderer.clone();
            let mut found = find(reader, &query, &page, now)?;
            if found.entries.is_empty() {
                found.entries.extend(super::restore::find_by_name(reader, caller, pairs)?);
            }
            let shown = found.entries.into_iter().map(|server| renderer.gather(reader, server));
            Ok::<_, Fault>((shown.collect::<Result<Vec<_>, _>>()?, found.more, renderer))
        })
        .await??;
    if shown.len() > INLINE_ENTRIES_MAX {
        api::serve::offload().await;
    }
    let last = shown.last().filter(|_| more).map(|shown| shown.server.id.to_string());
    let links = last.map(|id| common::next(cx, path, pairs, &id));
    Ok(Json(ListBody { renderer: &renderer, shown: &shown, links }).into_response())
}

/// The requested page.
fn find(reader: &Reader<'_>, query: &ServerQuery, page: &Page, now: Wall) -> Result<ResultPage<Server>, Fault> {
    if query.matches_nothing {
        return Ok(ResultPage { entries: Vec::new(), more: false });
    }
    // Deleted servers are on no host.
    let hosts = query.hosts().filter(|_| query.existence == Existence::Present);
    let on_hosts = hosts.as_ref().map(|hosts| hosts.iter().map(|host| reader.count_by(BY_NODE, host)).sum::<usize>());
    if query.id.is_none()
        && on_hosts.is_none_or(|count| count > HOSTED_MAX)
        && let Some(order) = scan::plan(reader, query, hosts.is_none() && query.order.is_default())
    {
        let marker = page.marker().map(|marker| marker_server(reader, query, marker)).transpose()?;
        return scan::page(reader, query, order, marker.as_ref(), page.limit(PAGE_ENTRIES_MAX)?);
    }
    match (&query.id, hosts) {
        (Some(id), _) => {
            let found = list::find_with_deleted(reader, id)?.filter(|server| match query.existence {
                Existence::Present => server.terminated.is_none(),
                Existence::Deleted => server.terminated.is_some(),
                Existence::All => true,
            });
            sorted_page(reader, query, page, found.into_iter().map(Ok))
        }
        (None, Some(hosts)) => {
            let found = hosts.into_iter().flat_map(|host| reader.by::<Server>(BY_NODE, host));
            sorted_page(reader, query, page, found.map(|found| found.map(|(server, _)| server)))
        }
        (None, None) if query.order.is_default() => next_page(reader, query, page, now),
        (None, None) => sorted_page(reader, query, page, newest_first(reader, query, None, now)),
    }
}

fn newest_first<'r>(
    reader: &'r Reader<'_>,
    query: &'r ServerQuery,
    after: Option<&Server>,
    now: Wall,
) -> Box<dyn Iterator<Item = Result<Server, DecodeError>> + 'r> {
    if query.existence == Existence::Present
        && let Some(candidates) = list::named(reader, query.name_bits(), query.project.as_deref(), after)
    {
        return Box::new(candidates.into_iter().map(Ok));
    }
    if let Some(status) = query.status().filter(|_| query.existence == Existence::Present)
        && let Some(few) =
            list::with_status(reader, (status, query.project.as_deref()), after, |it| query.may_match(it))
    {
        return Box::new(few);
    }
    let owner = query.project.as_deref().map_or(ListScope::All, ListScope::Project);
    Box::new(list::in_order(reader, query.existence, owner, after, now, |listed| query.may_match(listed)))
}

/// Pages in index order: reads only the servers of the page, and those rejected by a filter other than `name` and
/// `status`.
fn next_page(reader: &Reader<'_>, query: &ServerQuery, page: &Page, now: Wall) -> Result<ResultPage<Server>, Fault> {
    let limit = page.limit(PAGE_ENTRIES_MAX)?;
    let marker = page.marker().map(|marker| marker_server(reader, query, marker)).transpose()?;
    let all = newest_first(reader, query, marker.as_ref(), now);
    paging::fill(paging::try_filter(all, |server| query.matches(reader, server)), limit)
}

/// The last server of the previous page. It may have been deleted or stopped matching the filters, but must be visible
/// to the caller.
fn marker_server(reader: &Reader<'_>, query: &ServerQuery, marker: &str) -> Result<Server, Fault> {
    let found = match marker.parse::<ServerId>() {
        Ok(id) => list::find_with_deleted(reader, &id)?,
        Err(_) => None,
    };
    found.filter(|server| query.covers(server)).ok_or_else(|| common::no_marker(marker))
}

/// For few servers, or a sort order without an index: reads and sorts all matching servers first.
fn sorted_page(
    reader: &Reader<'_>,
    query: &ServerQuery,
    page: &Page,
    all: impl Iterator<Item = Result<Server, DecodeError>>,
) -> Result<ResultPage<Server>, Fault> {
    let mut found = paging::try_filter(all, |server| query.matches(reader, server)).collect::<Result<Vec<_>, _>>()?;
    if let Some(marker) = page.marker() {
        // The marker keeps its position in the sort order even if it no longer matches the filters.
        let marker = marker_server(reader, query, marker)?;
        if !found.iter().any(|server| server.id == marker.id) {
            found.push(marker);
        }
    }
    query.order.sort(&mut found);
    let cut = page.cut(found, PAGE_ENTRIES_MAX, |server| server.id.to_string());
    cut.map_err(|fault| page.marker().map_or(fault, common::no_marker))
}

struct ListBody<'a> {
    renderer: &'a Renderer<'a>,
    shown: &'a [ServerDetails],
    links: Option<serde_json::Value>,
}

impl Serialize for ListBody<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("servers", &ServerArray(self.renderer, self.shown))?;
        if let Some(links) = &self.links {
            map.serialize_entry("servers_links", links)?;
        }
        map.end()
    }
}

struct ServerArray<'a>(&'a Renderer<'a>, &'a [ServerDetails]);

impl Serialize for ServerArray<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.1.len()))?;
        for shown in self.1 {
            list.serialize_element(&ServerJson(self.0, shown))?;
        }
        list.end()
    }
}
