//! Explains a volume's location and attachment, and their consequences.

use placement::Claim;
use proto::operator::v1 as wire;
use servers::Server;
use store::{DecodeError, Reader};
use tonic::Status;
use volumes::volume::BY_ORIGINAL;
use volumes::{Attachment, Phase, ResourceKind, VolumeId, VolumeRecord};

use crate::lookup::{damaged, missing, named};
use crate::placements::taken;

/// Explains the volume, snapshot or backup with this id or name, from the records.
pub(crate) fn explain(reader: &Reader<'_>, name_or_id: &str) -> Result<wire::ExplainVolumeResponse, Status> {
    let id = match name_or_id.parse::<VolumeId>() {
        Ok(id) => id.to_string(),
        Err(_) => named::<VolumeRecord>(reader, name_or_id)?,
    };
    let volume =
        reader.get_by_text::<VolumeRecord>(&id).map_err(damaged)?.ok_or_else(|| missing("volume", name_or_id))?.0;
    describe(reader, &volume).map_err(damaged)
}

fn describe(reader: &Reader<'_>, volume: &VolumeRecord) -> Result<wire::ExplainVolumeResponse, DecodeError> {
    let claim = reader.get::<Claim>(&volume.consumer())?.map(|(claim, _)| claim);
    let attachment = reader.get::<Attachment>(&volume.id)?.map(|(attachment, _)| attachment);
    let server = match &attachment {
        Some(attachment) => reader.get::<Server>(&attachment.server.into())?.map(|(server, _)| server),
        None => None,
    };
    let operation = coordinator::record::running(reader, &volume.id.to_string()).map(|(operation, _)| operation);
    let snapshots = reader.keys_by(BY_ORIGINAL, &volume.id.to_string()).count();
    Ok(wire::ExplainVolumeResponse {
        id: volume.id.to_string(),
        name: volume.name.clone(),
        kind: volume.resource_kind().noun().to_owned(),
        gib: volume.gib,
        project: volume.project.to_string(),
        node: volume.host().unwrap_or_default().to_owned(),
        taken: taken(reader, claim.as_ref())?,
        server: attachment.as_ref().map(|attachment| attachment.server.to_string()).unwrap_or_default(),
        server_name: server.map(|server| server.name).unwrap_or_default(),
        phase: attachment.as_ref().map(|attachment| phase(attachment.phase).to_owned()).unwrap_or_default(),
        work: operation.as_ref().map(|operation| operation.id.to_string()).unwrap_or_default(),
        doing: operation.map(|operation| operation.kind).unwrap_or_default(),
        fault: volume.fault.as_deref().unwrap_or_default().to_owned(),
        reasons: reasons(volume, attachment.is_some(), snapshots),
    })
}

fn phase(phase: Phase) -> &'static str {
    match phase {
        Phase::Attaching => "attaching",
        Phase::Attached => "attached",
        Phase::Detaching => "detaching",
    }
}

/// Consequences of a volume's state, one line each.
fn reasons(volume: &VolumeRecord, is_attached: bool, snapshots: usize) -> Vec<String> {
    let mut all = Vec::new();
    match (volume.resource_kind(), &volume.node) {
        _ if volume.is_failed_copy => {
            all.push("there is no data: it can only be deleted, or restored from a backup".to_owned())
        }
        (ResourceKind::Volumes | ResourceKind::Snapshots, Some(_)) if volume.pool.is_some() => {
            let pool = volume.pool.as_deref().unwrap_or_default();
            all.push(format!("its data is in the pool {pool}: servers on every host with access to it can attach it"));
        }
        (ResourceKind::Volumes, None) => {
            all.push("its storage is allocated when it is next attached, on any host".to_owned())
        }
        (ResourceKind::Volumes, Some(node)) => {
            all.push(format!("its data is on {node}, which exports it to servers elsewhere"))
        }
        (ResourceKind::Snapshots, Some(node)) => {
            all.push(format!("its data is on {node}, and so are volumes created from it"))
        }
        (ResourceKind::Snapshots, None) => all.push("the volume was empty when the snapshot was created".to_owned()),
        (ResourceKind::Backups, _) => {
            all.push("its data is in the image store: volumes on any host can be restored from it".to_owned())
        }
    }
    if is_attached {
        all.push("a volume attaches to one server: no other can attach it until this one has detached it".to_owned());
    }
    if snapshots > 0 {
        all.push(format!("it has {snapshots} snapshots, and can be deleted only with them"));
    }
    all
}
