//! Nodes that are emptied: asked, and shown.

use proto::maintenance::v1 as wire;
use proto::maintenance::v1::maintenance_service_client::MaintenanceServiceClient;
use rpc::Channel;
use serde_json::{Value, json};
use tonic::Status;

use crate::cli::question::MaintenanceQuestion;
use crate::cli::table::columns;

/// Asks; the answer for people, and for programs.
pub(super) async fn ask(channel: Channel, question: MaintenanceQuestion) -> Result<(String, Value), Status> {
    let mut client = MaintenanceServiceClient::new(channel);
    match question {
        MaintenanceQuestion::Plan(request) => return Ok(shown(&client.plan(request).await?.into_inner())),
        MaintenanceQuestion::Drain(request) => drop(client.drain(request).await?),
        MaintenanceQuestion::Undrain(request) => drop(client.undrain(request).await?),
        MaintenanceQuestion::Fence(request) => drop(client.fence(request).await?),
    }
    Ok((String::new(), Value::Null))
}

fn shown(plan: &wire::PlanResponse) -> (String, Value) {
    let row = |it: &wire::Planned| {
        vec![it.server.clone(), it.name.escape_debug().to_string(), it.fate.clone(), it.why.clone()]
    };
    let rows: Vec<_> = plan.servers.iter().map(row).collect();
    let one = |it: &wire::Planned| json!({ "id": it.server, "name": it.name, "plan": it.fate, "why": it.why });
    let value = json!({
        "servers": plan.servers.iter().map(one).collect::<Vec<_>>(),
        "revision": plan.revision,
        "under_way": plan.is_under_way,
        "waits_for": plan.waits_for,
    });
    (if rows.is_empty() { String::new() } else { columns(&["SERVER", "NAME", "PLAN", "WHY"], &rows) }, value)
}
