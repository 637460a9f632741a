//! Uploads a server's disk as an image: the node exports and uploads, then the server is free again.
//!
//! The image record exists and is queued since the request was accepted; it turns active when its content is durable.
//! A snapshot that cannot be made leaves the record to its owner, still queued, and the action says why.

use async_trait::async_trait;
use coordinator::{Advance, Effect, Step, StepCx, StepError, Workflow};
use images::{DiskFormat, Image, ImageId, Status, needed};
use proto::agent::v1::{Snapshot as SnapshotOrder, perform_request::Act};
use proto::compute::state::v1::ServerWorkState;
use proto::volume::state::v1::VolumeWork;
use store::{DecodeError, Reader, Record, Revision, Txn};
use volumes::Volume;

use super::Context;
use super::common;
use super::power::ActionConclusion;
use super::volume::upload;
use crate::operation::{SNAPSHOT, VERSION};

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<ServerWorkState>>> = vec![Box::new(Upload(context.clone())), Box::new(Free)];
    Workflow::new(SNAPSHOT, VERSION, 2, steps, ActionConclusion)
}

struct Upload(Context);

#[async_trait]
impl Step<ServerWorkState> for Upload {
    fn name(&self) -> &'static str {
        "upload the disk"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        let Some((server, _)) = common::server(cx).await? else {
            return Err(StepError::refused("the server is gone"));
        };
        let Some(node) = server.node.clone() else {
            return Err(StepError::refused("the server is on no node"));
        };
        let (image, id) = (common::asked(cx)?.image, server.id);
        let root = match server.boots_from_volume() {
            true => cx.view.read(|reader| common::attached(reader, id)).await??,
            false => Vec::new(),
        };
        let Some((root, _)) = root.into_iter().find(|(attachment, _)| attachment.is_root) else {
            common::order_unless_fenced(&self.0, cx, &node, Act::Snapshot(SnapshotOrder { image })).await?.tried(cx)?;
            return Ok(Advance::nothing());
        };
        let found = cx.view.read(|reader| reader.get::<Volume>(&root.volume)).await??;
        let (volume, _) = found.ok_or_else(|| StepError::refused("the volume that it boots from is gone"))?;
        if volume.sealed.is_some() {
            return Err(StepError::refused("the volume that it boots from is encrypted, and images are not"));
        }
        let asked = VolumeWork { image, format: DiskFormat::Qcow2.name().to_owned(), ..VolumeWork::default() };
        upload::send(&self.0, cx, &volume, asked).await?;
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        // Reached only when the server is being deleted; a finished image stays its owner's.
        Ok(Advance::nothing())
    }
}

/// The most backups that one new one replaces.
const REPLACED_MAX: usize = 16;

/// The backups of the same server and type as `newest` beyond the last `keep`.
fn replaced(reader: &Reader<'_>, newest: ImageId, keep: usize) -> Result<Vec<(Image, Revision)>, DecodeError> {
    let Some((newest, _)) = reader.get::<Image>(&newest)? else { return Ok(Vec::new()) };
    let is_alike = |other: &Image| {
        let same = |name: &&str| other.properties.get(*name) == newest.properties.get(*name);
        other.owner == newest.owner
            && matches!(other.status, Status::Active(_))
            && ["image_type", "instance_uuid", "backup_type"].iter().all(same)
    };
    let mut all: Vec<_> = reader.all::<Image>().filter_map(Result::ok).filter(|(image, _)| is_alike(image)).collect();
    all.sort_by_key(|(image, _)| std::cmp::Reverse((image.id == newest.id, image.created)));
    Ok(all.into_iter().skip(keep).filter(|(image, _)| !image.protected).take(REPLACED_MAX).collect())
}

struct Free;

#[async_trait]
impl Step<ServerWorkState> for Free {
    fn name(&self) -> &'static str {
        "free the server"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        let Some((mut server, revision)) = common::server(cx).await? else {
            return Err(StepError::fatal("the server is gone"));
        };
        (server.task, server.updated) = (None, cx.cx.world().wall());
        let mut txn = Txn::new();
        txn.replace(server.key(), revision, server.encode());
        let asked = common::asked(cx)?;
        if let Some(keep) = asked.keep {
            let newest = ImageId::from_uuid(crate::fields::uuid(&asked.image).map_err(StepError::fatal)?);
            for (image, revision) in cx.view.read(|reader| replaced(reader, newest, keep as usize)).await?? {
                txn.replace(image.key(), revision, needed::given_up(image, server.updated).encode());
            }
        }
        Ok(Advance::Done(txn))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}
