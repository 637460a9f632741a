//! Hypervisors: nodes, as administrators see them.

mod hosts;

use std::sync::Arc;

use ::servers::Server;
use ::servers::location::ServerCounts;
use api::paging::{Page, ResultPage, fill};
use api::{Caller, Dialect, Fault, Json, Microversion, Param, Parameters, Path, QueryParams, RequestCx, Routes};
use placement::provider::{DISK_GB, MEMORY_MB, VCPU, used_key};
use placement::{Node, Provider, ProviderId};
use serde_json::{Value, json};
use store::{DecodeError, Key, Reader, Record};
use world::Wall;

use crate::Compute;
use crate::common::{self, Call, LIMIT, MARKER, number_of, until};
use crate::presence::is_node_up;
use crate::services::service_id;

const PAGE_ENTRIES_MAX: usize = 1000;

pub(crate) fn routes() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova)
        .get("/os-hypervisors", brief)
        .get("/os-hypervisors/detail", detail)
        .get("/os-hypervisors/statistics", statistics)
        .get("/os-hypervisors/{id}", show)
        .get("/os-hypervisors/{id}/{what}", below)
        .merge(hosts::routes())
}

/// A node with its inventory, usage and servers.
struct Hypervisor {
    node: Node,
    vcpus: (u64, u64),
    memory_mib: (u64, u64),
    disk_gib: (u64, u64),
    counts: ServerCounts,
    servers: Vec<Server>,
    up: bool,
}

impl Hypervisor {
    /// Reads a node's details; its servers only on request, because there may be many.
    fn gather(reader: &Reader<'_>, node: Node, cloud: &Compute, servers: bool) -> Result<Hypervisor, DecodeError> {
        let provider = reader.get::<Provider>(&node.provider)?.map(|(provider, _)| provider);
        let amount = |class: &str| {
            let total = provider.as_ref().and_then(|provider| provider.inventories.get(class));
            (total.map_or(0, |inventory| inventory.total), reader.counter(&used_key(node.provider, class)))
        };
        let hosted = servers.then(|| reader.by::<Server>(::servers::BY_NODE, &node.name)).into_iter().flatten();
        Ok(Hypervisor {
            vcpus: amount(VCPU),
            memory_mib: amount(MEMORY_MB),
            disk_gib: amount(DISK_GB),
            servers: hosted.map(|found| found.map(|(server, _)| server)).collect::<Result<_, _>>()?,
            counts: ServerCounts::of(reader, &node.name),
            up: is_node_up(cloud, &node.name),
            node,
        })
    }

    /// Clients look for the hypervisor's resource provider under the same id.
    fn id(&self, version: Microversion) -> Value {
        if version.at_least(2, 53) { json!(self.node.provider.to_string()) } else { json!(number_of(&self.node.id)) }
    }

    /// The same, as used in paths and markers.
    fn id_text(&self, version: Microversion) -> String {
        if version.at_least(2, 53) { self.node.provider.to_string() } else { number_of(&self.node.id).to_string() }
    }

    fn named(&self, version: Microversion) -> Value {
        json!({
            "id": self.id(version),
            "hypervisor_hostname": self.node.name,
            "state": if self.up { "up" } else { "down" },
            "status": crate::services::status_word(&self.node),
        })
    }

    fn with_servers(&self, out: &mut Value) {
        let server = |server: &Server| json!({ "uuid": server.id.to_string(), "name": server.name });
        out["servers"] = self.servers.iter().map(server).collect();
    }

    /// Its host's uptime, formatted like `uptime`; `None` if it is down.
    fn uptime(&self, now: Wall) -> Option<String> {
        self.node.booted().filter(|_| self.up).map(|booted| uptime(booted, now))
    }

    fn detailed(&self, version: Microversion, now: Wall) -> Value {
        let mut out = self.named(version);
        let node = &self.node;
        out["hypervisor_type"] = json!(node.hypervisor);
        out["hypervisor_version"] = json!(node.hypervisor_version);
        out["host_ip"] = json!(node.address());
        let disabled = crate::services::disabled_reason(node);
        out["service"] = json!({ "host": node.name, "id": service_id(node, version), "disabled_reason": disabled });
        if version.at_least(2, 88) {
            out["uptime"] = json!(self.uptime(now));
            return out;
        }
        out["vcpus"] = json!(self.vcpus.0);
        out["vcpus_used"] = json!(self.vcpus.1);
        out["memory_mb"] = json!(self.memory_mib.0);
        out["memory_mb_used"] = json!(self.memory_mib.1);
        out["free_ram_mb"] = json!(self.memory_mib.0.saturating_sub(self.memory_mib.1));
        out["local_gb"] = json!(self.disk_gib.0);
        out["local_gb_used"] = json!(self.disk_gib.1);
        out["free_disk_gb"] = json!(self.disk_gib.0.saturating_sub(self.disk_gib.1));
        out["disk_available_least"] = json!(self.disk_gib.0.saturating_sub(self.disk_gib.1));
        out["current_workload"] = json!(self.counts.busy);
        out["running_vms"] = json!(self.counts.active);
        let facts = json!(node.facts);
        out["cpu_info"] = if version.at_least(2, 28) { facts } else { json!(facts.to_string()) };
        out
    }
}

/// The first part of the output of `uptime`.
fn uptime(booted: Wall, now: Wall) -> String {
    let minute = |seconds: u64| (seconds / 3600 % 24, seconds / 60 % 60);
    let ((hour, past), up) = (minute(now.as_secs()), now.apparent_since(booted).as_secs());
    let (days, (hours, minutes)) = (up / 86_400, minute(up));
    let days = match days {
        0 => String::new(),
        1 => "1 day, ".to_owned(),
        _ => format!("{days} days, "),
    };
    format!(" {hour:02}:{past:02}:{:02} up {days}{hours:>2}:{minutes:02}", now.as_secs() % 60)
}

/// All nodes whose names are `wanted`.
async fn all(cloud: &Compute, wanted: impl Fn(&str) -> bool, with_servers: bool) -> Result<Vec<Hypervisor>, Fault> {
    let found = cloud.view.read(|reader| {
        let nodes = reader.range(Node::all()).filter(|(key, _)| wanted(name_in(key)));
        let found =
            nodes.map(|(_, entry)| Hypervisor::gather(reader, Node::decode_entry(entry)?.0, cloud, with_servers));
        found.collect::<Result<Vec<_>, DecodeError>>()
    });
    Ok(found.await??)
}

/// The name of the node with this key.
fn name_in(key: &Key) -> &str {
    let name = key.as_bytes().strip_prefix(Node::TABLE.as_bytes()).unwrap_or_default();
    std::str::from_utf8(name).unwrap_or_default()
}

/// The node with this id, as a version writes ids.
fn node_of(reader: &Reader<'_>, id: &str, version: Microversion) -> Result<Option<Node>, DecodeError> {
    if version.at_least(2, 53) {
        let provider = id.parse::<ProviderId>().ok().map(|id| reader.get::<Provider>(&id)).transpose()?.flatten();
        let node = provider.map(|(provider, _)| reader.get::<Node>(&provider.name)).transpose()?.flatten();
        return match node.filter(|(node, _)| node.provider.to_string() == id) {
            Some((node, _)) => Ok(Some(node)),
            // Earlier releases used the service's id for a hypervisor, and clients may have stored it.
            None => nodes::by_id(reader, id),
        };
    }
    // Only old clients use numeric ids, so they are not indexed.
    for found in reader.all::<Node>() {
        let (node, _) = found?;
        if number_of(&node.id).to_string() == id {
            return Ok(Some(node));
        }
    }
    Ok(None)
}

const WITH_SERVERS: Param = Param::new("with_servers", "Whether its servers are shown. Since 2.53.");

/// The query parameters for showing a hypervisor.
struct ShowParameters;

impl Parameters for ShowParameters {
    const ALL: &'static [Param] = &[WITH_SERVERS];
}

/// The query parameters of the hypervisor list. Paging exists since 2.33.
struct ListParameters;

impl Parameters for ListParameters {
    const ALL: &'static [Param] =
        &[Param::new("hypervisor_hostname_pattern", "A part of the name. Since 2.53."), WITH_SERVERS, LIMIT, MARKER];
}

/// `GET /os-hypervisors`
async fn brief(Call { cloud, cx, caller }: Call, query: QueryParams<ListParameters>) -> Result<Json<Value>, Fault> {
    list(&cloud, &cx, &caller, &query.pairs, false).await
}

/// `GET /os-hypervisors/detail`
async fn detail(Call { cloud, cx, caller }: Call, query: QueryParams<ListParameters>) -> Result<Json<Value>, Fault> {
    list(&cloud, &cx, &caller, &query.pairs, true).await
}

async fn list(
    cloud: &Compute,
    cx: &RequestCx,
    caller: &Caller,
    pairs: &[(String, String)],
    detailed: bool,
) -> Result<Json<Value>, Fault> {
    common::admin(caller, "os_compute_api:os-hypervisors:list")?;
    let version = cx.microversion;
    common::check_known_params::<ListParameters>(pairs, version, 53)?;
    let with_servers = wants_servers(pairs, version)?;
    let found = cloud.view.read(|reader| {
        let ResultPage { entries, more } = page_of(reader, pairs, version)?;
        let found = entries.into_iter().map(|node| Hypervisor::gather(reader, node, cloud, with_servers));
        Ok::<_, Fault>((found.collect::<Result<Vec<_>, _>>()?, more))
    });
    let (found, more) = found.await??;
    let now = cloud.world.wall();
    let shown = found.iter().map(|one| {
        let mut out = if detailed { one.detailed(version, now) } else { one.named(version) };
        if with_servers && (version.at_least(2, 75) || !one.servers.is_empty()) {
            one.with_servers(&mut out);
        }
        out
    });
    let mut body = json!({ "hypervisors": shown.collect::<Vec<_>>() });
    if let Some(last) = found.last().filter(|_| more) {
        let path = if detailed { "os-hypervisors/detail" } else { "os-hypervisors" };
        body["hypervisors_links"] = common::next(cx, path, pairs, &last.id_text(version));
    }
    Ok(Json(body))
}

/// The nodes of a page, by name: they are read from the marker on, until it is full.
fn page_of(reader: &Reader<'_>, pairs: &[(String, String)], version: Microversion) -> Result<ResultPage<Node>, Fault> {
    let pattern = common::last(pairs, "hypervisor_hostname_pattern").filter(|_| version.at_least(2, 53));
    let is_match = |key: &Key| pattern.is_none_or(|pattern| name_in(key).contains(pattern));
    let page = if version.at_least(2, 33) { common::page(pairs) } else { Page::default() };
    let limit = page.limit(PAGE_ENTRIES_MAX)?;
    let marker = page.marker();
    let mut range = Node::all();
    if let Some(marker) = marker {
        let key = node_of(reader, marker, version)?.map(|node| node.key()).filter(is_match);
        range = range.after(&key.ok_or_else(|| common::no_marker(marker))?);
    }
    let nodes = reader.range(range).filter(|(key, _)| is_match(key));
    let found = fill(nodes.map(|(_, entry)| Ok::<_, DecodeError>(Node::decode_entry(entry)?.0)), limit)?;
    match pattern.filter(|_| found.entries.is_empty() && marker.is_none()) {
        Some(pattern) => Err(Fault::not_found(format!("No hypervisor matching '{pattern}' could be found."))),
        None => Ok(found),
    }
}

fn wants_servers(pairs: &[(String, String)], version: Microversion) -> Result<bool, Fault> {
    match common::last(pairs, "with_servers").filter(|_| version.at_least(2, 53)) {
        None => Ok(false),
        Some(word) => {
            common::parse_flag(word).ok_or_else(|| Fault::bad_request(format!("Invalid with_servers: {word}")))
        }
    }
}

async fn one(cloud: &Compute, cx: &RequestCx, id: &str, with_servers: bool) -> Result<Hypervisor, Fault> {
    let found = cloud.view.read(|reader| {
        let node = node_of(reader, id, cx.microversion)?;
        node.map(|node| Hypervisor::gather(reader, node, cloud, with_servers)).transpose()
    });
    found.await??.ok_or_else(|| Fault::not_found(format!("Hypervisor with ID '{id}' could not be found.")))
}

/// `GET /os-hypervisors/{id}`
async fn show(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    QueryParams { pairs, .. }: QueryParams<ShowParameters>,
) -> Result<Json<Value>, Fault> {
    common::admin(&caller, "os_compute_api:os-hypervisors:show")?;
    common::check_known_params::<ShowParameters>(&pairs, cx.microversion, 53)?;
    let servers = wants_servers(&pairs, cx.microversion)?;
    let one = one(&cloud, &cx, &id, servers).await?;
    let mut out = one.detailed(cx.microversion, cloud.world.wall());
    if servers && (cx.microversion.at_least(2, 75) || !one.servers.is_empty()) {
        one.with_servers(&mut out);
    }
    Ok(Json(json!({ "hypervisor": out })))
}

/// `GET /os-hypervisors/{pattern}/search`, `…/{pattern}/servers` and `…/{id}/uptime`, in the microversions that have
/// them.
async fn below(
    Call { cloud, cx, caller }: Call,
    Path((id, subresource)): Path<(String, String)>,
) -> Result<Json<Value>, Fault> {
    let version = cx.microversion;
    match subresource.as_str() {
        "uptime" => {
            until(version, 88)?;
            common::admin(&caller, "os_compute_api:os-hypervisors:uptime")?;
            let one = one(&cloud, &cx, &id, false).await?;
            let uptime = one.uptime(cloud.world.wall());
            let Some(uptime) = uptime else {
                return Err(Fault::bad_request(format!(
                    "The hypervisor of {} does not report its uptime.",
                    one.node.name
                )));
            };
            let mut out = one.named(version);
            out["uptime"] = json!(uptime);
            Ok(Json(json!({ "hypervisor": out })))
        }
        "search" | "servers" => {
            until(version, 53)?;
            common::admin(&caller, &format!("os_compute_api:os-hypervisors:{subresource}"))?;
            let found = all(&cloud, |name| name.contains(&id), subresource == "servers").await?;
            if found.is_empty() {
                return Err(Fault::not_found(format!("No hypervisor matching '{id}' could be found.")));
            }
            let shown = found.iter().map(|one| {
                let mut out = one.named(version);
                if subresource == "servers" && !one.servers.is_empty() {
                    one.with_servers(&mut out);
                }
                out
            });
            Ok(Json(json!({ "hypervisors": shown.collect::<Vec<_>>() })))
        }
        _ => Err(Fault::not_found("The resource could not be found.")),
    }
}

/// `GET /os-hypervisors/statistics`
async fn statistics(Call { cloud, cx, caller }: Call) -> Result<Json<Value>, Fault> {
    until(cx.microversion, 88)?;
    common::admin(&caller, "os_compute_api:os-hypervisors:statistics")?;
    let mut found = all(&cloud, |_| true, false).await?;
    found.retain(|one| one.node.disabled.is_none());
    let shown: Vec<Value> = found.iter().map(|one| one.detailed(cx.microversion, cloud.world.wall())).collect();
    let mut out = json!({ "count": shown.len() });
    for name in [
        "vcpus",
        "vcpus_used",
        "memory_mb",
        "memory_mb_used",
        "free_ram_mb",
        "local_gb",
        "local_gb_used",
        "free_disk_gb",
        "disk_available_least",
        "current_workload",
        "running_vms",
    ] {
        out[name] = json!(shown.iter().filter_map(|one| one[name].as_u64()).sum::<u64>());
    }
    Ok(Json(json!({ "hypervisor_statistics": out })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uptimes_are_written_as_the_command_does() {
        let now = 1_766_397_605;
        for (up, written) in [
            (0, " 10:00:05 up  0:00"),
            (3 * 3600 + 7 * 60, " 10:00:05 up  3:07"),
            (86_400 + 60, " 10:00:05 up 1 day,  0:01"),
            (93 * 86_400 + 18 * 3600 + 25 * 60, " 10:00:05 up 93 days, 18:25"),
        ] {
            let at = |seconds: u64| Wall::from_micros(seconds * 1_000_000);
            assert_eq!(uptime(at(now - up), at(now)), written);
        }
    }
}
