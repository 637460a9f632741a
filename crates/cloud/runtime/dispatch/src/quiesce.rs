//! Sending a step's requests to quiesce and release a guest.
//!
//! They are not commands: a node executes them beside a guest's commands, so that a release never waits for a copy. Their
//! id makes them idempotent.

use coordinator::{StepCx, StepError};
use node_spec::{Failure, failure};
use nodes::NodeSessions;
use proto::agent::v1::{QuiesceRequest, QuiesceResponse, UnquiesceRequest, UnquiesceResponse};
use rpc::{EncodedRequest, Verdict};
use signing::command::SignedCommand;

use crate::command::{COMMAND_TIMEOUT, SIGNATURE_BYTES, agent, sign};

const QUIESCE: &str = "/mainstay.agent.v1.AgentService/Quiesce";
const UNQUIESCE: &str = "/mainstay.agent.v1.AgentService/Unquiesce";

/// Quiesces a guest on `node`. The inner error: the node is unreachable, or has refused.
pub async fn quiesce(
    sessions: &NodeSessions,
    cx: &StepCx,
    node: &str,
    request: &QuiesceRequest,
) -> Result<Result<(), Failure>, StepError> {
    let signed = |signature| QuiesceRequest { signature, ..<_>::default() };
    let response: Result<QuiesceResponse, Failure> = call(sessions, cx, (node, QUIESCE), request, signed).await?;
    Ok(response.map(drop))
}

/// Releases that guest, and returns whether the quiesce is known to have held. An unreachable node releases it by itself.
pub async fn unquiesce(
    sessions: &NodeSessions,
    cx: &StepCx,
    node: &str,
    request: &QuiesceRequest,
) -> Result<bool, StepError> {
    let QuiesceRequest { guest, id, volume, .. } = request.clone();
    let request = UnquiesceRequest { guest, id, volume, signature: None };
    let signed = |signature| UnquiesceRequest { signature, ..<_>::default() };
    let response: Result<UnquiesceResponse, Failure> = call(sessions, cx, (node, UNQUIESCE), &request, signed).await?;
    Ok(response.is_ok_and(|response| response.has_held))
}

/// `signed` returns a request that has only the signature.
async fn call<Q: prost::Name + Default + 'static, R: prost::Message + Default + 'static>(
    sessions: &NodeSessions,
    cx: &StepCx,
    (node, method): (&str, &'static str),
    request: &Q,
    signed: impl FnOnce(Option<SignedCommand>) -> Q,
) -> Result<Result<R, Failure>, StepError> {
    let Some(target) = agent(sessions, cx, node).await else {
        return Ok(Err(failure!(HostUnreachable, "the node {node} is unreachable")));
    };
    let (signature, call) = (signed(sign(sessions, cx, node, request)), cx.cx.with_timeout(COMMAND_TIMEOUT));
    let channel = || cx.peers.channel(&target, &call);
    let send = |mut encoded: EncodedRequest<Q>| {
        encoded.append(&signature);
        channel().unary(method, encoded)
    };
    let encoded = EncodedRequest::new(request, SIGNATURE_BYTES);
    match recording::call(&target, method, encoded, send).await.map_err(rpc::Error::from) {
        Ok(response) => Ok(Ok(response)),
        Err(error) => match error.verdict {
            Verdict::No => Ok(Err(Failure::from_details(error.reason, &error.details))),
            // A quiesce ends by itself, so an unknown outcome leaves nothing to undo.
            Verdict::NotNow | Verdict::Unknown => {
                Err(StepError::retry(Failure::from_details(error.reason, &error.details)))
            }
        },
    }
}
