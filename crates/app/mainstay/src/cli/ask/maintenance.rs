//! Node drain and fence: requests and output.

use proto::maintenance::v1 as wire;
use proto::maintenance::v1::maintenance_service_client::MaintenanceServiceClient;
use rpc::Channel;
use serde_json::{Value, json};
use tonic::Status;

use crate::cli::request::MaintenanceRequest;
use crate::cli::table::columns;

/// Sends the request and returns the response as text and as JSON.
pub(super) async fn ask(channel: Channel, request: MaintenanceRequest) -> Result<(String, Value), Status> {
    let mut client = MaintenanceServiceClient::new(channel);
    match request {
        MaintenanceRequest::Plan(request) => return Ok(render_plan(&client.plan(request).await?.into_inner())),
        MaintenanceRequest::Drain(request) => drop(client.drain(request).await?),
        MaintenanceRequest::Undrain(request) => drop(client.undrain(request).await?),
        MaintenanceRequest::Fence(request) => drop(client.fence(request).await?),
    }
    Ok((String::new(), Value::Null))
}

fn render_plan(plan: &wire::PlanResponse) -> (String, Value) {
    let row = |it: &wire::PlannedServer| {
        vec![
            it.server.clone(),
            it.name.escape_debug().to_string(),
            it.fate.clone(),
            it.destination.clone(),
            it.why.clone(),
        ]
    };
    let rows: Vec<_> = plan.servers.iter().map(row).collect();
    let one = |it: &wire::PlannedServer| {
        let wire::PlannedServer { server, name, fate, destination, why } = it;
        json!({ "id": server, "name": name, "plan": fate, "destination": destination, "why": why })
    };
    let volume_row = |it: &wire::PlannedVolume| {
        vec![it.id.clone(), it.name.escape_debug().to_string(), it.kind.clone(), it.plan.clone(), it.why.clone()]
    };
    let volume_rows: Vec<_> = plan.volumes.iter().map(volume_row).collect();
    let volume = |it: &wire::PlannedVolume| json!({ "id": it.id, "name": it.name, "kind": it.kind, "plan": it.plan, "why": it.why });
    let balancer_row = |it: &wire::PlannedBalancer| {
        vec![it.id.clone(), it.name.escape_debug().to_string(), it.plan.clone(), it.why.clone()]
    };
    let balancer_rows: Vec<_> = plan.balancers.iter().map(balancer_row).collect();
    let balancer = |it: &wire::PlannedBalancer| json!({ "id": it.id, "name": it.name, "plan": it.plan, "why": it.why });
    let value = json!({
        "load_balancers": plan.balancers.iter().map(balancer).collect::<Vec<_>>(),
        "volumes": plan.volumes.iter().map(volume).collect::<Vec<_>>(),
        "servers": plan.servers.iter().map(one).collect::<Vec<_>>(),
        "revision": plan.revision,
        "under_way": plan.is_under_way,
        "waits_for": plan.waits_for,
        "bin_entries": plan.bin_entries,
        "bin_gib": plan.bin_gib,
        "fence_levels": plan.fence_levels,
        "fence_problems": plan.fence_problems,
    });
    let table = |head: &[&str], rows: &[Vec<String>]| if rows.is_empty() { String::new() } else { columns(head, rows) };
    let servers = table(&["SERVER", "NAME", "PLAN", "DESTINATION", "WHY"], &rows);
    let volumes = table(&["VOLUME", "NAME", "KIND", "PLAN", "WHY"], &volume_rows);
    ([servers, volumes, table(&["LOAD BALANCER", "NAME", "PLAN", "WHY"], &balancer_rows)].concat(), value)
}
