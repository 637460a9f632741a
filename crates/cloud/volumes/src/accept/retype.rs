//! Retyping volumes. If the new type uses another backend, the data is migrated there.

use auth::Caller;
use placement::Node;
use placement::claim::Manifest;
use proto::volume::state::v1::VolumeOperation;
use store::{Reader, Record};
use telemetry::Cx;

use crate::access::changeable;
use crate::backup_history::require_no_backup;
use crate::charge::recharge;
use crate::check::{backend_mismatch, require_available, require_data, require_same_encryption};
use crate::create::{Storage, storage};
use crate::fields::bytes;
use crate::operation::{self, VOLUME_RETYPE};
use crate::{ResourceKind, VolumeError, VolumeRecord, Volumes, claim, reach};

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
            let Storage { volume_type, pool } =
                storage(reader, txn, caller, Some(volume_type), volume.pool.as_deref())?;
            crate::pool::require_space(reader, pool.as_deref().filter(|_| pool != volume.pool))?;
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
                let next = VolumeRecord { pool, ..next };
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
            require_available(reader, &volume)?;
            require_no_backup(reader, &volume)?;
            require_data(&volume)?;
            let node = migration_node(reader, caller, &volume, pool.as_ref())?;
            recharge(reader, txn, &volume, &next)?;
            txn.replace(next.key(), revision, next.encode());
            let input = VolumeOperation {
                node,
                pool: pool.unwrap_or_default(),
                source_pool: volume.pool.clone().unwrap_or_default(),
                volume_type: volume.volume_type.map(|volume_type| bytes(volume_type.as_uuid())).unwrap_or_default(),
                ..VolumeOperation::default()
            };
            operation::new(cx, reader, &self.owners, volume.id, VOLUME_RETYPE, &input)?.begin(cx, txn);
            Ok(())
        })
        .await
    }
}

/// The node that migrates a volume's data to `pool`, or to its own disk if that has enough free space.
fn migration_node(
    reader: &Reader<'_>,
    caller: &Caller,
    volume: &VolumeRecord,
    pool: Option<&String>,
) -> Result<String, VolumeError> {
    let mut candidates: Vec<String> = match &volume.pool {
        Some(source_pool) => reach::nodes(reader, source_pool)?,
        None => volume.host().map(str::to_owned).into_iter().collect(),
    };
    // Prefer the node that last used the volume.
    candidates.sort_by_key(|name| volume.node.as_ref() != Some(name));
    let mut why = "no host reaches it".to_owned();
    for name in candidates {
        let Some((node, _)) = reader.get::<Node>(&name)? else { continue };
        match pool {
            Some(pool) => match reach::pool_obstacle(reader, &node, pool) {
                Some(reason) => why = reason,
                None => return Ok(name),
            },
            None => match claim::take(&mut Manifest::new(reader), volume, &node) {
                Ok(()) => return Ok(name),
                Err(error) => why = error.to_string(),
            },
        }
    }
    let why = reach::refusal_for(caller, why);
    Err(VolumeError::Conflict(format!("Volume {} cannot be migrated to the new backend: {why}", volume.id)))
}
