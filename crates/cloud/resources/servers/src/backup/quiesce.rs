//! The steps before and after the copies of a server's disks, and the end of their operation.
//!
//! Several disks are of one moment only if the guest was paused throughout. The node reports that with the release.

use async_trait::async_trait;
use bytes::Bytes;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, UndoableStep};
use dispatch::OperationRequest;
use images::{DiskFormat, Image, ImageId, needed};
use node_spec::{Failure, FailureCode, Hardware, QuiesceId};
use proto::agent::v1::QuiesceRequest;
use proto::compute::state::v1::{ServerImageOperation, ServerImageState};
use store::{Reader, Record, Txn};

use super::step::{Input, release_root_image};
use crate::operation::ASSEMBLE_IMAGE;
use crate::own_disks;
use crate::server::{Server, Task};
use crate::step::{self, Context};
use store::fields::bytes;

/// How often the disks are captured before a backup fails.
const ATTEMPTS_MAX: u32 = 3;
const NOT_HELD: &str = "the server did not stay quiesced while its disks were copied";

/// The server's node and the request to quiesce it; `None` if its only disk can only be copied as it is.
fn request(
    reader: &Reader<'_>,
    input: &Input,
    state: &ServerImageState,
) -> Result<Option<(String, QuiesceRequest)>, StepError> {
    let found = reader.get::<Server>(&input.server)?.and_then(|(server, _)| Some((server.node.clone()?, server)));
    let (node, server) = found.ok_or_else(|| StepError::refused("the server is on no node"))?;
    let has_root_file = own_disks::has_root_file(reader, &server)?;
    let hardware = Hardware::from_properties(&server.content.hardware).unwrap_or_default();
    let request = QuiesceRequest {
        guest: bytes(server.id.as_uuid()),
        id: state.quiesce.clone(),
        freezes: hardware.agent,
        requires_freeze: hardware.requires_quiesce,
        pauses: input.list_existing(reader).len() + usize::from(has_root_file) > 1,
        ends_with_copy: has_root_file,
        ..QuiesceRequest::default()
    };
    // The release makes the node save the guest's TPM state and UEFI variables.
    let saves_firmware_state = input.stored.is_server_snapshot && hardware.security.has_state();
    Ok((request.freezes || saves_firmware_state || is_essential(&request)).then_some((node, request)))
}

/// Whether the copies are useless unless the quiesce holds.
fn is_essential(request: &QuiesceRequest) -> bool {
    request.pauses || request.requires_freeze
}

/// Begins an attempt.
pub(super) struct QuiesceGuest(pub(super) Context);

#[async_trait]
impl UndoableStep<ServerImageState> for QuiesceGuest {
    const NAME: &'static str = "quiesce the guest";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut ServerImageState) -> Result<Advance, StepError> {
        let (input, world) = (Input::of(cx)?, cx.cx.world());
        if state.quiesce.is_empty() {
            // The ids are journalled first. Each attempt has its own image, so that no late upload is mistaken for its own.
            let mut txn = Txn::new();
            let (server, _) = step::required_server(cx).await?;
            if cx.view.read(|reader| own_disks::has_root_file(reader, &server)).await?? {
                let image = needed::new_retained(ImageId::random(world), DiskFormat::Qcow2, world.wall());
                state.root_image = bytes(image.id.as_uuid());
                txn.create(image.key(), Image { protected: true, ..image }.encode());
            }
            (state.quiesce, state.handled) = (bytes(QuiesceId::random(world).as_uuid()), 0);
            return Ok(Advance::Again(txn));
        }
        if let Some((node, request)) = cx.view.read(|reader| request(reader, &input, state)).await??
            && let Err(reason) = dispatch::quiesce(&self.0.sessions, cx, &node, &request).await?
            && is_essential(&request)
        {
            return Err(dispatch::retry_during_restart(cx, StepError::refused(reason)));
        }
        Ok(Advance::nothing())
    }

    async fn undo(&self, cx: &StepCx, state: &mut ServerImageState) -> Result<Advance, StepError> {
        let input = Input::of(cx)?;
        if !state.quiesce.is_empty()
            && let Ok(Some((node, request))) = cx.view.read(|reader| request(reader, &input, state)).await?
        {
            dispatch::unquiesce(&self.0.sessions, cx, &node, &request).await?;
        }
        let released = cx.view.read(|reader| {
            let mut txn = Txn::new();
            release_root_image(reader, &state.root_image, &mut txn).map(|()| txn)
        });
        let txn = released.await??;
        (state.quiesce, state.root_image) = (Bytes::new(), Bytes::new());
        state.failed_attempts += 1;
        Ok(Advance::Done(txn))
    }
}

/// Ends an attempt.
pub(super) struct ReleaseGuest {
    pub(super) context: Context,
    /// The position of [`QuiesceGuest`], if the copies can be repeated.
    pub(super) repeat_from: Option<usize>,
}

#[async_trait]
impl Step<ServerImageState> for ReleaseGuest {
    const NAME: &'static str = "release the guest";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut ServerImageState) -> Result<Advance, StepError> {
        let input = Input::of(cx)?;
        let Some((node, request)) = cx.view.read(|reader| request(reader, &input, state)).await?? else {
            return Ok(Advance::nothing());
        };
        if dispatch::unquiesce(&self.context.sessions, cx, &node, &request).await? || !is_essential(&request) {
            return Ok(Advance::nothing());
        }
        let resume = self.repeat_from.filter(|_| state.failed_attempts + 1 < ATTEMPTS_MAX);
        Err(StepError::Failed { reason: Failure::new(FailureCode::QuiesceLost, NOT_HELD), clean: true, resume })
    }
}

/// Frees the server, and starts the operation that completes or deletes the image.
pub(super) struct StartAssembly;

#[async_trait]
impl Conclusion<ServerImageState> for StartAssembly {
    async fn ended(
        &self,
        cx: &StepCx,
        state: &ServerImageState,
        outcome: &Outcome,
        _times: &[StepTime],
    ) -> Result<Txn, StepError> {
        let Input { server, image, stored, .. } = Input::of(cx)?;
        let failure = match outcome {
            Outcome::Succeeded => Failure::default(),
            Outcome::Failed(reason) => reason.reworded(format!("the disks could not be copied: {reason}")),
        };
        let (failure, cause) = failure.into_fields();
        let input = ServerImageOperation { root_image: state.root_image.clone(), failure, cause, ..stored };
        let started = cx.view.read(|reader| {
            let mut txn = Txn::new();
            if let Some((mut server, revision)) = reader.get::<Server>(&server)? {
                (server.task, server.updated) =
                    (server.task.filter(|task| *task == Task::Deleting), cx.cx.world().wall());
                txn.replace(server.key(), revision, server.encode());
            }
            OperationRequest::new(ASSEMBLE_IMAGE, image, &input).follow_up(cx, reader)?.begin(&cx.cx, &mut txn);
            Ok::<_, StepError>(txn)
        });
        started.await?
    }
}
