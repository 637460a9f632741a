//! Uploads a server's disk as an image: the node exports and uploads it, then the server's task is cleared.
//!
//! The image record has been queued since the request was accepted; it becomes active when its content is durable. A
//! failed snapshot leaves the record queued for its owner, and the action records why.

use async_trait::async_trait;
use coordinator::{Advance, Effect, Step, StepCx, StepError, Workflow};
use dispatch::VERSION;
use images::{DiskFormat, Image, ImageId, ImageList, Part, SortOrder, Status, Visibility, needed};
use node_spec::failure;
use proto::agent::v1::perform_request::Action;
use proto::agent::v1::{QuiesceRequest, Snapshot as SnapshotCommand};
use proto::compute::state::v1::ServerOperationState;
use proto::volume::state::v1::VolumeOperation;
use store::{DecodeError, Reader, Record, Revision, Txn};
use volumes::quiesce::while_frozen;
use volumes::workflow::upload;
use volumes::{ServerLookup, VolumeRecord};

use super::ActionConclusion;
use crate::lookup::ServerRecords;
use crate::operation::SNAPSHOT;
use crate::server::Server;
use crate::server::ServerId;
use crate::step::{self, Context};
use store::fields::bytes;

pub(crate) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(SNAPSHOT, VERSION).step(Upload(context.clone())).step(ClearTask).build(ActionConclusion)
}

/// Nothing to undo: only a deletion of the server aborts it; its owner retains a finished image.
struct Upload(Context);

#[async_trait]
impl Step<ServerOperationState> for Upload {
    const NAME: &'static str = "upload the disk";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let (server, node) = step::placed_server(cx).await?;
        let image = step::input(cx)?.image;
        let upload = async {
            if upload_root_volume(&self.0, cx, &server).await? {
                return Ok(());
            }
            let command = Action::Snapshot(SnapshotCommand { image });
            step::send_unless_fenced(&self.0, cx, &node, command).await?.done_or_fail(cx).map(drop)
        };
        // Only the copy of a disk on the node ends the freeze by itself.
        let request = cx.view.read(|reader| freeze_request(cx, reader, server.id)).await??;
        match request.filter(|_| server.has_local_root()) {
            Some(request) => while_frozen(&self.0.volumes(), cx, (&node, &request), Box::pin(upload)).await?,
            None => upload.await?,
        }
        Ok(Advance::nothing())
    }
}

/// Uploads the root disk of `server` as the operation's image, if that disk is a volume. Returns whether it is.
pub(crate) async fn upload_root_volume(context: &Context, cx: &StepCx, server: &Server) -> Result<bool, StepError> {
    let attached = cx.view.read(|reader| step::attached(reader, server.id)).await??;
    let Some((root, _)) = attached.into_iter().find(|(attachment, _)| attachment.is_root) else { return Ok(false) };
    let found = cx.view.read(|reader| reader.get::<VolumeRecord>(&root.volume)).await??;
    let (volume, _) = found.ok_or_else(|| {
        StepError::refused(failure!(BootVolumeNotFound, "the volume that it boots from no longer exists"))
    })?;
    if volume.encryption.is_some() {
        return Err(StepError::refused(failure!(
            BootVolumeEncrypted,
            "the volume that it boots from is encrypted, and images are not"
        )));
    }
    let image = step::input(cx)?.image;
    let input = VolumeOperation { image, format: DiskFormat::Qcow2.name().to_owned(), ..VolumeOperation::default() };
    upload::send(&context.volumes(), cx, &volume, input).await?;
    Ok(true)
}

/// The request to freeze the server until the copy of its disk has started; `None` if it cannot be frozen.
fn freeze_request(cx: &StepCx, reader: &Reader<'_>, id: ServerId) -> Result<Option<QuiesceRequest>, DecodeError> {
    let guest = ServerRecords.freezable_guest(reader, id.guest())?;
    Ok(guest.map(|guest| QuiesceRequest {
        guest: bytes(id.as_uuid()),
        id: bytes(cx.operation.as_uuid()),
        freezes: true,
        requires_freeze: guest.requires_freeze,
        ends_with_copy: true,
        ..QuiesceRequest::default()
    }))
}

/// Maximum number of backups that a new one rotates out.
const REPLACED_MAX: usize = 16;

/// The backups of the same server and type as `newest`, except the latest `keep`.
pub(crate) fn replaced(
    reader: &Reader<'_>,
    newest: ImageId,
    keep: usize,
) -> Result<Vec<(Image, Revision)>, DecodeError> {
    let Some((newest, _)) = reader.get::<Image>(&newest)? else { return Ok(Vec::new()) };
    let is_alike = |other: &Image| {
        let same = |name: &&str| other.properties.get(*name) == newest.properties.get(*name);
        !other.is_automatic()
            && matches!(other.status, Status::Active(_))
            && ["image_type", "instance_uuid", "backup_type"].iter().all(same)
    };
    let parts: Vec<_> =
        Visibility::ALL.iter().map(|visibility| Part::Owned(newest.owner.clone(), *visibility)).collect();
    let mut all = Vec::new();
    for hidden in [false, true] {
        let owned = ImageList { parts: parts.clone(), hidden, name: None };
        for image in owned.in_order(reader, SortOrder::default(), None).filter(is_alike) {
            all.extend(reader.get::<Image>(&image.id)?);
        }
    }
    // A backup from the recycle bin has the revision of its restore, and would displace newer ones.
    let has_restored = all.iter().any(|(image, _)| images::deleted::was_restored(reader, image));
    all.sort_by_key(|(image, _)| {
        std::cmp::Reverse((
            image.id == newest.id,
            (!has_restored).then(|| store_format::mark::creation_order(reader, &image.key(), image.created)),
            image.created.sort_key(),
        ))
    });
    let mut good = 0;
    let mut surplus = Vec::new();
    for (image, revision) in all {
        // A backup whose data is lost never displaces a good one.
        if good < keep {
            good += usize::from(crate::backup_manifest::find_loss(reader, image.id)?.is_none());
        } else if !image.protected && surplus.len() < REPLACED_MAX {
            surplus.push((image, revision));
        }
    }
    Ok(surplus)
}

struct ClearTask;

#[async_trait]
impl Step<ServerOperationState> for ClearTask {
    const NAME: &'static str = "clear server task";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let (mut server, revision) = step::server(cx)
            .await?
            .ok_or_else(|| StepError::fatal(failure!(ServerNotFound, "the server no longer exists")))?;
        (server.task, server.updated) = (None, cx.cx.world().wall());
        let mut txn = Txn::new();
        txn.replace(server.key(), revision, server.encode());
        let input = step::input(cx)?;
        if let Some(keep) = input.keep {
            let newest = ImageId::from_uuid(store::fields::uuid(&input.image).map_err(StepError::fatal)?);
            for (image, revision) in cx.view.read(|reader| replaced(reader, newest, keep as usize)).await?? {
                txn.replace(image.key(), revision, needed::disowned(image, server.updated).encode());
            }
        }
        Ok(Advance::Done(txn))
    }
}
