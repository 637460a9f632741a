//! Deleting a port. A server's port is deleted by an operation that first detaches its NIC.
//!
//! Clients expect the port to be gone after a 204. So the response waits for that operation, up to a timeout.

use std::time::Duration;

use api::Fault;
use http::StatusCode;
use networks::{NetResourceKind, Port, PortId, plan};
use servers::AcceptError;
use telemetry::Cx;

use crate::common::{ChangeRequest, editor, id_of};
use crate::fault::fault;
use crate::{Networking, edit};

/// How long the response waits for the guest to release the NIC.
const DETACH_WAIT_MAX: Duration = Duration::from_secs(25);

/// `DELETE /ports/{id}`
pub(crate) async fn delete(request: ChangeRequest) -> Result<StatusCode, Fault> {
    let Networking { networks, servers, ring, .. } = &request.cloud;
    let cx = &request.cx;
    let requester = editor(&request.caller)?;
    let id: PortId = id_of(&request.path, NetResourceKind::Port)?;
    let holder = networks.read(|reader| Ok(plan::visible::<Port>(reader, &requester, &id)?.0.server()));
    let Some(server) = holder.await.map_err(fault)? else { return edit::delete::<Port>(request).await };

    let root = Cx::root(ring, Some(cx.request_id.as_str().into()), cx.deadline);
    let (call, mut span) = root.about(&id).span("DELETE /ports/{id}");
    let accepted = servers.delete_port(&call, &request.caller, id, request.if_match.revision()).await;
    span.note(accepted).map_err(|error| refusal(id, error))?;
    cx.release_slot();
    let view = networks.view();
    let released = async {
        loop {
            let (is_pending, at) = view.read(|reader| (servers::is_releasing(reader, id), reader.revision())).await?;
            if !is_pending {
                return Ok::<_, Fault>(());
            }
            view.advanced(at).await;
        }
    };
    match cx.platform.world.timeout(DETACH_WAIT_MAX, released).await {
        Ok(result) => result?,
        Err(_) => {
            return Err(in_use(format!(
                "The port {id} is still being detached from the server {server}. Repeat the request later."
            )));
        }
    }
    match networks.read(|reader| Ok(reader.get::<Port>(&id)?)).await.map_err(fault)? {
        None => Ok(StatusCode::NO_CONTENT),
        // An earlier request has detached it, or deleted its server.
        Some((port, _)) if port.server().is_none() => edit::delete::<Port>(request).await,
        Some(_) => Err(in_use(format!(
            "The port {id} could not be detached from the server {server}. See `openstack server event list {server}`."
        ))),
    }
}

fn in_use(text: String) -> Fault {
    Fault::conflict(text).kind("PortInUse")
}

/// The fault for a detach that was not accepted.
fn refusal(port: PortId, error: AcceptError) -> Fault {
    let text = error.to_string();
    match error {
        AcceptError::Network(error) => fault(error),
        AcceptError::Damaged(error) => error.into(),
        AcceptError::Busy(reason) => Fault::unavailable(reason),
        AcceptError::Backlog(refusal) => Fault::too_many_requests(text, refusal.retry_after),
        AcceptError::OverQuota { .. } | AcceptError::RecordLimit(_) => Fault::over_quota(text).kind("OverQuota"),
        AcceptError::NotFound { .. }
        | AcceptError::Invalid(_)
        | AcceptError::WrongState { .. }
        | AcceptError::Unplaced { .. }
        | AcceptError::NotAttached { .. }
        | AcceptError::Locked(_)
        | AcceptError::Forbidden(_)
        | AcceptError::Conflict(_) => in_use(format!("The port {port} cannot be detached from its server: {text}")),
    }
}
