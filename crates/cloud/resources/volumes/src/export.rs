//! NBD export of a node-local volume to a server on another node, authenticated by the attachment's key.
//!
//! A new export ends the previous one, so at most one server can write to the volume, regardless of the state of the
//! previous node.

use coordinator::{StepCx, StepError};
use dispatch::host_of;
use node_spec::{Exporter, VolumeExport, failure};
use proto::agent::v1::perform_request::Action;

use crate::attachment::Attachment;
use crate::volume::VolumeRecord;
use crate::workflow::Context;

/// Exports `volume` from its node to the server's node, if they differ.
pub async fn export_volume(
    context: &Context,
    cx: &StepCx,
    (volume, attachment): (&VolumeRecord, &Attachment),
    attachment_epoch: u64,
) -> Result<Option<Exporter>, StepError> {
    let (Some(export), Some(node)) = (&attachment.export, volume.host()) else { return Ok(None) };
    let command = Action::Export(
        (&VolumeExport { attachment_epoch, key: Some(export.key.clone()), node: export.importer.clone() }).into(),
    );
    let response = dispatch::send(&context.sessions, cx, node, volume.id, command).await?.done_or_fail(cx)?;
    let unreachable =
        || StepError::Retry { reason: failure!(HostUnreachable, "the node {node} is unreachable"), unknown: true };
    let endpoint = context.sessions.target(node).ok_or_else(unreachable)?.endpoint;
    Ok(Some(Exporter {
        node: node.to_owned(),
        host: host_of(&endpoint).to_owned(),
        port: u16::try_from(response.port).map_err(StepError::fatal)?,
        key: export.key.clone(),
    }))
}
