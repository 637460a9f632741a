//! Availability zones, derived from node records.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::{Dialect, Fault, Json, Routes};
use placement::Node;
use placement::node::{any_in_zone, zones};
use serde_json::{Value, json};
use store::DecodeError;

use crate::Compute;
use crate::common::{self, Call};
use crate::presence::{is_up, presence, updated_at};

pub(crate) fn routes() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova).get("/os-availability-zone", list).get("/os-availability-zone/detail", detail)
}

async fn by_zone(cloud: &Compute) -> Result<BTreeMap<String, Vec<Node>>, Fault> {
    let nodes = cloud
        .view
        .read(|reader| reader.all::<Node>().map(|found| found.map(|(node, _)| node)).collect::<Result<Vec<_>, _>>());
    let mut zones: BTreeMap<String, Vec<Node>> = BTreeMap::new();
    for node in nodes.await?? {
        zones.entry(node.zone.clone()).or_default().push(node);
    }
    Ok(zones)
}

fn zone_state(nodes: &[Node]) -> Value {
    json!({ "available": nodes.iter().any(|node| node.disabled.is_none()) })
}

/// `GET /os-availability-zone`
async fn list(Call { cloud, caller, .. }: Call) -> Result<Json<Value>, Fault> {
    caller.project()?;
    let shown = cloud.view.read(|reader| {
        let show = |name: &str| {
            let is_available = any_in_zone(reader, name, |node| node.disabled.is_none())?;
            Ok(json!({ "zoneName": name, "zoneState": { "available": is_available }, "hosts": null }))
        };
        zones(reader).map(show).collect::<Result<Vec<_>, DecodeError>>()
    });
    Ok(Json(json!({ "availabilityZoneInfo": shown.await?? })))
}

/// `GET /os-availability-zone/detail`
async fn detail(Call { cloud, caller, .. }: Call) -> Result<Json<Value>, Fault> {
    common::admin(&caller, "os_compute_api:os-availability-zone:detail")?;
    let zones = by_zone(&cloud).await?;
    let presence = presence(&cloud);
    let host = |node: &Node| {
        let service = json!({
            "available": is_up(&presence, &node.name),
            "active": node.disabled.is_none(),
            "updated_at": updated_at(&cloud, presence.get(&node.name)),
        });
        (node.name.clone(), json!({ "nova-compute": service }))
    };
    let shown = zones.iter().map(|(name, nodes)| {
        let hosts: serde_json::Map<String, Value> = nodes.iter().map(host).collect();
        json!({ "zoneName": name, "zoneState": zone_state(nodes), "hosts": hosts })
    });
    Ok(Json(json!({ "availabilityZoneInfo": shown.collect::<Vec<_>>() })))
}
