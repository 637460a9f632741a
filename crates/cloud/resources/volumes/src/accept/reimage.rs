//! Replacing the content of a volume with an image.

use auth::Caller;
use proto::volume::state::v1::VolumeOperation;
use store::Record;
use telemetry::Cx;

use crate::access::changeable;
use crate::backup_history::require_no_backup;
use crate::check::require_available;
use crate::create::{origin, usable};
use crate::operation::{self, VOLUME_REIMAGE};
use crate::{Attachment, ResourceKind, VolumeError, Volumes};
use store::fields::bytes;

impl Volumes {
    /// Accepts a request to overwrite a detached volume with `image`. A volume without data needs no operation.
    pub async fn reimage(&self, cx: &Cx, caller: &Caller, volume: &str, image: &str) -> Result<(), VolumeError> {
        self.decide(cx, |reader, txn| {
            let (volume, revision) = changeable(reader, caller, (ResourceKind::Volumes, volume))?;
            require_available(reader, &volume)?;
            require_no_backup(reader, &volume)?;
            let (image, image_revision) = usable(reader, caller, &volume.project, image)?;
            let origin = origin(&image, volume.gib)?;
            images::needed::need(&image, image_revision, txn);
            if volume.node.is_none() {
                txn.absent(Attachment::key_of(&volume.id));
                txn.replace(volume.key(), revision, volume.reimaged(origin, cx.world().wall()).encode());
                return Ok(());
            }
            // Written, so that a concurrent request that read the volume conflicts.
            txn.replace(volume.key(), revision, volume.encode());
            let input = VolumeOperation { image: bytes(image.id.as_uuid()), ..VolumeOperation::default() };
            operation::new(cx, reader, &self.owners, volume.id, VOLUME_REIMAGE, &input)?.begin(cx, txn);
            Ok(())
        })
        .await
    }
}
