//! The data of the load graphs, which a coordinator reads from the buffers of the nodes.
//!
//! A history that cannot be read is a response with a `problem`, not a 503: pages retry those, and would show the cause
//! only after several timeouts.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::routing::get;
use axum::{Json, Router};
use bytes::Bytes;
use http::StatusCode;
use proto::agent::v1::{LoadHistory, LoadPeriod, LoadPoint};
use proto::coordinator::v1::load_service_client::LoadServiceClient;
use proto::coordinator::v1::{GetNodeLoadRequest, GetServerLoadRequest, ListNodeLoadsRequest};
use rpc::Channel;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use servers::ServerId;
use telemetry::Cx;

use crate::error::ConsoleError;
use crate::visitor::{Operator, Visitor};
use crate::{Console, gate};

const RPC_TIMEOUT: Duration = Duration::from_secs(4);

type Series = (&'static str, fn(&LoadPoint) -> f32);

const SERIES: [Series; 7] = [
    ("cpu", |point| point.cpu_percent),
    ("memory", |point| point.memory_used_bytes),
    ("read", |point| point.read_rate),
    ("write", |point| point.write_rate),
    ("receive", |point| point.receive_rate),
    ("transmit", |point| point.transmit_rate),
    ("storage", |point| point.storage_used_bytes),
];

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Period {
    #[default]
    Hour,
    Day,
}

impl Period {
    fn to_wire(self) -> i32 {
        i32::from(match self {
            Period::Hour => LoadPeriod::Hour,
            Period::Day => LoadPeriod::Day,
        })
    }
}

#[derive(Deserialize)]
struct ServerQuery {
    id: String,
    #[serde(default)]
    period: Period,
}

#[derive(Deserialize)]
struct NodeQuery {
    name: String,
    #[serde(default)]
    period: Period,
}

pub(crate) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/console/cell/load/server", get(server))
        .route("/console/cell/load/node", get(node))
        .route("/console/cell/load/nodes", get(nodes))
}

fn client(console: &Console) -> LoadServiceClient<Channel> {
    let cx = Cx::root(&console.ring, None, console.world.now() + RPC_TIMEOUT);
    LoadServiceClient::new(console.peers.channel(&console.coordinator, &cx))
}

/// A server's history, for every user to whom the compute API shows that server.
async fn server(
    State(console): State<Arc<Console>>,
    visitor: Visitor,
    Query(query): Query<ServerQuery>,
) -> Result<Json<Value>, ConsoleError> {
    gate::require_visible(&console, &visitor, "/compute/v2.1/servers", &query.id).await?;
    let id = query.id.parse::<ServerId>().map_err(|error| ConsoleError(StatusCode::NOT_FOUND, error.to_string()))?;
    let (server, period) = (Bytes::copy_from_slice(id.as_uuid().as_bytes()), query.period.to_wire());
    let response = client(&console).get_server_load(GetServerLoadRequest { server, period }).await;
    Ok(Json(match response {
        Ok(response) => history_json(&response.into_inner().history.unwrap_or_default()),
        Err(status) => problem_json(&status.into(), visitor.operator.is_some()),
    }))
}

async fn node(State(console): State<Arc<Console>>, _: Operator, Query(query): Query<NodeQuery>) -> Json<Value> {
    let request = GetNodeLoadRequest { node: query.name, period: query.period.to_wire() };
    let response = client(&console).get_node_load(request).await;
    Json(match response {
        Ok(response) => history_json(&response.into_inner().history.unwrap_or_default()),
        Err(status) => problem_json(&status.into(), true),
    })
}

/// The current load of the nodes that respond, by name.
async fn nodes(State(console): State<Arc<Console>>, _: Operator) -> Json<Value> {
    let response = client(&console).list_node_loads(ListNodeLoadsRequest {}).await;
    Json(match response {
        Ok(response) => {
            let nodes = response.into_inner().nodes.into_iter().map(|(name, history)| (name, current_json(&history)));
            json!({ "nodes": nodes.collect::<Map<String, Value>>() })
        }
        Err(status) => problem_json(&status.into(), true),
    })
}

/// `value` with one decimal. A gap becomes `null`.
fn number(value: f32) -> Value {
    Value::from((f64::from(value) * 10.0).round() / 10.0)
}

/// The sizes, and the newest value of each series.
fn current_json(history: &LoadHistory) -> Value {
    let mut current =
        json!({ "cpus": history.cpus, "memory_bytes": history.memory_bytes, "storage_bytes": history.storage_bytes });
    for (name, value) in SERIES {
        current[name] = history.current.as_ref().map_or(Value::Null, |point| number(value(point)));
    }
    current
}

fn history_json(history: &LoadHistory) -> Value {
    let mut series = Map::new();
    for (name, value) in SERIES {
        series.insert(name.to_owned(), history.points.iter().map(|point| number(value(point))).collect());
    }
    json!({ "step": history.step_seconds, "age": history.age_seconds, "current": current_json(history), "series": series })
}

/// Only operators get the reason, which names hosts.
fn problem_json(error: &rpc::Error, is_operator: bool) -> Value {
    let problem = match is_operator {
        true => format!("The load cannot be read ({}). Check `mainstay status`.", error.reason),
        false => "The server's host is not responding. If this persists, contact an operator.".to_owned(),
    };
    json!({ "problem": problem })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_name_nodes_only_to_operators() {
        let error = rpc::Error::not_now("node rack-7 is not connected");
        let shown = problem_json(&error, false).to_string();
        assert!(shown.contains("not responding") && !shown.contains("rack-7"), "{shown}");
        assert!(problem_json(&error, true).to_string().contains("rack-7"));
    }

    #[test]
    fn gaps_are_null() {
        let points = [12.34, f32::NAN].map(|cpu_percent| LoadPoint { cpu_percent, ..LoadPoint::default() }).to_vec();
        let shown = history_json(&LoadHistory { points, ..LoadHistory::default() });
        assert_eq!((&shown["series"]["cpu"], &shown["current"]["cpu"]), (&json!([12.3, null]), &Value::Null));
    }
}
