//! Failures of a server's host, as each caller sees them: administrators get the stored reason, and tenants its
//! explanation.

use std::time::Duration;

use api::{Caller, Fault, RequestCx};
use http::HeaderValue;
use http::header::RETRY_AFTER;
use names::Status;
use node_spec::Failure;
use pki::Role;
use servers::{Action, Server};
use store::{Reader, Record};

use super::records::with_server;
use crate::{Compute, common};

/// How long a host may be unreachable before requests for its servers are refused. An agent's restart takes less, and
/// an operation would wait as long for it.
const RECONNECT_WAIT: Duration = Duration::from_secs(5);

/// The text of `reason`, for which the request `request_id` failed.
pub(crate) fn reason_for(caller: &Caller, reason: &Failure, request_id: &str) -> String {
    if caller.is_admin() { reason.to_string() } else { user_error::explain(reason).with_request(request_id) }
}

/// The message of a server's fault, which is the same for all callers.
pub(super) fn fault_message(reader: &Reader<'_>, server: &Server, fault: &servers::Fault) -> String {
    let actions = reader.range(Action::of(server.id)).filter_map(|(_, entry)| Action::decode_entry(entry).ok());
    // An action gets its message only after the undo.
    let candidates =
        actions.map(|(action, _)| action).filter(|action| action.message.is_some() || action.finish.is_none());
    let failed =
        candidates.max_by_key(|action| (action.message.as_deref() == Some(&*fault.message), action.start.sort_key()));
    user_error::explain(&fault.message).with_request(failed.as_ref().map_or("", |action| &action.request_id))
}

/// Whether the agent of `node` is known not to answer.
pub(super) fn is_unreachable(cloud: &Compute, node: &str) -> bool {
    match cloud.directory.get(Role::Agent, node) {
        Some(agent) => agent.status != Status::Alive,
        None => is_directory_complete(cloud),
    }
}

fn is_directory_complete(cloud: &Compute) -> bool {
    cloud.directory.complete_from().is_some_and(|from| from <= cloud.world.now())
}

/// For how long the agent of `node` has been lost. `None` if it is only suspected: commands then wait for it.
fn lost_for(cloud: &Compute, node: &str) -> Option<Duration> {
    let Some(agent) = cloud.directory.get(Role::Agent, node) else {
        return is_directory_complete(cloud).then_some(Duration::ZERO);
    };
    match &agent.status {
        Status::Alive | Status::Suspected { .. } => None,
        Status::Unreachable { since, .. } | Status::Dead { since, .. } | Status::Left { since } => {
            Some(cloud.world.wall().apparent_since(*since))
        }
    }
}

/// Refuses `action`, which needs the server's host, if that is lost and does not return in time. It would otherwise be
/// accepted, and fail only in the server's action list.
pub(super) async fn require_host(
    cloud: &Compute,
    cx: &RequestCx,
    caller: &Caller,
    id: &str,
    action: &str,
) -> Result<(), Fault> {
    common::member(caller)?;
    let Some(node) = with_server(cloud, caller, id, |_, server| {
        // The repair of a lost server, and the stop of one that is off, send its host nothing.
        let needs_host = !(server.is_lost() || (action == "os-stop" && server.is_down()));
        Ok(server.node.filter(|_| needs_host))
    })
    .await?
    else {
        return Ok(());
    };
    let Some(lost) = lost_for(cloud, &node) else { return Ok(()) };
    cx.release_slot();
    let returned = async {
        loop {
            let seen = cloud.directory.changes();
            if lost_for(cloud, &node).is_none() {
                return;
            }
            cloud.directory.changed(seen).await;
        }
    };
    cloud.world.timeout(RECONNECT_WAIT.saturating_sub(lost), returned).await.map_err(|_| {
        let explanation = user_error::host_unreachable();
        Fault::conflict(format!(
            "Cannot '{action}' instance {id}. {explanation} The server was not changed, and may still run."
        ))
        .header(RETRY_AFTER, HeaderValue::from_static("10"))
    })
}
