//! A volume or a snapshot as its owner sees it: with the server that has it, and with what is being done to it.

use identity::Caller;
use images::{Image, ImageId};
pub(crate) use servers::VolumeStatus as Status;
use store::{DecodeError, Reader};
use volumes::{Attachment, Kind, Shelf, Volume, kind};

/// A volume with what there is around it.
pub(crate) struct Seen {
    pub(crate) volume: Volume,
    pub(crate) status: Status,
    /// The server that has it.
    pub(crate) attachment: Option<Attachment>,
    /// The availability zone.
    pub(crate) zone: String,
    /// Its type.
    pub(crate) kind: Kind,
    /// Whether it is a backup that was asked for as incremental.
    pub(crate) is_incremental: bool,
}

impl Seen {
    pub(crate) fn of(reader: &Reader<'_>, volume: Volume) -> Result<Seen, DecodeError> {
        let attachment = reader.get::<Attachment>(&volume.id)?.map(|(attachment, _)| attachment);
        let status = Status::of(reader, &volume, attachment.as_ref());
        let zone = volumes::zone::of(reader, &volume)?;
        let kind = kind::of(reader, volume.kind)?;
        let is_incremental = match volume.shelf() {
            Shelf::Backups => {
                // What a later release has written is no reason to show nothing of it.
                let data = reader.get::<Image>(&ImageId::from_uuid(*volume.id.as_uuid())).ok().flatten();
                data.is_some_and(|(image, _)| image.layout.is_incremental)
            }
            Shelf::Volumes | Shelf::Snapshots => false,
        };
        Ok(Seen { volume, status, attachment, zone, kind, is_incremental })
    }

    /// The volume or snapshot with this id, if the caller may see it.
    pub(crate) fn find(
        reader: &Reader<'_>,
        caller: &Caller,
        named: (Shelf, &str),
    ) -> Result<Option<Seen>, DecodeError> {
        let found = volumes::visible_in(reader, caller, named)?;
        found.map(|(volume, _)| Seen::of(reader, volume)).transpose()
    }
}
