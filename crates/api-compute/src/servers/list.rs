//! Lists of servers: which, in which order, which page of them.

use api::paging::{self, Page, Paged};
use api::{Asked, Caller, Fault, Json, RequestCx};
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use serde::ser::{SerializeMap, SerializeSeq};
use serde::{Serialize, Serializer};
use servers::list::{self, Which, Whose};
use servers::{BY_NODE, Server, ServerId};
use store::{DecodeError, Reader};
use world::Wall;

use super::filter::Wish;
use super::params::ListParameters;
use super::shown::{Around, Depth, Shown, Whole};
use crate::Compute;
use crate::common::{self, Cloud};
use crate::presence::presence;

/// Entries of a page, at most.
const PAGE_ENTRIES_MAX: usize = 1000;

/// `GET /servers`
pub(crate) async fn brief(
    State(cloud): Cloud,
    cx: RequestCx,
    caller: Caller,
    asked: Asked<ListParameters>,
) -> Result<Response, Fault> {
    answer(&cloud, &cx, &caller, &asked.pairs, Depth::Brief, "servers").await
}

/// `GET /servers/detail`
pub(crate) async fn detail(
    State(cloud): Cloud,
    cx: RequestCx,
    caller: Caller,
    asked: Asked<ListParameters>,
) -> Result<Response, Fault> {
    answer(&cloud, &cx, &caller, &asked.pairs, Depth::Full, "servers/detail").await
}

async fn answer(
    cloud: &Compute,
    cx: &RequestCx,
    caller: &Caller,
    pairs: &[(String, String)],
    depth: Depth,
    path: &str,
) -> Result<Response, Fault> {
    let wish = Wish::parse(cx, caller, pairs)?;
    let page = common::page(pairs);
    page.limit(PAGE_ENTRIES_MAX)?;
    let around = Around::new(cx, caller, depth).listed();
    let now = cloud.world.wall();
    let (shown, more, mut around) = cloud
        .view
        .read(|reader| {
            let mut around = around.clone();
            let found = find(reader, &wish, &page, now)?;
            let shown = found.entries.into_iter().map(|server| around.gather(reader, server));
            Ok::<_, Fault>((shown.collect::<Result<Vec<_>, _>>()?, found.more, around))
        })
        .await??;
    if around.needs_presence() && shown.iter().any(|shown| shown.server.node.is_some()) {
        around.with_presence(presence(cloud));
    }
    let last = shown.last().filter(|_| more).map(|shown| shown.server.id.to_string());
    let links = last.map(|id| common::next(cx, path, pairs, &id));
    Ok(Json(Many { around: &around, shown: &shown, links }).into_response())
}

/// The page that is wished for.
fn find(reader: &Reader<'_>, wish: &Wish, page: &Page, now: Wall) -> Result<Paged<Server>, Fault> {
    if wish.nothing {
        return Ok(Paged { entries: Vec::new(), more: false });
    }
    // Deleted servers are on no host.
    match (&wish.id, wish.hosts().filter(|_| wish.which == Which::Present)) {
        (Some(id), _) => {
            let found = list::known(reader, id)?.filter(|server| match wish.which {
                Which::Present => server.terminated.is_none(),
                Which::Deleted => server.terminated.is_some(),
                Which::All => true,
            });
            sorted_page(reader, wish, page, found.into_iter().map(Ok))
        }
        (None, Some(hosts)) => {
            let found = hosts.into_iter().flat_map(|host| reader.by::<Server>(BY_NODE, host));
            sorted_page(reader, wish, page, found.map(|found| found.map(|(server, _)| server)))
        }
        (None, None) if wish.order.is_usual() => next_page(reader, wish, page, now),
        (None, None) => sorted_page(reader, wish, page, newest_first(reader, wish, None, now)),
    }
}

fn newest_first<'r>(
    reader: &'r Reader<'_>,
    wish: &'r Wish,
    after: Option<&Server>,
    now: Wall,
) -> Box<dyn Iterator<Item = Result<Server, DecodeError>> + 'r> {
    if let Some(status) = wish.status().filter(|_| wish.which == Which::Present)
        && let Some(few) = list::with_status(reader, (status, wish.project.as_deref()), after, |it| wish.admits(it))
    {
        return Box::new(few);
    }
    let whose = wish.project.as_deref().map_or(Whose::All, Whose::Project);
    Box::new(list::in_order(reader, wish.which, whose, after, now, |listed| wish.admits(listed)))
}

/// In the order in which they are kept: only the servers of the page are read, and those that a filter other than `name` and `status`
/// leaves out.
fn next_page(reader: &Reader<'_>, wish: &Wish, page: &Page, now: Wall) -> Result<Paged<Server>, Fault> {
    let limit = page.limit(PAGE_ENTRIES_MAX)?;
    let marker = page.marker().map(|marker| marked(reader, wish, marker)).transpose()?;
    let all = newest_first(reader, wish, marker.as_ref(), now);
    paging::fill(paging::wanted(all, |server| wish.wants(reader, server)), limit)
}

/// The last server of the page before. It need not fit the filters any more, and may have been deleted since, but the caller must
/// be able to see it.
fn marked(reader: &Reader<'_>, wish: &Wish, marker: &str) -> Result<Server, Fault> {
    let found = match marker.parse::<ServerId>() {
        Ok(id) => list::known(reader, &id)?,
        Err(_) => None,
    };
    found.filter(|server| wish.covers(server)).ok_or_else(|| common::no_marker(marker))
}

/// In another order, or from another index: all that fit are read and sorted first.
fn sorted_page(
    reader: &Reader<'_>,
    wish: &Wish,
    page: &Page,
    all: impl Iterator<Item = Result<Server, DecodeError>>,
) -> Result<Paged<Server>, Fault> {
    let mut found = paging::wanted(all, |server| wish.wants(reader, server)).collect::<Result<Vec<_>, _>>()?;
    if let Some(marker) = page.marker() {
        // It need not fit the filters any more, and still has its place in the order.
        let marker = marked(reader, wish, marker)?;
        if !found.iter().any(|server| server.id == marker.id) {
            found.push(marker);
        }
    }
    wish.order.sort(&mut found);
    let cut = page.cut(found, PAGE_ENTRIES_MAX, |server| server.id.to_string());
    cut.map_err(|fault| page.marker().map_or(fault, common::no_marker))
}

struct Many<'a> {
    around: &'a Around<'a>,
    shown: &'a [Shown],
    links: Option<serde_json::Value>,
}

impl Serialize for Many<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("servers", &Wholes(self.around, self.shown))?;
        if let Some(links) = &self.links {
            map.serialize_entry("servers_links", links)?;
        }
        map.end()
    }
}

struct Wholes<'a>(&'a Around<'a>, &'a [Shown]);

impl Serialize for Wholes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.1.len()))?;
        for shown in self.1 {
            list.serialize_element(&Whole(self.0, shown))?;
        }
        list.end()
    }
}
