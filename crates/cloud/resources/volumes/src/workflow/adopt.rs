//! Executes one step of the adoption of an RBD image, on any node that reaches its pool.
//!
//! `SendStep` (call): the node executes it. `RecordStep` (store): the import has its next state. There is no undo: after
//! a failure the state remains `Adopting` or `Returning`, and the importer repeats the step or hands the image back.

use async_trait::async_trait;
use coordinator::{Advance, Effect, Step, StepCx, StepError, Workflow};
use dispatch::VERSION;
use node_spec::adoption::{Adoption, AdoptionStep};
use node_spec::pool::display_name;
use node_spec::{VolumeId, failure};
use prost::Message;
use proto::agent::v1::perform_request::Action;
use proto::volume::state::v1::VolumeAdoption;
use store::{Reader, Record, Txn};

use super::Context;
use super::step::{self, OnFailure};
use crate::attachment::{self, Attachment};
use crate::import_state::ImportState;
use crate::operation::VOLUME_IMPORT;
use crate::reach;

const NOT_ADOPTED: &str = "the volume is not being adopted";

const RECORD_FAILURE: OnFailure = OnFailure(|_, mut volume, reason| {
    if let Some(import) = &mut volume.import {
        import.failure = Some(reason.to_string());
    }
    volume
});

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(VOLUME_IMPORT, VERSION).step(SendStep(context.clone())).step(RecordStep).build(RECORD_FAILURE)
}

fn decode_step(cx: &StepCx) -> Result<AdoptionStep, StepError> {
    let input = VolumeAdoption::decode(cx.input.clone()).map_err(StepError::fatal)?;
    AdoptionStep::decode(input.step()).map_err(StepError::fatal)
}

struct SendStep(Context);

#[async_trait]
impl Step<VolumeAdoption> for SendStep {
    const NAME: &'static str = "execute the adoption step";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut VolumeAdoption) -> Result<Advance, StepError> {
        if cx.restored {
            // The import may have been reversed or committed since the backup.
            return Err(StepError::fatal(failure!(CloudRestored, "the cell was restored from a backup meanwhile")));
        }
        let (volume, _) = step::required_volume(cx).await?;
        let snapshot_of = volume.snapshot_of();
        let import = volume.import.ok_or_else(|| StepError::fatal(NOT_ADOPTED))?;
        let source = import.source.ok_or_else(|| StepError::fatal(NOT_ADOPTED))?;
        let pool = volume.pool.unwrap_or_default();
        let id = volume.id;
        let connected = self.0.sessions.all();
        // A lost node must not prolong the downtime. If it returns with the command, the image's metadata fences that.
        if !connected.contains(&state.node) {
            state.node = cx.view.read(|reader| choose_node(reader, &connected, id, &pool)).await??;
            return Ok(Advance::Again(Txn::new()));
        }
        // A staged server's attachment exists already. Any other is created after this operation.
        let next_epoch = cx.view.read(|reader| match reader.entry(&Attachment::key_of(&id)) {
            Some(_) => attachment::epoch(reader, id),
            None => cx.created.as_u64(),
        });
        let attachment_epoch = next_epoch.await?.saturating_sub(1);
        let step = decode_step(cx)?;
        let adoption = Adoption {
            step,
            id: import.adoption,
            volume: id,
            pool,
            source,
            gib: volume.gib,
            snapshot_of,
            attachment_epoch,
        };
        let command = Action::AdoptVolume((&adoption).into());
        dispatch::send(&self.0.sessions, cx, &state.node, id, command).await?.done_or_fail(cx)?;
        Ok(Advance::nothing())
    }
}

/// Spreads volumes over the nodes by their ids, so the node that has probed an image usually adopts it.
fn choose_node(reader: &Reader<'_>, connected: &[String], volume: VolumeId, pool: &str) -> Result<String, StepError> {
    let first = volume.as_uuid().as_u128().checked_rem(connected.len() as u128).unwrap_or(0) as usize;
    for node in connected.iter().cycle().skip(first).take(connected.len()) {
        if reach::has_access(reader, node, pool)? {
            return Ok(node.clone());
        }
    }
    let name = display_name(pool);
    if reach::nodes(reader, pool)?.is_empty() {
        return Err(StepError::fatal(failure!(
            PoolInaccessible,
            "no node reaches the pool {name}. Add it to volume.openstack_pools, install the packages ceph-common and \
             qemu-block-extra, and restart the agents"
        )));
    }
    let reason = failure!(HostUnreachable, "no node that reaches the pool {name} is connected");
    Err(StepError::retry(reason))
}

struct RecordStep;

#[async_trait]
impl Step<VolumeAdoption> for RecordStep {
    const NAME: &'static str = "record the owner";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, state: &mut VolumeAdoption) -> Result<Advance, StepError> {
        let (mut volume, revision) = step::required_volume(cx).await?;
        let import = volume.import.as_mut().ok_or_else(|| StepError::fatal(NOT_ADOPTED))?;
        match decode_step(cx)? {
            AdoptionStep::Probe | AdoptionStep::HandBack => import.state = ImportState::Verified,
            AdoptionStep::Adopt => {
                import.state = ImportState::Adopted;
                // With a node it has data, and is never created. An earlier node is that of its stopped server.
                volume.node.get_or_insert_with(|| state.node.clone());
            }
            AdoptionStep::LeavePlaceholder => volume.import = None,
        }
        Ok(Advance::Done(step::save(&volume, revision)))
    }
}
