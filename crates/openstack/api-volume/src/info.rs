//! A volume or a snapshot as its owner sees it: with its attachment and its derived status.

use api::Fault;
use auth::Caller;
use images::verify::Condition;
use images::{Image, ImageId};
use store::{DecodeError, Reader};
use volumes::{Attachment, Change, ResourceKind, VolumeRecord, VolumeStatus, VolumeType, volume_type};

use crate::{BlockStorage, fault};

/// A volume with its related records.
pub(crate) struct VolumeInfo {
    pub(crate) volume: VolumeRecord,
    pub(crate) status: VolumeStatus,
    /// Its attachment.
    pub(crate) attachment: Option<Attachment>,
    /// The availability zone.
    pub(crate) zone: String,
    /// Its type.
    pub(crate) volume_type: VolumeType,
    /// Whether it is a backup that was requested as incremental.
    pub(crate) is_incremental: bool,
    /// The condition of a backup's stored data.
    pub(crate) condition: Option<Condition>,
}

impl VolumeInfo {
    pub(crate) fn of(reader: &Reader<'_>, volume: VolumeRecord) -> Result<VolumeInfo, DecodeError> {
        let attachment = reader.get::<Attachment>(&volume.id)?.map(|(attachment, _)| attachment);
        let status = VolumeStatus::of(reader, &volume, attachment.as_ref());
        let zone = volumes::zone::of(reader, &volume)?;
        // Clients wait for the new type to appear, and then expect the data in its backend.
        let previous_type =
            if status == VolumeStatus::Retyping { volume_type::before_retype(reader, volume.id)? } else { None };
        let volume_type = previous_type.map_or_else(|| volume_type::of(reader, volume.volume_type), Ok)?;
        let is_incremental = match volume.resource_kind() {
            ResourceKind::Backups => {
                // An image record that only a later release can read must not hide the backup.
                let data = reader.get::<Image>(&ImageId::from_uuid(*volume.id.as_uuid())).ok().flatten();
                data.is_some_and(|(image, _)| image.layout.is_incremental)
            }
            ResourceKind::Volumes | ResourceKind::Snapshots => false,
        };
        let condition = volume.as_backup().and_then(|_| volumes::content::condition(reader, &volume));
        Ok(VolumeInfo { volume, status, attachment, zone, volume_type, is_incremental, condition })
    }

    /// Cinder's status of a running migration, or else the result of the last retype that migrated the data.
    pub(crate) fn migration_status(&self) -> Option<&'static str> {
        if matches!(self.status, VolumeStatus::Retyping | VolumeStatus::Migrating) {
            return Some("migrating");
        }
        self.volume.as_volume()?.retype_succeeded.map(|succeeded| if succeeded { "success" } else { "error" })
    }
}

impl BlockStorage {
    /// The volume, snapshot or backup with this id, if the caller may see it.
    pub(crate) async fn find(&self, caller: &Caller, (kind, id): (ResourceKind, &str)) -> Result<VolumeInfo, Fault> {
        let found = self.volumes.read(|reader| {
            let found = volumes::visible_in(reader, caller, (kind, id))?;
            found.map(|(volume, _)| VolumeInfo::of(reader, volume)).transpose()
        });
        found.await??.ok_or_else(|| fault::missing(kind, id))
    }

    /// Applies `change` to it.
    pub(crate) async fn update(
        &self,
        caller: &Caller,
        named: (ResourceKind, &str),
        change: Change,
    ) -> Result<(), Fault> {
        self.volumes.update(caller, named, |_| Ok(change.clone())).await.map(drop).map_err(fault::volume)
    }
}
