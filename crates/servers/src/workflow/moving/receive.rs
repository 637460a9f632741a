//! Has the destination make the guest, held and without its ports. Until it is taken it cannot run, so a destination that says nothing
//! any more can be left: it is told to remove it when it is back.

use async_trait::async_trait;
use coordinator::{Advance, Effect, Step, StepCx, StepError};
use node_spec::{Arrival, GuestSpec, Power, Stand};
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::agent::v1::{self as wire, perform_request::Act};
use proto::compute::state::v1::MoveState;
use store::Txn;

use super::{Moving, carried, power};
use crate::fields::bytes;
use crate::guest;
use crate::migration::{Stage, Way};
use crate::workflow::boot::disks;
use crate::workflow::common::{self, OrderOutcome};
use crate::workflow::{Context, clear};

pub(super) struct Receive(pub(super) Context);

impl Receive {
    /// What only the source knows of the guest.
    async fn described(
        &self,
        cx: &StepCx,
        moving: &Moving,
        source: &str,
    ) -> Result<wire::DescribeGuestResponse, StepError> {
        let failed = |reason: String| StepError::Failed { reason, clean: !cx.maybe_sent, resume: None };
        let target =
            common::agent(&self.0, cx, source).await.ok_or_else(|| failed(format!("the node {source} is away")))?;
        let mut client = AgentServiceClient::new(cx.peers.channel(&target, &cx.cx));
        let told = client.describe_guest(wire::DescribeGuestRequest { guest: bytes(moving.server.id.as_uuid()) }).await;
        told.map(tonic::Response::into_inner).map_err(rpc::Error::from).map_err(|error| match error.verdict {
            rpc::Verdict::No => failed(error.reason),
            rpc::Verdict::NotNow | rpc::Verdict::Unknown => StepError::Retry { reason: error.reason, unknown: false },
        })
    }

    async fn order(&self, cx: &StepCx, moving: &Moving, state: &MoveState) -> Result<Act, StepError> {
        // A disk grows when it has arrived; one that has grown goes back as it was before.
        let server = if moving.is_revert() { moving.next(state) } else { moving.with_disk(state) };
        let password = super::asked(cx)?.admin_password;
        let built = cx.view.read(|reader| guest::build_as(reader, server.clone(), &password)).await?;
        let mut order = built.map_err(StepError::fatal)?;
        disks::borrow(&self.0, cx, (server.id, &state.to), &mut order).await?;
        let mut spec = GuestSpec::try_from(order.spec.take().unwrap_or_default()).map_err(StepError::fatal)?;
        let is_live = moving.migration.way == Way::Live;
        let mut arrival = Arrival {
            key: state.key.clone(),
            power: if is_live { power(state) } else { Power::Off },
            hardware: String::new(),
            volumes: carried(state),
        };
        if moving.sends(state) {
            let told = self.described(cx, moving, &state.from).await?;
            // What its system has read of its config drive stays true.
            (spec.config_drive, spec.meta_data, spec.network_data) =
                (told.config_drive, told.meta_data, told.network_data);
            arrival.hardware = told.hardware;
        }
        for volume in spec.volumes.iter_mut().filter(|volume| arrival.volumes.contains(&volume.id)) {
            (volume.fresh, volume.image, volume.copy_of) = (true, None, None);
            // A guest that runs sends what it sees, and that is encrypted anew; else the bytes go as they are stored.
            volume.encryption.iter_mut().for_each(|how| how.seals = is_live);
        }
        (spec.seat, spec.stand) = (moving.migration.seat, Stand::Arriving(Box::new(arrival)));
        Ok(Act::Build(wire::Build { spec: Some((&spec).into()), networks: order.networks, ports: Vec::new() }))
    }
}

/// If the step is given up after this, there is something to undo.
fn after_the_order(error: StepError) -> StepError {
    if let StepError::Retry { reason, .. } = error { StepError::Retry { reason, unknown: true } } else { error }
}

#[async_trait]
impl Step<MoveState> for Receive {
    fn name(&self) -> &'static str {
        "receive it"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, state: &mut MoveState) -> Result<Advance, StepError> {
        let mut moving = Moving::read(cx).await?;
        if state.from != state.to {
            let is_lent_anew = !moving.migration.way.has_source();
            if is_lent_anew && disks::lend_ahead(&self.0, cx, moving.server.id, &mut state.lent).await? {
                return Ok(Advance::Again(Txn::new()));
            }
            let order = self.order(cx, &moving, state).await?;
            let reception = match common::order(&self.0, cx, &state.to, order).await? {
                OrderOutcome::Done(response) => {
                    state.received_run = response.run;
                    response.reception.unwrap_or_default()
                }
                OrderOutcome::Away(reason) if cx.maybe_sent => return Err(StepError::fatal(reason)),
                OrderOutcome::Refused(reason) | OrderOutcome::Away(reason) => {
                    return Err(StepError::Failed { reason, clean: true, resume: Some(0) });
                }
            };
            (state.disks_port, state.memory_port) = (reception.disks, reception.memory);
            state.endpoint = self.0.attendance.target(&state.to).map(|target| target.endpoint).unwrap_or_default();
            moving = Moving::read(cx).await.map_err(after_the_order)?;
        }
        if !moving.is_revert() {
            moving.migration.stage = Stage::Running;
        }
        // On record before anything is sent: from then on nobody undoes this.
        Ok(Advance::Done(moving.written(cx).await.map_err(after_the_order)?))
    }

    async fn undo(&self, cx: &StepCx, state: &mut MoveState) -> Result<Advance, StepError> {
        let mut moving = Moving::read(cx).await?;
        let remains = moving.at_destination(state);
        if state.from != state.to
            && let OrderOutcome::Away(_) = common::order(&self.0, cx, &state.to, clear::order(&remains, true)).await?
        {
            moving.migration.remains = Some(remains);
            return Ok(Advance::Done(moving.written(cx).await?));
        }
        Ok(Advance::nothing())
    }
}
