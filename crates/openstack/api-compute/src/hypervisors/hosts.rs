//! Hosts, for microversions before 2.43: nodes, and the machines that run the cell's control processes.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::{Body, Caller, Dialect, Fault, Json, Param, Parameters, Path, QueryParams, RequestCx, Routes, Support};
use placement::Node;
use serde_json::{Value, json};

use super::Hypervisor;
use crate::body_types::{Choice, OneOf};
use crate::common::{self, Call, until};
use crate::services::{INTERNAL_ZONE, central_processes};
use crate::{Compute, fault};

/// The first version without these paths.
const UNTIL: u16 = 43;

pub(crate) fn routes() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova)
        .get("/os-hosts", list)
        .get("/os-hosts/{host}", show)
        .put("/os-hosts/{host}", update)
        .get("/os-hosts/{host}/{what}", power)
        .is(Support::Refused)
}

fn permit(cx: &RequestCx, caller: &Caller, action: &str) -> Result<(), Fault> {
    until(cx.microversion, UNTIL)?;
    common::admin(caller, &format!("os_compute_api:os-hosts:{action}"))
}

fn missing(host: &str) -> Fault {
    Fault::not_found(format!("Compute host {host} could not be found."))
}

/// The query parameters of the host list.
struct ListParameters;

impl Parameters for ListParameters {
    const ALL: &'static [Param] = &[Param::new("zone", "An availability zone.")];
}

/// `GET /os-hosts`: those that are not disabled.
async fn list(
    Call { cloud, cx, caller }: Call,
    QueryParams { pairs, .. }: QueryParams<ListParameters>,
) -> Result<Json<Value>, Fault> {
    permit(&cx, &caller, "list")?;
    let zone = common::last(&pairs, "zone").filter(|zone| !zone.is_empty());
    let nodes = cloud.view.read(|reader| reader.all::<Node>().collect::<Result<Vec<_>, _>>()).await??;
    let nodes = nodes.into_iter().map(|(node, _)| node).filter(|node| node.disabled.is_none());
    let nodes = nodes.map(|node| (node.name, "compute", node.zone));
    let central = central_processes(&cloud).into_iter().map(|(listing, binary)| {
        (listing.identity.name.clone(), binary.trim_start_matches("nova-"), INTERNAL_ZONE.to_owned())
    });
    let all = nodes.chain(central).filter(|(.., found)| zone.is_none_or(|zone| found == zone));
    let shown = all.map(|(host, service, zone)| json!({ "host_name": host, "service": service, "zone": zone }));
    Ok(Json(json!({ "hosts": shown.collect::<Vec<_>>() })))
}

/// vCPUs, memory in MiB and disk in GiB.
type Amounts = (u64, u64, u64);

/// `GET /os-hosts/{host}`: its capacity and usage, in total and per project.
async fn show(Call { cloud, cx, caller }: Call, Path(host): Path<String>) -> Result<Json<Value>, Fault> {
    permit(&cx, &caller, "show")?;
    let found = cloud.view.read(|reader| {
        let node = reader.get::<Node>(&host)?;
        node.map(|(node, _)| Hypervisor::gather(reader, node, &cloud, true)).transpose()
    });
    let found = found.await??.ok_or_else(|| missing(&host))?;
    let (mut by_project, mut sum) = (BTreeMap::<&str, Amounts>::new(), Amounts::default());
    for server in &found.servers {
        let flavor = &server.flavor;
        for amounts in [by_project.entry(server.project.as_str()).or_default(), &mut sum] {
            amounts.0 += u64::from(flavor.vcpus);
            amounts.1 += flavor.ram_mib;
            amounts.2 += flavor.disk_gib + flavor.ephemeral_gib;
        }
    }
    let (vcpus, memory, disk) = (found.vcpus, found.memory_mib, found.disk_gib);
    let totals =
        [("(total)", (vcpus.0, memory.0, disk.0)), ("(used_now)", (vcpus.1, memory.1, disk.1)), ("(used_max)", sum)];
    let shown = totals.into_iter().chain(by_project).map(|(project, (cpu, memory_mb, disk_gb))| {
        json!({ "resource": {
            "host": host, "project": project, "cpu": cpu, "memory_mb": memory_mb, "disk_gb": disk_gb,
        } })
    });
    Ok(Json(json!({ "host": shown.collect::<Vec<_>>() })))
}

/// Whether something is switched on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Switch {
    On,
    Off,
}

impl Choice for Switch {
    const WORDS: &'static str = "^(enable|Enable|ENABLE|disable|Disable|DISABLE)$";
    fn of(word: &str) -> Option<Switch> {
        match word {
            "enable" | "Enable" | "ENABLE" => Some(Switch::On),
            "disable" | "Disable" | "DISABLE" => Some(Switch::Off),
            _ => None,
        }
    }
}

api::body! {
    /// A change of a host. At least one member is required.
    struct HostUpdate {
        /// Whether new servers may be placed on it.
        "status" => status: Option<OneOf<Switch>>,
        /// Not supported yet.
        "maintenance_mode" => maintenance: Option<OneOf<Switch>>,
    }
}

/// `PUT /os-hosts/{host}`
async fn update(
    Call { cloud, cx, caller }: Call,
    Path(host): Path<String>,
    Body(HostUpdate { status, maintenance }): Body<HostUpdate>,
) -> Result<Json<Value>, Fault> {
    permit(&cx, &caller, "update")?;
    if status.is_none() && maintenance.is_none() {
        return Err(Fault::bad_request("One of status and maintenance_mode is a required property"));
    }
    cloud.view.read(|reader| reader.get::<Node>(&host)).await??.ok_or_else(|| missing(&host))?;
    let (None, Some(status)) = (maintenance, status) else {
        return Err(fault::not_yet("empty a host for maintenance"));
    };
    let reason = (status == Switch::Off).then_some("");
    let (call, mut span) = cloud.open(&cx, "PUT /os-hosts/{host}", Some(&host));
    span.note(cloud.hosts.disable(&call, &host, reason).await).map_err(fault::host)?;
    let status = if status == Switch::On { "enabled" } else { "disabled" };
    Ok(Json(json!({ "host": host, "status": status })))
}

/// `GET /os-hosts/{host}/startup`, `…/shutdown` and `…/reboot`
async fn power(Call { cloud, cx, caller }: Call, Path((host, action)): Path<(String, String)>) -> Result<(), Fault> {
    if !["startup", "shutdown", "reboot"].contains(&action.as_str()) {
        return Err(Fault::not_found("The resource could not be found."));
    }
    permit(&cx, &caller, &action)?;
    cloud.view.read(|reader| reader.get::<Node>(&host)).await??.ok_or_else(|| missing(&host))?;
    Err(fault::not_yet("switch hosts on and off"))
}
