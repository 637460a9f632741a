//! Uploads a server's disk as an image: the node exports and uploads, then the server is free again.
//!
//! The image record exists and is queued since the request was accepted; it turns active when its content is durable.
//! A snapshot that cannot be made leaves the record to its owner, still queued, and the action says why.

use async_trait::async_trait;
use coordinator::{Advance, Effect, Step, StepCx, StepError, Workflow};
use images::DiskFormat;
use proto::agent::v1::{Snapshot as SnapshotOrder, perform_request::Act};
use proto::compute::state::v1::ServerWorkState;
use proto::volume::state::v1::VolumeWork;
use store::{Record, Txn};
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
            common::order(&self.0, cx, &node, Act::Snapshot(SnapshotOrder { image })).await?.tried(cx)?;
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
        Ok(Advance::Done(txn))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}
