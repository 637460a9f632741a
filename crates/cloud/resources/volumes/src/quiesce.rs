//! Freezes the file systems of a server while one of its volumes is copied.
//!
//! Without a guest agent the copy is crash-consistent, unless the server's image has `os_require_quiesce`.

use coordinator::{StepCx, StepError};
use node_spec::{Failure, FailureCode};
use proto::agent::v1::QuiesceRequest;
use store::{DecodeError, Reader};

use crate::attachment::{Attachment, Phase};
use crate::volume::VolumeRecord;
use crate::workflow::Context;
use store::fields::bytes;

/// The failure of a copy whose required freeze has ended too early.
const FREEZE_LOST: &str =
    "the server's image has os_require_quiesce, and its file systems did not stay frozen during the copy";

/// Awaits `copy`, which sends the command that fixes the point in time of a copy of `source`, while the server that has
/// `source` attached is frozen. An operation freezes a guest at most once, however often its step is run.
pub(crate) async fn around(
    context: &Context,
    cx: &StepCx,
    source: &VolumeRecord,
    copy: impl Future<Output = Result<(), StepError>>,
) -> Result<(), StepError> {
    match cx.view.read(|reader| request(context, cx, reader, source)).await?? {
        Some((node, request)) => while_frozen(context, cx, (&node, &request), copy).await,
        None => copy.await,
    }
}

/// Awaits `copy` during the quiesce that `request` describes, of a guest on `node`.
pub async fn while_frozen(
    context: &Context,
    cx: &StepCx,
    (node, request): (&str, &QuiesceRequest),
    copy: impl Future<Output = Result<(), StepError>>,
) -> Result<(), StepError> {
    if let Err(reason) = dispatch::quiesce(&context.sessions, cx, node, request).await? {
        if request.requires_freeze && !cx.maybe_sent {
            return Err(dispatch::retry_during_restart(cx, StepError::refused(reason)));
        }
        // The outcome of an earlier command must be known before the step fails.
        copy.await?;
        return if request.requires_freeze { Err(StepError::fatal(reason)) } else { Ok(()) };
    }
    let copied = copy.await;
    if let Err(StepError::Retry { .. }) = copied {
        // The command is resent. The node's deadline bounds the freeze.
        return copied;
    }
    let released = dispatch::unquiesce(&context.sessions, cx, node, request).await;
    copied?;
    // The copy has had its effect.
    let has_held = released.map_err(|error| StepError::Retry { reason: error.failure(), unknown: true })?;
    if has_held || !request.requires_freeze {
        Ok(())
    } else {
        Err(StepError::fatal(Failure::new(FailureCode::FreezeRequired, FREEZE_LOST)))
    }
}

/// The node of the server that writes to `source`, and the request to freeze it; `None` if there is nothing to freeze.
fn request(
    context: &Context,
    cx: &StepCx,
    reader: &Reader<'_>,
    source: &VolumeRecord,
) -> Result<Option<(String, QuiesceRequest)>, DecodeError> {
    let attachment = reader.get::<Attachment>(&source.id)?.filter(|(it, _)| it.phase != Phase::Attaching);
    let Some((attachment, _)) = attachment.filter(|_| !source.is_read_only()) else {
        return Ok(None);
    };
    let Some(guest) = context.servers.freezable_guest(reader, attachment.server)? else { return Ok(None) };
    let request = QuiesceRequest {
        guest: bytes(attachment.server.as_uuid()),
        id: bytes(cx.operation.as_uuid()),
        volume: bytes(source.id.as_uuid()),
        freezes: true,
        requires_freeze: guest.requires_freeze,
        ..QuiesceRequest::default()
    };
    Ok(Some((guest.node, request)))
}
