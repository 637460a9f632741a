//! Lookups and checks that the operations on whole servers share.

use coordinator::{StepCx, StepError};
use images::{Image, ImageId, Status, needed};
use node_spec::failure;
use prost::Message;
use proto::compute::state::v1::ServerImageOperation;
use store::{Reader, Record, Revision, Txn};
use volumes::{VolumeId, VolumeRecord};

use crate::backup_manifest::BackupManifest;
use crate::firmware_state;
use crate::server::ServerId;
use store::fields::uuid;

/// The copies of volumes that one transaction changes or requires.
pub(super) const COPIES_PER_TXN: usize = 24;

/// A volume, and the id of its backup or snapshot.
#[derive(Clone, Copy, Debug)]
pub(super) struct VolumeCopy {
    pub(super) volume: VolumeId,
    pub(super) copy: VolumeId,
}

/// The input of an operation.
pub(super) struct Input {
    pub(super) server: ServerId,
    pub(super) image: ImageId,
    /// The last one is `root`, if there is one.
    pub(super) volumes: Vec<VolumeCopy>,
    /// The local root disk, whose backup becomes the data of the image.
    pub(super) root: Option<VolumeCopy>,
    pub(super) stored: ServerImageOperation,
}

impl Input {
    pub(super) fn of(cx: &StepCx) -> Result<Input, StepError> {
        let stored = ServerImageOperation::decode(cx.input.clone()).map_err(StepError::fatal)?;
        let id = |bytes: &bytes::Bytes| uuid(bytes).map_err(StepError::fatal);
        let mut volumes = Vec::new();
        // An upload replaces the backup of a root disk that has remained a file.
        let root = stored.root.as_ref().filter(|_| stored.root_image.is_empty());
        for it in stored.volumes.iter().chain(root) {
            let (volume, copy) = (VolumeId::from_uuid(id(&it.volume)?), VolumeId::from_uuid(id(&it.copy)?));
            volumes.push(VolumeCopy { volume, copy });
        }
        let (server, image) = (ServerId::from_uuid(id(&stored.server)?), ImageId::from_uuid(id(&stored.image)?));
        let root = volumes.last().copied().filter(|_| root.is_some());
        Ok(Input { server, image, volumes, root, stored })
    }

    /// The volumes, without a root disk whose adoption was refused.
    pub(super) fn list_existing(&self, reader: &Reader<'_>) -> &[VolumeCopy] {
        let lacks_root = self.root.is_some_and(|root| reader.entry(&VolumeRecord::key_of(&root.volume)).is_none());
        &self.volumes[..self.volumes.len() - usize::from(lacks_root)]
    }

    /// Adds to `txn` a copy of the server's TPM state and UEFI variables for the image, unless that was deleted.
    pub(super) fn copy_firmware_state(&self, reader: &Reader<'_>, txn: &mut Txn) -> Result<(), StepError> {
        if let Some((manifest, revision)) = reader.get::<BackupManifest>(&self.image)? {
            // Written, so that a concurrent deletion of the image sees the copy.
            txn.replace(manifest.key(), revision, manifest.encode());
            firmware_state::copy(reader, self.server, firmware_state::id_in_backup(self.image), txn)?;
        }
        Ok(())
    }

    /// The image, while it awaits the operation.
    pub(super) fn queued_image(&self, reader: &Reader<'_>) -> Result<(Image, Revision), StepError> {
        let found = reader.get::<Image>(&self.image)?;
        let queued = found.filter(|(image, _)| image.status == Status::Queued && !needed::is_retained(image));
        queued.ok_or_else(|| {
            StepError::refused(failure!(ImageReplaced, "the image was deleted, or has received other data"))
        })
    }
}

/// A volume that is to be copied.
pub(super) fn source(reader: &Reader<'_>, volume: VolumeId) -> Result<(VolumeRecord, Revision), StepError> {
    reader
        .get::<VolumeRecord>(&volume)?
        .ok_or_else(|| StepError::refused(format!("the volume {volume} no longer exists")))
}

/// The name of a volume's copy.
pub(super) fn copy_name(image: &Image, noun: &str) -> String {
    format!("{noun} for {}", image.name.as_deref().unwrap_or_default()).chars().take(255).collect()
}

/// Whether an operation creates or deletes this backup or snapshot.
pub(super) fn is_busy(reader: &Reader<'_>, copy: VolumeId) -> bool {
    coordinator::record::running(reader, &copy.to_string()).is_some()
}

/// Fails unless the copy of a volume, which is not busy, has its data.
pub(super) fn require_copied(reader: &Reader<'_>, it: VolumeCopy) -> Result<(VolumeRecord, Revision), StepError> {
    let reason = match reader.get::<VolumeRecord>(&it.copy)? {
        Some((copy, revision)) if !copy.is_failed_copy && copy.fault.is_none() => return Ok((copy, revision)),
        Some((copy, _)) => copy.fault.unwrap_or_default(),
        None => "its copy was deleted".into(),
    };
    Err(StepError::refused(reason.reworded(format!("the volume {} could not be copied: {reason}", it.volume))))
}

/// Repeats `read` after each commit until it has a result.
pub(crate) async fn wait_for<T>(
    cx: &StepCx,
    read: impl Fn(&Reader<'_>) -> Result<Option<T>, StepError>,
) -> Result<T, StepError> {
    loop {
        let (seen, found) = cx.view.read(|reader| (reader.revision(), read(reader))).await?;
        if let Some(found) = found? {
            return Ok(found);
        }
        cx.end_turn();
        cx.view.advanced(seen).await;
    }
}

/// Adds to `txn` that the retained image with a root disk may be collected.
pub(super) fn release_root_image(reader: &Reader<'_>, id: &bytes::Bytes, txn: &mut Txn) -> Result<(), StepError> {
    if let Some((image, revision)) = root_image(reader, id)?.filter(|(image, _)| image.protected) {
        txn.replace(image.key(), revision, Image { protected: false, ..image }.encode());
    }
    Ok(())
}

/// The retained image with this id, which may be empty.
pub(super) fn root_image(reader: &Reader<'_>, id: &bytes::Bytes) -> Result<Option<(Image, Revision)>, StepError> {
    let Ok(id) = uuid(id) else { return Ok(None) };
    Ok(reader.get::<Image>(&ImageId::from_uuid(id))?)
}
