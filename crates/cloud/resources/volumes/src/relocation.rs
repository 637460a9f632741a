//! An operator's request to move an attached volume to a pool, or to the disk of its server's node. Its type stays.

use dispatch::OperationRequest;
use node_spec::pool::display_name;
use proto::volume::state::v1::VolumeOperation;
use store::fields::bytes;
use store::{Reader, Record, Revision, Txn};

use crate::attachment::Attachment;
use crate::error::VolumeError;
use crate::operation::VOLUME_RETYPE;
use crate::server::ServerLookup;
use crate::volume::VolumeRecord;
use crate::workflow::relocate::{Host, Obstacle};
use crate::{check, claim, reach, volume_type};

/// The move of one volume.
pub struct Relocation<'a> {
    /// The volume.
    pub volume: &'a VolumeRecord,
    /// The revision of its record.
    pub revision: Revision,
    /// Its attachment.
    pub attachment: &'a Attachment,
    /// Its new pool; `None`: the disk of its server's node.
    pub pool: Option<&'a str>,
}

impl Relocation<'_> {
    /// Adds the move to `txn`, and returns the request for its operation.
    pub fn prepare(
        &self,
        reader: &Reader<'_>,
        servers: &dyn ServerLookup,
        txn: &mut Txn,
    ) -> Result<OperationRequest, VolumeError> {
        let Relocation { volume, attachment, pool, .. } = *self;
        let host = self.check(reader, servers)?;
        // Written, so that a concurrent snapshot or backup sees the move.
        txn.replace(volume.key(), self.revision, VolumeRecord { failed_migration: None, ..volume.clone() }.encode());
        let input = VolumeOperation {
            node: host.node.name.clone(),
            exporter: attachment.export.as_ref().and(volume.node.clone()).unwrap_or_default(),
            pool: pool.unwrap_or_default().to_owned(),
            source_pool: volume.pool.clone().unwrap_or_default(),
            volume_type: volume.volume_type.map(|id| bytes(id.as_uuid())).unwrap_or_default(),
            ..VolumeOperation::default()
        };
        Ok(host.request(VOLUME_RETYPE, attachment, &input, txn))
    }

    /// Returns the host that moves the volume.
    pub fn check(&self, reader: &Reader<'_>, servers: &dyn ServerLookup) -> Result<Host, VolumeError> {
        let Relocation { volume, attachment, pool, .. } = *self;
        check::require_committed(volume)?;
        check::require_no_operation(reader, volume)?;
        crate::require_no_backup(reader, volume)?;
        crate::pool::require_space(reader, pool)?;
        crate::pool::require_safe_version(reader, pool)?;
        if let Some(spec) = volume_type::of(reader, volume.volume_type)?.unmet(pool) {
            let name = pool.map_or(config::pools::LOCAL, display_name);
            return Err(VolumeError::Conflict(format!("its type requires {spec}, which {name} lacks: retype it")));
        }
        let host = Host::of(reader, servers, (volume, attachment))?.map_err(|obstacle| match obstacle {
            Obstacle::Busy(operation) => VolumeError::Conflict(format!("the operation {operation} has to end first")),
            Obstacle::Refused(why) => VolumeError::Conflict(why),
        })?;
        let obstacle = match pool {
            // Only a guest's QEMU can copy from an export into a pool.
            Some(_) if attachment.export.is_some() && host.server.is_off => {
                Some("it is on another host than its server: start the server".to_owned())
            }
            Some(pool) => reach::pool_obstacle(reader, &host.node, pool).map(|why| why.to_string()),
            None if volume.is_server_disk() => {
                servers.claim_root_disk(reader, attachment.server, true).err().map(|error| error.to_string())
            }
            None => {
                let claimed = claim::take(&mut placement::claim::Manifest::new(reader), volume, &host.node);
                claimed.err().map(|error| error.to_string())
            }
        };
        obstacle.map_or(Ok(host), |why| Err(VolumeError::Conflict(why)))
    }
}
