//! Records a cell's responses to read-only requests, and compares them across releases.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::VERSIONS;
use crate::{Cell, Client};

/// Placeholder for the cell's own address, which differs between runs.
const HERE: &str = "https://cell";

/// Routes whose responses do not reflect stored state, or depend on the time.
const SKIPPED: &[&str] = &[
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
    "/recycle-bin/",
    // These change a volume type, although their method is GET.
    "/associate",
    "/disassociate",
];

/// Lists of built-in items, which a later release may extend.
const GROWING: &[&str] = &[
    "/identity/v3/role",
    "/identity/v3/services",
    "/identity/v3/endpoints",
    "/placement/traits",
    "/placement/resource_classes",
    "/image/v2/info/import",
    // It shows more of the flags that share objects with every project.
    "/network/v2.0/rbac-policies",
];

/// Attributes that earlier releases reported incorrectly: path prefix and attribute name.
const FIXED_ATTRIBUTES: &[(&str, &str)] = &[
    // It was empty.
    ("/compute/v2.1/os-availability-zone", "updated_at"),
    // These two were swapped.
    ("/compute/v2.1/os-availability-zone/detail", "active"),
    ("/compute/v2.1/os-availability-zone/detail", "available"),
    // It differed from the id of the node's resource provider.
    ("/compute/v2.1/os-hypervisors", "id"),
    // It was the group's id instead of its name.
    ("/compute/v2.1/servers", "group"),
    // It was null in a type's encryption, which Tempest rejects.
    ("/volume/v3/types", "created_at"),
];
/// The unexpanded endpoint template that earlier releases showed instead of the cell's address.
const ENDPOINT_TEMPLATE: &str = "$(public_endpoint)s";

/// Volatile attributes: counters that every change increments, even a reverted one, and last-seen times.
const VOLATILE: &[&str] = &[
    "generation",
    "resource_provider_generation",
    "uptime",
    "host_time",
    // Of network agents: the last heartbeat, the start time and the release.
    "heartbeat_timestamp",
    "started_at",
    "configurations",
    // Of volume services: the last heartbeat, and the release.
    "last-update",
    "driver_version",
];

/// Sends one `GET`.
pub(super) fn ask(cell: &Cell, client: &Client, path: &str) -> (u16, Value) {
    let answer = client.send("GET", path, VERSIONS, None).unwrap_or_else(|error| panic!("{error}"));
    let text = answer.body.to_string().replace(&cell.url(), HERE);
    (answer.status, serde_json::from_str(&text).expect("it was JSON before"))
}

/// The response to each `GET` route with at most one parameter: every list, and every item in those lists.
pub(super) fn all(cell: &Cell, client: &Client) -> BTreeMap<String, Value> {
    let mut found = BTreeMap::new();
    let mut get = |path: String| {
        let (status, body) = ask(cell, client, &path);
        if status == 200 {
            found.insert(path, body.clone());
        }
        body
    };
    let mut items: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let routes = cell.routes().into_iter().filter(|route| route.method == "GET");
    let routes = routes.filter(|route| !SKIPPED.iter().any(|part| route.path.contains(part)));
    let routes = routes.filter(|route| !is_version_route(&route.path));
    let (lists, others): (Vec<_>, Vec<_>) = routes.partition(|route| !route.path.contains('{'));
    for route in lists {
        let all_tenants = if route.path.starts_with("/compute/v2.1/servers") { "?all_tenants=1" } else { "" };
        let body = get(format!("{}{all_tenants}", route.path));
        items.insert(route.path, ids(&body));
    }
    for route in others.iter().filter(|route| route.path.matches('{').count() == 1) {
        let (list, rest) = route.path.split_once("/{").expect("the route has a parameter");
        let (_, rest) = rest.split_once('}').expect("the parameter's brace is closed");
        for id in items.get(list).into_iter().flatten() {
            let body = get(format!("{list}/{id}{rest}"));
            // No route lists the consumers of allocations.
            if route.path == "/placement/resource_providers/{id}/allocations" {
                let consumers = body["allocations"].as_object().into_iter().flat_map(|all| all.keys().cloned());
                get_allocations(&mut consumers.collect::<Vec<_>>(), &mut get);
            }
        }
    }
    found
}

fn get_allocations(consumers: &mut Vec<String>, get: &mut impl FnMut(String) -> Value) {
    consumers.drain(..).for_each(|consumer| drop(get(format!("/placement/allocations/{consumer}"))));
}

/// Whether a route is for version discovery.
fn is_version_route(path: &str) -> bool {
    let mut parts = path.trim_matches('/').split('/').skip(1);
    parts.next().is_none_or(|second| second == "versions" || (second.starts_with('v') && parts.next().is_none()))
}

/// The ids of all items in a list.
fn ids(body: &Value) -> BTreeSet<String> {
    let lists = body.as_object().into_iter().flat_map(|all| all.values()).filter_map(Value::as_array);
    let of = |item: &Value| {
        // Some lists wrap each item in an object named after its type.
        let inner = item.as_object().filter(|all| all.len() == 1).and_then(|all| all.values().next());
        let item = inner.filter(|inner| inner.is_object()).unwrap_or(item);
        let id = ["id", "uuid", "name"].into_iter().find_map(|field| item.get(field))?;
        Some(id.as_str().map_or_else(|| id.to_string(), str::to_owned))
    };
    lists.flatten().filter_map(of).collect()
}

/// Describes how `now` differs from the `recorded` response at `path`. Added attributes are ignored.
pub(super) fn differences(path: &str, recorded: &Value, now: &Value) -> Vec<String> {
    // Nodes also gain traits.
    let grows = GROWING.iter().any(|list| path.starts_with(list)) || path.ends_with("/traits");
    // An endpoint group is a filter of the catalog, which gains the built-in services of later formats.
    let grows = grows || (path.contains("/endpoint_groups/") && path.ends_with("/endpoints"));
    let mut found = Vec::new();
    compare(path, recorded, now, grows, &mut found);
    found
}

/// Whether an attribute is excluded from the comparison.
fn is_ignored(location: &str, name: &str) -> bool {
    let fixed = FIXED_ATTRIBUTES.iter().any(|(path, fixed)| location.starts_with(path) && name == *fixed);
    fixed || VOLATILE.contains(&name) || (location.contains("/os-services") && name == "updated_at")
}

fn compare(location: &str, recorded: &Value, now: &Value, grows: bool, found: &mut Vec<String>) {
    match (recorded, now) {
        (Value::Object(recorded), Value::Object(now)) => {
            // The description of a built-in resource is help text, not stored data.
            let has = |name: &str, value: &str| recorded.get(name).is_some_and(|found| found == value);
            let is_built_in =
                has("name", "__DEFAULT__") || (location.contains("/metadefs/") && has("owner", "mainstay"));
            // Earlier releases showed these as active although no node had a bridge to the external network.
            let needs_bridge = has("device_owner", "network:router_gateway")
                || recorded.contains_key("floating_ip_address")
                || recorded.get("external_gateway_info").is_some_and(Value::is_object);
            let is_compared = |name: &str| {
                !(is_ignored(location, name)
                    || is_built_in && name == "description"
                    || needs_bridge && name == "status")
            };
            for (name, value) in recorded.iter().filter(|(name, _)| is_compared(name)) {
                match now.get(name) {
                    Some(now) => compare(&format!("{location} {name}"), value, now, grows, found),
                    None => found.push(format!("{location}: {name} is missing; it was {value}")),
                }
            }
        }
        (Value::Array(recorded), Value::Array(now)) => {
            let mut rest: Vec<&Value> = now.iter().collect();
            for value in recorded {
                let fits = |other: &&Value| {
                    let mut found = Vec::new();
                    compare(location, value, other, grows, &mut found);
                    found.is_empty()
                };
                match rest.iter().position(fits) {
                    Some(at) => drop(rest.remove(at)),
                    None => found.push(format!("{location}: {value} is missing from {now:?}")),
                }
            }
            if !grows && !rest.is_empty() {
                found.push(format!("{location}: unexpected items {rest:?}"));
            }
        }
        (Value::String(recorded), Value::String(now)) if recorded.replace(ENDPOINT_TEMPLATE, HERE) == *now => {}
        // A fault's message has gained the next step and the request id.
        (Value::String(recorded), Value::String(now))
            if location.ends_with("fault message") && now.starts_with(recorded) => {}
        _ if recorded == now => {}
        _ => found.push(format!("{location}: it was {recorded} and is {now}")),
    }
}
