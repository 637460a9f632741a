//! Reads all pages of a list, in the dialect of each service, while tenants change it.

use std::collections::BTreeSet;

use serde_json::Value;
use url::form_urlencoded;

use super::call::{Call, Service, Target};
use super::error::SourceError;

/// How often a list is read from its start.
const PASSES_MAX: usize = 6;
/// Ends a list that a faulty service continues for ever.
const PAGES_MAX: usize = 100_000;
const PAGE_SIZE: usize = 500;
/// Without a limit, Neutron builds each of these in one response, which can exceed its proxy's timeout.
const LONG_NETWORK_LISTS: [&str; 7] =
    ["floatingips", "networks", "ports", "routers", "security-group-rules", "security-groups", "subnets"];

/// A recent Keystone ends each of these at its `max_db_limit`, with neither a link nor `truncated`.
const CAPPED_IDENTITY_LISTS: [&str; 4] = ["domains", "groups", "projects", "users"];

type Fetch<'a> = &'a dyn Fn(Call) -> Result<Value, SourceError>;

/// The entries of one pass. An entry that moves between pages is retained once.
#[derive(Default)]
struct Pass {
    entries: Vec<Value>,
    ids: BTreeSet<String>,
}

impl Pass {
    fn extend(&mut self, page: Vec<Value>) {
        let is_new = |entry: &Value| self.ids.insert(entry.get("id").unwrap_or(entry).to_string());
        self.entries.extend(page.into_iter().filter(is_new));
    }
}

/// Returns at least every entry that exists from the start of the call to its end.
pub(super) fn read_list(call: &Call, key: &str, fetch: Fetch<'_>) -> Result<Vec<Value>, SourceError> {
    let mut previous = BTreeSet::new();
    for _ in 0..PASSES_MAX {
        if call.is_paged_by_offset {
            // A deletion shifts an unread entry to a page that was read already. The next pass finds it.
            let Some(pass) = follow_offsets(call, key, fetch)? else { continue };
            if pass.ids.is_subset(&previous) {
                return Ok(pass.entries);
            }
            previous = pass.ids;
        } else if let Some(pass) = follow_links(call, key, fetch)? {
            return Ok(pass.entries);
        }
    }
    Err(report_incomplete(call, "its pages did not fit together in any attempt. Repeat the command"))
}

/// Returns `None` if the entry that marks a page was deleted.
fn follow_links(call: &Call, key: &str, fetch: Fetch<'_>) -> Result<Option<Pass>, SourceError> {
    let mut next = call.clone();
    // Glance's default is 25.
    if call.lists(Service::Image, "images") || LONG_NETWORK_LISTS.iter().any(|name| call.lists(Service::Network, name))
    {
        next = next.query("limit", PAGE_SIZE);
    }
    let mut pass = Pass::default();
    let mut visited = BTreeSet::new();
    let is_capped = CAPPED_IDENTITY_LISTS.iter().any(|name| call.lists(Service::Identity, name));
    while visited.len() < PAGES_MAX && visited.insert(next.query.clone()) {
        let mut body = match fetch(next.clone()) {
            Err(error) if visited.len() > 1 && matches!(error.status(), Some(400 | 404)) => return Ok(None),
            body => body?,
        };
        let known = pass.entries.len();
        pass.extend(extract_entries(call, key, &mut body)?);
        let Some(link) = find_next_link(&body) else {
            if body["truncated"] == true {
                return Err(report_incomplete(call, "it is truncated"));
            }
            // An older Keystone, or a directory, ignores the marker and sends no new entry.
            match pass.entries[known..].last().and_then(|entry| entry["id"].as_str()) {
                Some(id) if is_capped => set_parameter(&mut next, "marker", id),
                Some(_) | None => return Ok(Some(pass)),
            }
            continue;
        };
        // Only the position is used. Behind a proxy the link's scheme, host and path are often wrong, and some
        // services omit the filters.
        let query = link.split_once('?').map_or("", |(_, query)| query);
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            if matches!(&*name, "marker" | "offset" | "limit") {
                set_parameter(&mut next, &name, &value);
            }
        }
    }
    Err(report_incomplete(call, "its pages form a loop. Check that the proxy before the service forwards the query"))
}

/// Returns `None` if a page only repeats entries. The service's page size is unknown, so only an empty page ends the list.
fn follow_offsets(call: &Call, key: &str, fetch: Fetch<'_>) -> Result<Option<Pass>, SourceError> {
    let mut pass = Pass::default();
    let mut offset = 0;
    for _ in 0..PAGES_MAX {
        let page = extract_entries(call, key, &mut fetch(call.clone().query("offset", offset))?)?;
        if page.is_empty() {
            return Ok(Some(pass));
        }
        offset += page.len();
        let known = pass.entries.len();
        pass.extend(page);
        if pass.entries.len() == known {
            break;
        }
    }
    Ok(None)
}

fn set_parameter(call: &mut Call, name: &str, value: &str) {
    call.query.retain(|(other, _)| other != name);
    call.query.push((name.to_owned(), value.to_owned()));
}

fn extract_entries(call: &Call, key: &str, body: &mut Value) -> Result<Vec<Value>, SourceError> {
    let entries = body.get_mut(key).and_then(Value::as_array_mut).map(std::mem::take);
    entries.ok_or_else(|| SourceError::malformed(call, format!("it has no list {key:?}")))
}

fn find_next_link(body: &Value) -> Option<&str> {
    // The name does not always follow from the list's: Cinder has `volume_type_links` beside `volume_types`.
    let members = body.as_object()?.iter().filter(|(name, _)| name.ends_with("links"));
    let mut links = members.filter_map(|(_, links)| links.as_array()).flatten();
    let link = links.find(|link| link["rel"] == "next").and_then(|link| link["href"].as_str());
    link.or(body["next"].as_str()).or(body["links"]["next"].as_str()).filter(|link| !link.is_empty())
}

/// Fails if Nova cannot reach the database of one of its cells.
///
/// An unfiltered first page then has stubs for that cell's servers. Any other page omits them silently, and only the
/// list of services shows the failure.
pub(super) fn require_all_cells(call: &Call, servers: &[Value], services: &[Value]) -> Result<(), SourceError> {
    // A complete server has this status too, if only its host is down.
    let is_stub = |entry: &Value| entry["status"] == "UNKNOWN" && entry.get("name").is_none();
    if servers.iter().chain(services).any(is_stub) {
        let cause =
            "one of Nova's cells is down. Repair it; `openstack compute service list` shows its hosts as UNKNOWN";
        return Err(report_incomplete(call, cause));
    }
    Ok(())
}

fn report_incomplete(call: &Call, cause: &str) -> SourceError {
    // Some of Keystone's truncated lists have a link that does not work, so any failure there has this cause.
    let is_keystone = call.target == Target::Core(Service::Identity);
    let cause = if is_keystone { "it is truncated. Unset list_limit in keystone.conf for the import" } else { cause };
    SourceError::Incomplete { request: call.to_string(), cause: cause.to_owned() }
}
