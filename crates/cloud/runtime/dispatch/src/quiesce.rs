//! Sending a step's requests to quiesce and release a guest.
//!
//! They are not commands: a node executes them beside a guest's commands, so that a release never waits for a copy. Their
//! id makes them idempotent.

use coordinator::{StepCx, StepError};
use node_spec::{Failure, failure};
use nodes::NodeSessions;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::agent::v1::{QuiesceRequest, UnquiesceRequest};
use rpc::{Channel, Verdict};

use crate::command::{COMMAND_TIMEOUT, agent, sign};

/// Quiesces a guest on `node`. The inner error: the node is unreachable, or has refused.
pub async fn quiesce(
    sessions: &NodeSessions,
    cx: &StepCx,
    node: &str,
    request: &QuiesceRequest,
) -> Result<Result<(), Failure>, StepError> {
    let Some(mut client) = connect(sessions, cx, node).await else {
        return Ok(Err(failure!(HostUnreachable, "the node {node} is unreachable")));
    };
    let signed = QuiesceRequest { signature: sign(sessions, cx, node, request), ..request.clone() };
    match client.quiesce(signed).await {
        Ok(_) => Ok(Ok(())),
        Err(status) => read_refusal(status.into()).map(Err),
    }
}

/// Releases that guest, and returns whether the quiesce is known to have held. An unreachable node releases it by itself.
pub async fn unquiesce(
    sessions: &NodeSessions,
    cx: &StepCx,
    node: &str,
    request: &QuiesceRequest,
) -> Result<bool, StepError> {
    let Some(mut client) = connect(sessions, cx, node).await else { return Ok(false) };
    let QuiesceRequest { guest, id, volume, .. } = request.clone();
    let mut request = UnquiesceRequest { guest, id, volume, signature: None };
    request.signature = sign(sessions, cx, node, &request);
    match client.unquiesce(request).await {
        Ok(response) => Ok(response.into_inner().has_held),
        Err(status) => read_refusal(status.into()).map(|_| false),
    }
}

async fn connect(sessions: &NodeSessions, cx: &StepCx, node: &str) -> Option<AgentServiceClient<Channel>> {
    let target = agent(sessions, cx, node).await?;
    Some(AgentServiceClient::new(cx.peers.channel(&target, &cx.cx.with_timeout(COMMAND_TIMEOUT))))
}

/// The node's reason if it has refused. Any other error repeats the step.
fn read_refusal(error: rpc::Error) -> Result<Failure, StepError> {
    let failure = Failure::from_details(error.reason, &error.details);
    match error.verdict {
        Verdict::No => Ok(failure),
        // A quiesce ends by itself, so an unknown outcome leaves nothing to undo.
        Verdict::NotNow | Verdict::Unknown => Err(StepError::retry(failure)),
    }
}
