//! Pages of the volumes and snapshots on a node's disk or in a pool. A page decodes only its own records.

use identity::record::Project;
use proto::operator::v1 as wire;
use servers::Server;
use store::{DecodeError, Reader, Record};
use tonic::Status;
use volumes::pool_content::BY_POOL;
use volumes::volume::BY_HOST;
use volumes::{Attachment, VolumeRecord, VolumeStatus};

use crate::lookup::damaged;

const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1000;

pub(super) fn page(
    reader: &Reader<'_>,
    request: &wire::ListStoredVolumesRequest,
) -> Result<wire::ListStoredVolumesResponse, Status> {
    let (index, term) = match (request.node.as_str(), request.pool.as_str()) {
        (node, "") if !node.is_empty() => (BY_HOST, node),
        ("", pool) if !pool.is_empty() => (BY_POOL, pool),
        _ => return Err(Status::invalid_argument("specify either a node or a pool")),
    };
    let limit = if request.limit == 0 { LIMIT_DEFAULT } else { LIMIT_MAX.min(request.limit as usize) };
    let after = (!request.marker.is_empty()).then(|| VolumeRecord::key_of_text(&request.marker));
    let mut keys = reader.keys_between(index, term, (after.as_ref(), None));
    let mut listed = Vec::new();
    for entry in keys.by_ref().take(limit).filter_map(|key| reader.entry(key)) {
        let (volume, _) = VolumeRecord::decode_entry(entry).map_err(damaged)?;
        listed.push(describe(reader, &volume).map_err(damaged)?);
    }
    let next_marker = keys.next().and(listed.last()).map(|last| last.id.clone()).unwrap_or_default();
    Ok(wire::ListStoredVolumesResponse { volumes: listed, next_marker, count: reader.count_by(index, term) as u64 })
}

fn describe(reader: &Reader<'_>, volume: &VolumeRecord) -> Result<wire::StoredVolume, DecodeError> {
    let attachment = reader.get::<Attachment>(&volume.id)?.map(|(attachment, _)| attachment);
    let server = attachment.as_ref().map(|attachment| attachment.server.to_string()).unwrap_or_default();
    let kind = if volume.is_server_disk() { "disk" } else { volume.resource_kind().noun() };
    Ok(wire::StoredVolume {
        id: volume.id.to_string(),
        name: volume.name.clone(),
        kind: kind.to_owned(),
        gib: volume.gib,
        status: VolumeStatus::of(reader, volume, attachment.as_ref()).as_str().to_owned(),
        project: volume.project.to_string(),
        project_name: reader.get::<Project>(&volume.project)?.map(|(project, _)| project.name).unwrap_or_default(),
        server_name: reader.get_by_text::<Server>(&server)?.map(|(found, _)| found.name).unwrap_or_default(),
        server,
        node: volume.host().unwrap_or_default().to_owned(),
    })
}
