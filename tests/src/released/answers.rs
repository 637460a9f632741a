//! What the API of a cell answers to those who only read; and whether another release answers the same.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::VERSIONS;
use crate::{Cell, Client};

/// Stands for the cell's own address, which is another one each time.
const HERE: &str = "https://cell";

/// Routes whose answers say nothing of what is stored, or depend on the moment.
const LEFT_OUT: &[&str] = &[
    "/auth/",
    "/extensions",
    "/file",
    "/schemas",
    "/openapi.json",
    "/diagnostics",
    "/limits",
    "tenant-usage",
    "/statistics",
    "usage_audit_log",
    // These change a volume type, although their method is GET.
    "/associate",
    "/disassociate",
];

/// Lists that a later release may make longer: what it knows by itself.
const GROWING: &[&str] = &[
    "/identity/v3/role",
    "/identity/v3/services",
    "/identity/v3/endpoints",
    "/placement/traits",
    "/placement/resource_classes",
    "/image/v2/info/import",
];

/// What earlier releases told wrongly: the beginning of a path, and the attribute.
const MENDED: &[(&str, &str)] = &[
    // Nothing.
    ("/compute/v2.1/os-availability-zone", "updated_at"),
    // One for the other.
    ("/compute/v2.1/os-availability-zone/detail", "active"),
    ("/compute/v2.1/os-availability-zone/detail", "available"),
    // Another id than that of the node's resource provider.
    ("/compute/v2.1/os-hypervisors", "id"),
    // The id of a group for its name.
    ("/compute/v2.1/servers", "group"),
];
/// Stands for the cell's address where earlier releases showed how endpoints are kept.
const KEPT_HERE: &str = "$(public_endpoint)s";

/// What every change raises, also those that were taken back, or what tells when somebody was heard of last.
const MOVING: &[&str] = &[
    "generation",
    "resource_provider_generation",
    "uptime",
    "host_time",
    // Of network agents: when they were heard of and started, and their release.
    "heartbeat_timestamp",
    "started_at",
    "configurations",
    // Of volume services: the last heartbeat, and the release.
    "last-update",
    "driver_version",
];

/// Asks for one thing.
pub(super) fn ask(cell: &Cell, client: &Client, path: &str) -> (u16, Value) {
    let answer = client.send("GET", path, VERSIONS, None).unwrap_or_else(|error| panic!("{error}"));
    let text = answer.body.to_string().replace(&cell.url(), HERE);
    (answer.status, serde_json::from_str(&text).expect("it was JSON before"))
}

/// What the API answers to each `GET` that names one thing at most: every list, and everything in those lists.
pub(super) fn all(cell: &Cell, client: &Client) -> BTreeMap<String, Value> {
    let mut found = BTreeMap::new();
    let mut get = |path: String| {
        let (status, body) = ask(cell, client, &path);
        if status == 200 {
            found.insert(path, body.clone());
        }
        body
    };
    let mut things: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let routes = cell.routes().into_iter().filter(|route| route.method == "GET");
    let routes = routes.filter(|route| !LEFT_OUT.iter().any(|part| route.path.contains(part)));
    let routes = routes.filter(|route| !tells_versions(&route.path));
    let (lists, others): (Vec<_>, Vec<_>) = routes.partition(|route| !route.path.contains('{'));
    for route in lists {
        let everybodys = if route.path.starts_with("/compute/v2.1/servers") { "?all_tenants=1" } else { "" };
        let body = get(format!("{}{everybodys}", route.path));
        things.insert(route.path, ids(&body));
    }
    for route in others.iter().filter(|route| route.path.matches('{').count() == 1) {
        let (list, rest) = route.path.split_once("/{").expect("there is one");
        let (_, rest) = rest.split_once('}').expect("it ends");
        for id in things.get(list).into_iter().flatten() {
            let body = get(format!("{list}/{id}{rest}"));
            // Who has taken something is in no list.
            if route.path == "/placement/resource_providers/{id}/allocations" {
                let consumers = body["allocations"].as_object().into_iter().flat_map(|all| all.keys().cloned());
                things_of(&mut consumers.collect::<Vec<_>>(), &mut get);
            }
        }
    }
    found
}

fn things_of(consumers: &mut Vec<String>, get: &mut impl FnMut(String) -> Value) {
    consumers.drain(..).for_each(|consumer| drop(get(format!("/placement/allocations/{consumer}"))));
}

/// Whether a route tells which versions of an API there are.
fn tells_versions(path: &str) -> bool {
    let mut parts = path.trim_matches('/').split('/').skip(1);
    parts.next().is_none_or(|second| second == "versions" || (second.starts_with('v') && parts.next().is_none()))
}

/// The ids of all that is in a list.
fn ids(body: &Value) -> BTreeSet<String> {
    let lists = body.as_object().into_iter().flat_map(|all| all.values()).filter_map(Value::as_array);
    let of = |thing: &Value| {
        // Some lists wrap each thing in its kind.
        let inner = thing.as_object().filter(|all| all.len() == 1).and_then(|all| all.values().next());
        let thing = inner.filter(|inner| inner.is_object()).unwrap_or(thing);
        let id = ["id", "uuid", "name"].into_iter().find_map(|field| thing.get(field))?;
        Some(id.as_str().map_or_else(|| id.to_string(), str::to_owned))
    };
    lists.flatten().filter_map(of).collect()
}

/// How `now` differs from what was `kept` of the answer at `path`, in words. Attributes that were added are no difference.
pub(super) fn differences(path: &str, kept: &Value, now: &Value) -> Vec<String> {
    // Nodes learn to do more, too.
    let grows = GROWING.iter().any(|list| path.starts_with(list)) || path.ends_with("/traits");
    let mut found = Vec::new();
    compare(path, kept, now, grows, &mut found);
    found
}

/// Whether an attribute tells something else at each moment.
fn moves(place: &str, name: &str) -> bool {
    let mended = MENDED.iter().any(|(path, mended)| place.starts_with(path) && name == *mended);
    mended || MOVING.contains(&name) || (place.contains("/os-services") && name == "updated_at")
}

fn compare(place: &str, kept: &Value, now: &Value, grows: bool, found: &mut Vec<String>) {
    match (kept, now) {
        (Value::Object(kept), Value::Object(now)) => {
            for (name, value) in kept.iter().filter(|(name, _)| !moves(place, name)) {
                match now.get(name) {
                    Some(now) => compare(&format!("{place} {name}"), value, now, grows, found),
                    None => found.push(format!("{place}: there is no {name} any more; it was {value}")),
                }
            }
        }
        (Value::Array(kept), Value::Array(now)) => {
            let mut rest: Vec<&Value> = now.iter().collect();
            for value in kept {
                let fits = |other: &&Value| {
                    let mut found = Vec::new();
                    compare(place, value, other, grows, &mut found);
                    found.is_empty()
                };
                match rest.iter().position(fits) {
                    Some(at) => drop(rest.remove(at)),
                    None => found.push(format!("{place}: there is no {value} any more, but {now:?}")),
                }
            }
            if !grows && !rest.is_empty() {
                found.push(format!("{place}: there was no {rest:?}"));
            }
        }
        (Value::String(kept), Value::String(now)) if kept.replace(KEPT_HERE, HERE) == *now => {}
        _ if kept == now => {}
        _ => found.push(format!("{place}: it was {kept} and is {now}")),
    }
}
