//! The observed state of a load balancer: its status tree, and its statistics.

use api::{Dialect, Fault, Json, Routes};
use balancers::{Common, Listener, ListenerId, ObjectKind, Pool, Status, query};
use node_spec::balancer::{BalancerStats, ListenerStats};
use serde_json::{Value, json};
use world::ids::uuid::Uuid;

use crate::call::{Call, LoadBalancing};
use crate::fault::fault;
use crate::object::Context;

pub(crate) fn routes() -> Routes<LoadBalancing> {
    Routes::new(Dialect::Octavia)
        .get("/lbaas/loadbalancers/{id}/status", tree)
        .get("/lbaas/loadbalancers/{id}/statuses", tree)
        .get("/lbaas/loadbalancers/{id}/stats", balancer_stats)
        .get("/lbaas/listeners/{id}/stats", listener_stats)
}

async fn tree(call: Call) -> Result<Json<Value>, Fault> {
    let id: Uuid = call.id(0, ObjectKind::Balancer)?;
    let root = call.read(|reader| {
        call.render(reader, &query::find(reader, &call.requester, ObjectKind::Balancer, &id)?, |context| {
            let mut root = node(&id, &context.balancer.common, context.statuses.balancer());
            root["listeners"] = context.balancer.listeners.iter().map(|it| listener(context, it)).collect();
            root
        })
    });
    let root = root.await?;
    Ok(Json(json!({ "statuses": { "loadbalancer": root } })))
}

fn node(id: &Uuid, common: &Common, status: Status) -> Value {
    json!({
        "id": id.to_string(), "name": common.name, "provisioning_status": status.provisioning.name(),
        "operating_status": status.operating.name(),
    })
}

fn listener(context: &Context<'_>, it: &Listener) -> Value {
    let mut shown = node(it.id.as_uuid(), &it.common, context.statuses.listener(it));
    shown["pools"] = context.balancer.pools_of(it).map(|one| pool(context, one)).collect();
    shown
}

fn pool(context: &Context<'_>, it: &Pool) -> Value {
    let mut shown = node(it.id.as_uuid(), &it.common, context.statuses.pool(it));
    if let Some(monitor) = &it.monitor {
        shown["health_monitor"] = node(monitor.id.as_uuid(), &monitor.common, context.statuses.monitor(monitor));
        shown["health_monitor"]["type"] = monitor.kind.name().into();
    }
    let members = context.tree.members(it.id).iter().map(|member| {
        let mut shown = node(member.id.as_uuid(), &member.common, context.statuses.member(it, member));
        shown["address"] = crate::member::address(member).into();
        shown["protocol_port"] = member.port.into();
        shown
    });
    shown["members"] = members.collect();
    shown
}

async fn balancer_stats(call: Call) -> Result<Json<Value>, Fault> {
    let id = call.id(0, ObjectKind::Balancer)?;
    Ok(document(stats(&call, ObjectKind::Balancer, id).await?.total()))
}

async fn listener_stats(call: Call) -> Result<Json<Value>, Fault> {
    let id: ListenerId = call.id(0, ObjectKind::Listener)?;
    let all = stats(&call, ObjectKind::Listener, *id.as_uuid()).await?;
    // The node does not have a listener that is still being created.
    Ok(document(all.listeners.get(&id).copied().unwrap_or_default()))
}

/// Fetches the statistics of the balancer that contains an object from its node.
async fn stats(call: &Call, kind: ObjectKind, id: Uuid) -> Result<BalancerStats, Fault> {
    let tree = call.tree(kind, id).await?;
    let (cx, _span) = call.open("load balancer statistics");
    call.service().stats(&cx, &tree.balancer).await.map_err(fault)
}

fn document(stats: ListenerStats) -> Json<Value> {
    let ListenerStats { active_connections, total_connections, bytes_in, bytes_out, request_errors } = stats;
    Json(json!({ "stats": {
        "active_connections": active_connections, "total_connections": total_connections, "bytes_in": bytes_in,
        "bytes_out": bytes_out, "request_errors": request_errors,
    }}))
}
