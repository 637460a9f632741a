//! The cell's nodes and shared pools, presented as availability zones, services and pools. Each local volume is on the
//! disks of one node.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::body::{IgnoredMembers, OrNull, Text};
use api::time::iso_micro;
use api::{Body, Dialect, Fault, Json, Param, Parameters, Path, QueryParams, RequestCx, Routes, Support};
use names::{Listing, Status};
use node_spec::pool::{display_name, protocol};
use pki::Role;
use placement::node::any_in_zone;
use placement::provider::{DISK_GB, used_key};
use placement::{Node, Provider};
use serde::Deserialize;
use serde_json::{Value, json};
use store::{DecodeError, Reader};
use volumes::{ResourceKind, VolumeRecord};

use crate::BlockStorage;
use crate::common::{Call, admin, check_known_params, flag, last};
use crate::wire::{host_name_of_node, host_name_of_pool};

/// The name of a host's only backend, and of its only pool.
pub(crate) const BACKEND: &str = "local";
/// The host name of pools that many nodes reach.
pub(crate) const SHARED: &str = "shared";
const VENDOR: &str = "Mainstay";

pub(crate) fn routes(at: &str) -> Routes<Arc<BlockStorage>> {
    Routes::new(Dialect::Cinder)
        .get(&format!("{at}/os-availability-zone"), zones)
        .get(&format!("{at}/os-services"), services)
        .put(&format!("{at}/os-services/{{action}}"), change_service)
        .is(Support::Refused)
        .get(&format!("{at}/os-hosts"), hosts)
        .get(&format!("{at}/os-hosts/{{host}}"), host)
        .get(&format!("{at}/capabilities/{{host}}"), capabilities)
        .get(&format!("{at}/scheduler-stats/get_pools"), pools)
}

/// The nodes that are in the cell.
fn nodes(reader: &Reader<'_>) -> Result<Vec<Node>, DecodeError> {
    let all = reader.all::<Node>().map(|found| found.map(|(node, _)| node));
    all.filter(|node| node.as_ref().map_or(true, |node| !node.is_retired())).collect()
}

/// `GET /os-availability-zone`
async fn zones(Call { cloud, .. }: Call) -> Result<Json<Value>, Fault> {
    let shown = cloud.volumes.read(|reader| {
        let mut shown = Vec::new();
        for name in placement::node::zones(reader) {
            if any_in_zone(reader, name, |node| !node.is_retired())? {
                let is_open = any_in_zone(reader, name, |node| !node.is_retired() && node.disabled.is_none())?;
                shown.push(json!({ "zoneName": name, "zoneState": { "available": is_open } }));
            }
        }
        Ok::<_, DecodeError>(shown)
    });
    Ok(Json(json!({ "availabilityZoneInfo": shown.await?? })))
}

/// The query parameters of the service list.
struct ServiceParameters;

impl Parameters for ServiceParameters {
    const ALL: &'static [Param] =
        &[Param::new("host", "The name of a host."), Param::new("binary", "`cinder-volume` or `cinder-scheduler`.")];
}

/// `GET /os-services`: a `cinder-volume` for each node and shared pool, and a `cinder-scheduler` for each scheduler.
async fn services(
    Call { cloud, cx, caller }: Call,
    QueryParams { pairs, .. }: QueryParams<ServiceParameters>,
) -> Result<Json<Value>, Fault> {
    admin(&caller)?;
    check_known_params::<ServiceParameters>(&pairs, cx.microversion)?;
    let all = cloud.volumes.read(nodes).await??;
    let volume = all.iter().map(|node| {
        let listing = cloud.directory.get(Role::Agent, &node.name);
        let name = format!("{}@{BACKEND}", node.name);
        service(&cx, "cinder-volume", (&name, &node.zone), node.disabled.as_deref(), listing.as_ref())
    });
    let pools = cloud.volumes.read(volumes::reach::pools).await?;
    // A pool is up while any node that can use it is.
    let shared = pools.iter().map(|(pool, users)| {
        let listings = users.iter().filter_map(|name| cloud.directory.get(Role::Agent, name));
        let listing = listings.max_by_key(|listing| listing.status == Status::Alive);
        let first = all.iter().find(|node| users.first() == Some(&node.name));
        let zone = first.map_or("internal", |node| node.zone.as_str());
        service(&cx, "cinder-volume", (&format!("{SHARED}@{}", display_name(pool)), zone), None, listing.as_ref())
    });
    let schedulers = cloud.directory.of(Role::Scheduler);
    let scheduler = schedulers
        .iter()
        .map(|listing| service(&cx, "cinder-scheduler", (&listing.identity.name, "internal"), None, Some(listing)));
    // Clients offer backups only if this service is listed. The processes that store images store them.
    let api_services = cloud.directory.of(Role::Api);
    let backup = api_services
        .iter()
        .map(|listing| service(&cx, "cinder-backup", (&listing.identity.name, "internal"), None, Some(listing)));
    // A host name also matches without its backend.
    let is_match = |actual: &str, wanted: &str| actual == wanted || actual.split('@').next() == Some(wanted);
    let wanted = |name: &str, service: &Value| {
        last(&pairs, name).is_none_or(|wanted| service[name].as_str().is_some_and(|actual| is_match(actual, wanted)))
    };
    let shown = volume
        .chain(shared)
        .chain(scheduler)
        .chain(backup)
        .filter(|service| wanted("host", service) && wanted("binary", service));
    Ok(Json(json!({ "services": shown.collect::<Vec<_>>() })))
}

fn service(
    cx: &RequestCx,
    binary: &str,
    (host, zone): (&str, &str),
    disabled: Option<&str>,
    listing: Option<&Arc<Listing>>,
) -> Value {
    let status = listing.map(|listing| &listing.status);
    let is_up = status == Some(&Status::Alive);
    let last_seen = if is_up { Some(cx.platform.world.wall()) } else { status.and_then(Status::since) };
    let mut out = json!({
        "binary": binary,
        "host": host,
        "zone": zone,
        "status": if disabled.is_none() { "enabled" } else { "disabled" },
        "state": if is_up { "up" } else { "down" },
        "updated_at": last_seen.map(iso_micro),
        "disabled_reason": disabled.filter(|reason| !reason.is_empty()),
    });
    if cx.microversion.at_least(3, 7) {
        out["cluster"] = Value::Null;
    }
    if cx.microversion.at_least(3, 49) && binary == "cinder-volume" {
        out["backend_state"] = out["state"].clone();
    }
    out
}

/// `GET /os-hosts`: the same services in an older format.
async fn hosts(call: Call, parameters: QueryParams<ServiceParameters>) -> Result<Json<Value>, Fault> {
    let Json(found) = services(call, parameters).await?;
    let shown = found["services"].as_array().into_iter().flatten().map(|service| {
        json!({
            "service": service["binary"],
            "host_name": service["host"],
            "zone": service["zone"],
            "service-status": if service["state"] == "up" { "available" } else { "unavailable" },
            "service-state": service["status"],
            "last-update": service["updated_at"],
        })
    });
    Ok(Json(json!({ "hosts": shown.collect::<Vec<_>>() })))
}

/// A host in a path.
#[derive(Deserialize)]
struct Host {
    host: String,
}

/// The storage behind a host name.
enum Backend {
    /// The disks of the node with this name.
    Node(String),
    /// The shared pool with this id.
    Pool(String),
}

/// The backend that a client names as `host@backend#pool`. The name of a node is enough for its disks.
async fn backend_of(cloud: &BlockStorage, host: &str) -> Result<Backend, Fault> {
    let mut parts = host.split(['@', '#']);
    let (name, backend) = (parts.next().unwrap_or_default(), parts.next());
    let found = cloud.volumes.read(|reader| {
        let is_named = |pool: &String| name == SHARED && backend == Some(display_name(pool));
        let pool = config::pools::known(reader).into_iter().find(is_named).map(Backend::Pool);
        let node = nodes(reader)?.into_iter().find(|node| node.name == name);
        Ok::<_, DecodeError>(pool.or(node.map(|node| Backend::Node(node.name))))
    });
    found.await??.ok_or_else(|| Fault::not_found(format!("Host {host:.64} could not be found.")))
}

api::body! {
    /// The service to change.
    struct ServiceChange {
        "host" => host: Text<1, 255>,
        "binary" => binary: OrNull<Text<0, 255>>,
        "disabled_reason" => _reason: Option<Text<1, 255>>,
        /// Ignored: every change is refused.
        "*" => _others: IgnoredMembers,
    }
}

/// `PUT /os-services/{action}`: a service has no state of its own.
async fn change_service(Call { cloud, caller, .. }: Call, Body(request): Body<ServiceChange>) -> Result<(), Fault> {
    admin(&caller)?;
    backend_of(&cloud, &request.host).await?;
    let is_known = |binary: &String| ["cinder-volume", "cinder-scheduler", "cinder-backup"].contains(&binary.as_str());
    if let Some(binary) = request.binary.filter(|binary| !is_known(binary)) {
        return Err(Fault::not_found(format!("Service {binary} could not be found on host {}.", request.host)));
    }
    Err(Fault::not_implemented(
        "Changing a volume service is not supported. Disable or enable its node: `openstack compute service set`.",
    ))
}

/// `GET /os-hosts/{host}`: the host's usage, in total and per project.
async fn host(Call { cloud, caller, .. }: Call, Path(Host { host }): Path<Host>) -> Result<Json<Value>, Fault> {
    const ALL: &str = "(total)";
    admin(&caller)?;
    let backend = backend_of(&cloud, &host).await?;
    let hosted = cloud.volumes.read(|reader| {
        let all = reader.all::<VolumeRecord>().map(|found| found.map(|(volume, _)| volume));
        let is_hosted = |volume: &VolumeRecord| match &backend {
            Backend::Node(node) => volume.host() == Some(node.as_str()),
            Backend::Pool(pool) => volume.pool.as_ref() == Some(pool),
        };
        all.filter(|found| found.as_ref().map_or(true, is_hosted)).collect::<Result<Vec<_>, DecodeError>>()
    });
    // Volumes, their GiB, snapshots, their GiB.
    let mut sums = BTreeMap::from([(ALL.to_owned(), [0; 4])]);
    for volume in hosted.await?? {
        let at = if volume.resource_kind() == ResourceKind::Volumes { 0 } else { 2 };
        for of in [ALL.to_owned(), volume.project.to_string()] {
            let sum = sums.entry(of).or_default();
            (sum[at], sum[at + 1]) = (sum[at] + 1, sum[at + 1] + volume.gib);
        }
    }
    let shown = sums.iter().map(|(project, [volumes, gib, snapshots, snapshot_gib])| {
        json!({ "resource": {
            "host": host,
            "project": project,
            "volume_count": volumes.to_string(),
            "total_volume_gb": gib.to_string(),
            "snapshot_count": snapshots.to_string(),
            "total_snapshot_gb": snapshot_gib.to_string(),
        } })
    });
    Ok(Json(json!({ "host": shown.collect::<Vec<_>>() })))
}

/// `GET /capabilities/{host}`
async fn capabilities(Call { cloud, caller, .. }: Call, Path(Host { host }): Path<Host>) -> Result<Json<Value>, Fault> {
    admin(&caller)?;
    let backend = backend_of(&cloud, &host).await?;
    let (host, name, storage_protocol) = match &backend {
        Backend::Node(node) => (node.as_str(), BACKEND, BACKEND),
        Backend::Pool(pool) => (SHARED, display_name(pool), protocol(pool)),
    };
    Ok(Json(json!({
        "namespace": format!("OS::Storage::Capabilities::{host}"),
        "volume_backend_name": name,
        "storage_protocol": storage_protocol,
        "vendor_name": VENDOR,
        "driver_version": env!("CARGO_PKG_VERSION"),
        "pool_name": name,
        "display_name": null,
        "description": null,
        "visibility": null,
        "replication_targets": [],
        "properties": {},
    })))
}

/// The query parameters of the pool list.
struct PoolParameters;

impl Parameters for PoolParameters {
    const ALL: &'static [Param] = &[Param::new("detail", "Includes the capacity of each pool.")];
}

/// `GET /scheduler-stats/get_pools`: the disks of each node, and the shared pools.
async fn pools(
    Call { cloud, cx, caller }: Call,
    QueryParams { pairs, .. }: QueryParams<PoolParameters>,
) -> Result<Json<Value>, Fault> {
    admin(&caller)?;
    check_known_params::<PoolParameters>(&pairs, cx.microversion)?;
    let detail = flag(&pairs, "detail")?;
    let pools = cloud.volumes.read(|reader| {
        let pool = |node: Node| {
            let mut out = json!({ "name": host_name_of_node(&node.name) });
            if detail {
                let provider = reader.get::<Provider>(&node.provider)?.map(|(provider, _)| provider);
                let total = provider.and_then(|it| it.inventories.get(DISK_GB).map(|inventory| inventory.total));
                let (total, used) = (total.unwrap_or(0), reader.counter(&used_key(node.provider, DISK_GB)));
                out["capabilities"] = json!({
                    "volume_backend_name": BACKEND,
                    "storage_protocol": BACKEND,
                    "vendor_name": VENDOR,
                    "QoS_support": true,
                    "total_capacity_gb": total,
                    "free_capacity_gb": total.saturating_sub(used),
                    "allocated_capacity_gb": used,
                    "multiattach": false,
                });
            }
            Ok::<_, DecodeError>(out)
        };
        let shared = |name: String| {
            let mut out = json!({ "name": host_name_of_pool(&name) });
            if detail {
                let space = volumes::pool::space(reader, &name);
                let gib = |bytes: Option<u64>| bytes.map_or_else(|| json!("unknown"), |bytes| json!(bytes >> 30));
                out["capabilities"] = json!({
                    "volume_backend_name": display_name(&name),
                    "storage_protocol": protocol(&name),
                    "vendor_name": VENDOR,
                    "QoS_support": true,
                    "total_capacity_gb": gib(space.map(|space| space.total_bytes)),
                    "free_capacity_gb": gib(space.map(|space| space.free_bytes)),
                    "thin_provisioning_support": true,
                    "multiattach": false,
                });
            }
            Ok(out)
        };
        let of_hosts = nodes(reader)?.into_iter().map(pool);
        of_hosts.chain(config::pools::known(reader).into_iter().map(shared)).collect::<Result<Vec<_>, DecodeError>>()
    });
    Ok(Json(json!({ "pools": pools.await?? })))
}
