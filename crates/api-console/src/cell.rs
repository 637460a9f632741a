//! What only the cell knows, asked of a coordinator with the calls of the operator's commands.
//!
//! Three questions are open to tenants, about what the APIs show them. Their answers name no node.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use http::StatusCode;
use proto::operator::v1 as wire;
use proto::operator::v1::operator_service_client::OperatorServiceClient;
use proto::operator::v1::placements_service_client::PlacementsServiceClient;
use proto::operator::v1::reach_service_client::ReachServiceClient;
use proto::scheduler::v1::{Decision, SimulateResponse};
use rpc::Channel;
use serde_json::{Value, json};
use telemetry::Cx;

use crate::refusal::Refusal;
use crate::visitor::{Operator, Visitor};
use crate::{Console, gate};

const ANSWER_WAIT_MAX: Duration = Duration::from_secs(30);
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// Tenants ask about no more servers than this: the size of the cell is not theirs to know.
const TENANTS_COUNT_MAX: u32 = 20;
const SERVERS: &str = "/compute/v2.1/servers";

type Cell = State<Arc<Console>>;
type Answer<T> = Result<Json<T>, Refusal>;

/// A handler that passes an operator's question on, and its answer back.
macro_rules! passed_on {
    ($client:ident, $call:ident, $question:ty) => {
        async |State(console): Cell, _: Operator, Query(question): Query<$question>| -> Answer<_> {
            let mut client = $client::new(channel(&console)).max_decoding_message_size(ANSWER_BYTES_MAX);
            Ok(Json(client.$call(question).await.map_err(rpc::Error::from)?.into_inner()))
        }
    };
}

pub(crate) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/status", get(passed_on!(OperatorServiceClient, get_status, wire::GetStatusRequest)))
        .route("/nodes", get(passed_on!(OperatorServiceClient, list_nodes, wire::ListNodesRequest)))
        .route("/operations", get(passed_on!(OperatorServiceClient, list_work, wire::ListWorkRequest)))
        .route("/operation", get(passed_on!(OperatorServiceClient, show_work, wire::ShowWorkRequest)))
        .route("/trace", get(passed_on!(OperatorServiceClient, get_trace, wire::GetTraceRequest)))
        .route("/audit", post(passed_on!(OperatorServiceClient, audit, wire::AuditRequest)))
        .route("/why-not", get(passed_on!(PlacementsServiceClient, judge_placement, wire::JudgePlacementRequest)))
        .route("/retry", post(retry))
        .route("/why", get(why))
        .route("/what-if", get(what_if))
        .route("/reach", get(reach))
}

fn channel(console: &Console) -> Channel {
    let cx = Cx::root(&console.ring, None, console.world.now() + ANSWER_WAIT_MAX);
    console.peers.channel(&console.coordinator, &cx)
}

async fn retry(
    State(console): Cell,
    Operator(operator): Operator,
    Query(asked): Query<wire::RetryWorkRequest>,
) -> Answer<()> {
    tracing::info!(operator, work = asked.id, "an operation is retried from the console");
    OperatorServiceClient::new(channel(&console)).retry_work(asked).await.map_err(rpc::Error::from)?;
    Ok(Json(()))
}

async fn why(
    State(console): Cell,
    visitor: Visitor,
    Query(asked): Query<wire::ExplainPlacementRequest>,
) -> Answer<wire::ExplainPlacementResponse> {
    gate::sees(&console, &visitor, SERVERS, &asked.server).await?;
    let told = PlacementsServiceClient::new(channel(&console)).explain_placement(asked).await;
    let told = told.map_err(rpc::Error::from)?.into_inner();
    if visitor.operator.is_some() {
        return Ok(Json(told));
    }
    let when = |decision: &Decision| Decision { at_us: decision.at_us, ..Decision::default() };
    Ok(Json(wire::ExplainPlacementResponse {
        decisions: told.decisions.iter().map(when).collect(),
        required_traits: told.required_traits,
        forbidden_traits: told.forbidden_traits,
        hints: told.hints,
        ..wire::ExplainPlacementResponse::default()
    }))
}

async fn what_if(
    State(console): Cell,
    visitor: Visitor,
    Query(mut asked): Query<wire::SimulatePlacementRequest>,
) -> Answer<Value> {
    if visitor.operator.is_none() {
        let project = visitor.caller.project().ok().filter(|project| visitor.caller.may_change(project));
        asked.project = project.ok_or_else(|| Refusal::forbidden("This needs the role member."))?.to_string();
        if asked.count > TENANTS_COUNT_MAX {
            return Err(Refusal(StatusCode::BAD_REQUEST, format!("Ask about {TENANTS_COUNT_MAX} servers at most.")));
        }
        gate::sees(&console, &visitor, "/compute/v2.1/flavors", &asked.flavor).await?;
        if !asked.image.is_empty() {
            gate::sees(&console, &visitor, "/image/v2/images", &asked.image).await?;
        }
    }
    let told = PlacementsServiceClient::new(channel(&console)).simulate_placement(asked).await;
    let SimulateResponse { placed, refusals, .. } =
        told.map_err(rpc::Error::from)?.into_inner().fit.unwrap_or_default();
    let fit: u32 = placed.values().sum();
    Ok(Json(match visitor.operator {
        Some(_) => json!({ "fit": fit, "placed": placed, "refusals": refusals }),
        None => json!({ "fit": fit, "placed": {}, "refusals": [] }),
    }))
}

async fn reach(
    State(console): Cell,
    visitor: Visitor,
    Query(asked): Query<wire::ExplainReachRequest>,
) -> Answer<wire::ExplainReachResponse> {
    gate::sees(&console, &visitor, SERVERS, &asked.from).await?;
    gate::sees(&console, &visitor, SERVERS, &asked.to).await?;
    let told = ReachServiceClient::new(channel(&console)).explain_reach(asked).await;
    let told = told.map_err(rpc::Error::from)?.into_inner();
    Ok(Json(if visitor.operator.is_some() { told } else { without_nodes(told) }))
}

fn without_nodes(mut told: wire::ExplainReachResponse) -> wire::ExplainReachResponse {
    const OF_HOSTS: &str = "the hosts of these servers are not set up for it; tell an operator";
    for end in told.from.iter_mut().chain(&mut told.to) {
        end.node.clear();
    }
    for stopped in told.tries.iter_mut().filter(|it| !it.reached && !it.stopped_by_tenants) {
        stopped.because = vec![OF_HOSTS.to_owned()];
    }
    told.hosts = told.hosts.first().map(|_| OF_HOSTS.to_owned()).into_iter().collect();
    told
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenants_learn_that_hosts_are_in_the_way_and_not_which() {
        let end = |node: &str| Some(wire::ReachEnd { node: node.to_owned(), ..wire::ReachEnd::default() });
        let tried = |reached, stopped_by_tenants, because: &str| wire::Reach {
            reached,
            stopped_by_tenants,
            because: vec![because.to_owned()],
            ..wire::Reach::default()
        };
        let told = without_nodes(wire::ExplainReachResponse {
            from: end("rack-7"),
            to: end(""),
            tries: vec![
                tried(true, false, "a rule"),
                tried(false, true, "no rule"),
                tried(false, false, "(rack-8) is far"),
            ],
            hosts: vec!["rack-9 lacks the port".to_owned()],
            traffic: String::new(),
        });
        assert!(!format!("{told:?}").contains("rack"), "{told:?}");
        let reasons: Vec<&str> = told.tries.iter().map(|it| it.because[0].as_str()).collect();
        assert_eq!(reasons, ["a rule", "no rule", &told.hosts[0]]);
    }
}
