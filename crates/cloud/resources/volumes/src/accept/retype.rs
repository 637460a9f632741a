//! Retyping volumes. If the new type uses another backend, the data is migrated there.

use auth::Caller;
use node_spec::failure;
use placement::Node;
use placement::claim::Manifest;
use proto::volume::state::v1::VolumeOperation;
use store::{Reader, Record};
use telemetry::Cx;

use crate::access::changeable;
use crate::backup_history::require_no_backup;
use crate::charge::recharge;
use crate::check::{backend_mismatch, require_committed, require_data, require_no_operation, require_same_encryption};
use crate::create::{Storage, storage};
use crate::operation::{self, VOLUME_RETYPE};
use crate::workflow::relocate::{Host, Obstacle};
use crate::{Attachment, Resource, ResourceKind, VolumeError, VolumeRecord, Volumes, claim, reach};
use store::fields::bytes;

impl Volumes {
    /// Changes a volume's type, and its quota charges with it. An attached server gets the new limits at its next
    /// start. `allow_migration` permits migrating the data to the new type's backend.
    pub async fn retype(
        &self,
        cx: &Cx,
        caller: &Caller,
        id: &str,
        volume_type: &str,
        allow_migration: bool,
    ) -> Result<(), VolumeError> {
        self.decide(cx, |reader, txn| {
            let (volume, revision) = changeable(reader, caller, (ResourceKind::Volumes, id))?;
            require_committed(&volume)?;
            let Storage { volume_type, pool } =
                storage(reader, txn, Some(caller), Some(volume_type), volume.pool.as_deref())?;
            crate::pool::require_space(reader, pool.as_deref().filter(|_| pool != volume.pool))?;
            crate::pool::require_safe_version(reader, pool.as_deref().filter(|_| pool != volume.pool))?;
            if volume_type == volume.volume_type {
                return Err(VolumeError::Invalid(format!("Volume {id} already has this type.")));
            }
            if volume.node.is_some() {
                require_same_encryption(reader, &volume, volume_type)?;
            }
            let now = cx.world().wall();
            let next = VolumeRecord { volume_type, updated: now, ..volume.clone() };
            let needs_migration = volume.node.is_some() && pool != volume.pool;
            if !needs_migration {
                let mut next = VolumeRecord { pool, ..next };
                // The requested migration of a volume without data has nothing to copy.
                if let Resource::Volume(details) = &mut next.resource
                    && allow_migration
                    && next.pool != volume.pool
                {
                    details.retype_succeeded = Some(true);
                }
                recharge(reader, txn, &volume, &next)?;
                txn.replace(next.key(), revision, next.encode());
                return Ok(());
            }
            if !allow_migration {
                let text = format!(
                    "{} Use the migration policy on-demand to migrate its data.",
                    backend_mismatch(&volume, pool.as_deref())
                );
                return Err(VolumeError::Invalid(text));
            }
            require_no_operation(reader, &volume)?;
            require_no_backup(reader, &volume)?;
            require_data(&volume)?;
            let attachment = reader.get::<Attachment>(&volume.id)?.map(|(attachment, _)| attachment);
            let host = attachment.as_ref().map(|it| self.host_of(reader, &volume, it)).transpose()?;
            let node = migration_node(reader, caller, (&volume, host.as_ref()), pool.as_ref())?;
            let is_exported = attachment.as_ref().is_some_and(|attachment| attachment.export.is_some());
            // Only a guest's QEMU can copy from an export into a pool.
            if is_exported && pool.is_some() && host.as_ref().is_some_and(|host| host.server.is_off) {
                return Err(VolumeError::Conflict(format!(
                    "Volume {id} is on another host than its server, and migrates to a pool only while that runs. \
                     Start the server, or detach the volume."
                )));
            }
            recharge(reader, txn, &volume, &next)?;
            txn.replace(next.key(), revision, next.encode());
            let input = VolumeOperation {
                node,
                exporter: volume.node.clone().filter(|_| is_exported).unwrap_or_default(),
                pool: pool.unwrap_or_default(),
                source_pool: volume.pool.clone().unwrap_or_default(),
                volume_type: volume.volume_type.map(|volume_type| bytes(volume_type.as_uuid())).unwrap_or_default(),
                ..VolumeOperation::default()
            };
            let operation = match attachment.zip(host) {
                Some((attachment, host)) => {
                    let assigned =
                        host.request(VOLUME_RETYPE, &attachment, &input, txn).assign(cx, reader, &self.owners);
                    assigned.map_err(|error| VolumeError::Busy(error.to_string()))?
                }
                None => operation::new(cx, reader, &self.owners, volume.id, VOLUME_RETYPE, &input)?,
            };
            operation.begin(cx, txn);
            Ok(())
        })
        .await
    }

    /// The host that migrates an attached volume.
    fn host_of(
        &self,
        reader: &Reader<'_>,
        volume: &VolumeRecord,
        attachment: &Attachment,
    ) -> Result<Host, VolumeError> {
        Host::of(reader, &*self.servers, (volume, attachment))?.map_err(|obstacle| {
            let why = match obstacle {
                Obstacle::Busy(operation) => format!("try again when the operation {operation} has finished"),
                Obstacle::Refused(why) => why,
            };
            VolumeError::Conflict(format!("Volume {} cannot be migrated while it is attached: {why}.", volume.id))
        })
    }
}

/// The node that migrates a volume's data to `pool`, or to its own disk if that has enough free space.
fn migration_node(
    reader: &Reader<'_>,
    caller: &Caller,
    (volume, host): (&VolumeRecord, Option<&Host>),
    pool: Option<&String>,
) -> Result<String, VolumeError> {
    let mut candidates: Vec<String> = match (host, &volume.pool) {
        (Some(host), _) => vec![host.node.name.clone()],
        (None, Some(source_pool)) => reach::nodes(reader, source_pool)?,
        (None, None) => volume.host().map(str::to_owned).into_iter().collect(),
    };
    // Prefer the node that last used the volume.
    candidates.sort_by_key(|name| volume.node.as_ref() != Some(name));
    let mut why = failure!(PoolInaccessible, "no host reaches it");
    for name in candidates {
        let Some((node, _)) = reader.get::<Node>(&name)? else { continue };
        match pool {
            Some(pool) => match reach::pool_obstacle(reader, &node, pool) {
                Some(reason) => why = reason,
                None => return Ok(name),
            },
            None => match claim::take(&mut Manifest::new(reader), volume, &node) {
                Ok(()) => return Ok(name),
                Err(error) => why = error.into(),
            },
        }
    }
    let why = reach::refusal_for(caller, &why);
    Err(VolumeError::Conflict(format!("Volume {} cannot be migrated to the new backend: {why}", volume.id)))
}
