//! A volume or a snapshot as its owner sees it: with its attachment and its derived status.

use auth::Caller;
use images::{Image, ImageId};
pub(crate) use servers::VolumeStatus as Status;
use store::{DecodeError, Reader};
use volumes::{Attachment, ResourceKind, Volume, VolumeType, volume_type};

/// A volume with its related records.
pub(crate) struct VolumeInfo {
    pub(crate) volume: Volume,
    pub(crate) status: Status,
    /// Its attachment.
    pub(crate) attachment: Option<Attachment>,
    /// The availability zone.
    pub(crate) zone: String,
    /// Its type.
    pub(crate) volume_type: VolumeType,
    /// Whether it is a backup that was requested as incremental.
    pub(crate) is_incremental: bool,
}

impl VolumeInfo {
    pub(crate) fn of(reader: &Reader<'_>, volume: Volume) -> Result<VolumeInfo, DecodeError> {
        let attachment = reader.get::<Attachment>(&volume.id)?.map(|(attachment, _)| attachment);
        let status = Status::of(reader, &volume, attachment.as_ref());
        let zone = volumes::zone::of(reader, &volume)?;
        let volume_type = volume_type::of(reader, volume.volume_type)?;
        let is_incremental = match volume.resource_kind() {
            ResourceKind::Backups => {
                // An image record that only a later release can read must not hide the backup.
                let data = reader.get::<Image>(&ImageId::from_uuid(*volume.id.as_uuid())).ok().flatten();
                data.is_some_and(|(image, _)| image.layout.is_incremental)
            }
            ResourceKind::Volumes | ResourceKind::Snapshots => false,
        };
        Ok(VolumeInfo { volume, status, attachment, zone, volume_type, is_incremental })
    }

    /// The volume or snapshot with this id, if the caller may see it.
    pub(crate) fn find(
        reader: &Reader<'_>,
        caller: &Caller,
        named: (ResourceKind, &str),
    ) -> Result<Option<VolumeInfo>, DecodeError> {
        let found = volumes::visible_in(reader, caller, named)?;
        found.map(|(volume, _)| VolumeInfo::of(reader, volume)).transpose()
    }
}
