//! The conditions for requests on a server whose host has lost it.

use placement::Node;
use proto::compute::state::v1::ServerOperation;
use store::Reader;
use volumes::attachment::BY_SERVER;
use volumes::{Attachment, VolumeRecord};

use super::error::AcceptError;
use crate::fence::Fence;
use crate::server::Server;

/// Checks that the operation with `input` can place the server again.
pub(crate) fn check_repair(reader: &Reader<'_>, server: &Server, input: &ServerOperation) -> Result<(), AcceptError> {
    let node = server.node.as_deref().unwrap_or_default();
    let is_removed = reader.get::<Node>(node)?.is_none_or(|(node, _)| node.is_retired());
    let may_still_run = is_removed && Fence::of(reader, node)?.is_none();
    let conflict =
        |why: &str| AcceptError::Conflict(format!("Cannot '{}' instance {}: {why}.", input.action, server.id));
    for found in reader.by::<Attachment>(BY_SERVER, &server.id.to_string()) {
        let attachment = found?.0;
        let Some((volume, _)) = reader.get::<VolumeRecord>(&attachment.volume)? else { continue };
        // Other backends fence an old writer by its attachment epoch.
        if may_still_run && volume.needs_host_fence() {
            return Err(conflict(
                "its old host may still write to its NFS volume. Ask the operator to fence that host",
            ));
        }
        if attachment.is_root && input.content.is_none() && volumes::content::loss(reader, &volume).is_some() {
            return Err(conflict("its boot volume is lost. Rebuild it with --reimage-boot-volume"));
        }
    }
    Ok(())
}
