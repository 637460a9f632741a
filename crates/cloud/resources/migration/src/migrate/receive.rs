//! Creates the guest on the destination, paused and without its ports. It cannot run until it is adopted, so an
//! unresponsive destination can be abandoned: it is sent a command to delete the guest when it reconnects.
//!
//! For a resize on the same node, it only deletes the disks that an earlier resize has left there.

use async_trait::async_trait;
use coordinator::{Advance, Effect, StepCx, StepError, UndoableStep};
use dispatch::CommandOutcome;
use node_spec::{Failure, GuestSpec, IncomingMigration, MigrationPorts, MigrationState, MigrationStep, Power, failure};
use proto::agent::v1 as wire;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::agent::v1::perform_request::Action;
use proto::compute::state::v1::MigrateOperationState;
use servers::guest;
use servers::migration::{MigrationStage, MigrationType};
use servers::step::{self, Context, disks};
use store::Txn;
use store::fields::bytes;

use super::{MigrationRecords, clear, migrated_volumes, power};

pub(super) struct Receive(pub(super) Context);

impl Receive {
    /// The guest's details that only the source knows.
    async fn described(
        &self,
        cx: &StepCx,
        records: &MigrationRecords,
        source: &str,
    ) -> Result<wire::DescribeGuestResponse, StepError> {
        let failed = |reason: Failure| StepError::Failed { reason, clean: !cx.maybe_sent, resume: None };
        let target = dispatch::agent(&self.0.sessions, cx, source).await.ok_or_else(|| {
            dispatch::retry_during_restart(cx, failed(failure!(HostUnreachable, "the node {source} is unreachable")))
        })?;
        let mut client = AgentServiceClient::new(cx.peers.channel(&target, &cx.cx));
        let response =
            client.describe_guest(wire::DescribeGuestRequest { guest: bytes(records.server.id.as_uuid()) }).await;
        response.map(tonic::Response::into_inner).map_err(rpc::Error::from).map_err(|error| match error.verdict {
            rpc::Verdict::No => failed(Failure::from_details(error.reason, &error.details)),
            rpc::Verdict::NotNow | rpc::Verdict::Unknown => {
                StepError::retry(Failure::from_details(error.reason, &error.details))
            }
        })
    }

    /// A node still has the disks from before an earlier resize if it was fenced at the end of that. A revert or a
    /// rollback would restore them, and lose all writes since. This step precedes both, and its failure triggers neither.
    async fn discard_pre_resize_disks(&self, cx: &StepCx, node: &str) -> Result<(), StepError> {
        let confirm = Action::Migration((&MigrationStep::Confirm).into());
        step::send_unless_fenced(&self.0, cx, node, confirm).await?.done_or_fail(cx).map(drop)
    }

    async fn command(
        &self,
        cx: &StepCx,
        records: &MigrationRecords,
        state: &MigrateOperationState,
    ) -> Result<Action, StepError> {
        // A disk is extended after the transfer; a revert transfers it with its previous size.
        let server = if records.is_revert() { records.next(state) } else { records.with_disk(state) };
        let password = super::input(cx)?.admin_password;
        let built = cx
            .view
            .read(|reader| guest::build_on(reader, &server, &state.to, records.migration.consumer(), &password))
            .await?;
        let mut command = built.map_err(StepError::fatal)?;
        disks::add_exports(&self.0, cx, (server.id, &state.to), &mut command).await?;
        let mut spec = GuestSpec::try_from(command.spec.take().unwrap_or_default()).map_err(StepError::fatal)?;
        let is_live = records.migration.migration_type == MigrationType::Live;
        let mut arrival = IncomingMigration {
            key: state.key.clone(),
            power: if is_live { power(state) } else { Power::Off },
            hardware: String::new(),
            volumes: migrated_volumes(state),
        };
        if records.sends(state) {
            let response = self.described(cx, records, &state.from).await?;
            // The config drive must stay as the guest has read it.
            (spec.config_drive, spec.meta_data, spec.network_data) =
                (response.config_drive, response.meta_data, response.network_data);
            arrival.hardware = response.hardware;
        }
        for volume in spec.volumes.iter_mut().filter(|volume| arrival.volumes.contains(&volume.id)) {
            (volume.fresh, volume.image, volume.copy_of) = (true, None, None);
            volume.foreign_source = None;
            // A running guest's QEMU needs a LUKS header to start, even if the source's header replaces it later.
            volume.encryption.iter_mut().for_each(|encryption| encryption.encrypts_source = is_live);
        }
        (spec.placement_epoch, spec.migration_state) =
            (records.migration.placement_epoch, MigrationState::Incoming(Box::new(arrival)));
        // The networks of subports arrive with the ports.
        command.networks.retain(|network| spec.nics.iter().any(|nic| network.id == bytes(nic.network.as_uuid())));
        Ok(Action::Build(wire::Build {
            spec: Some((&spec).into()),
            networks: command.networks,
            ..wire::Build::default()
        }))
    }
}

/// Marks the outcome as unknown: if the step is abandoned after the command, it must be undone.
fn as_unknown_outcome(error: StepError) -> StepError {
    if let StepError::Retry { reason, .. } = error { StepError::Retry { reason, unknown: true } } else { error }
}

#[async_trait]
impl UndoableStep<MigrateOperationState> for Receive {
    const NAME: &'static str = "prepare destination";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut MigrateOperationState) -> Result<Advance, StepError> {
        let mut records = MigrationRecords::read(cx).await?;
        if state.from != state.to {
            let needs_new_exports = !records.migration.migration_type.has_source();
            if needs_new_exports && disks::export_next(&self.0, cx, records.server.id, &mut state.exported).await? {
                return Ok(Advance::Again(Txn::new()));
            }
            let command = self.command(cx, &records, state).await?;
            let reception = match step::send_command(&self.0, cx, &state.to, command).await? {
                CommandOutcome::Done(response) => {
                    state.received_run = response.run;
                    response.migration_ports.unwrap_or_default()
                }
                CommandOutcome::Unreachable(reason) => {
                    let clean = !cx.maybe_sent;
                    let error = StepError::Failed { reason, clean, resume: clean.then_some(0) };
                    return Err(dispatch::retry_during_restart(cx, error));
                }
                CommandOutcome::Refused(reason) => {
                    return Err(StepError::Failed { reason, clean: true, resume: Some(0) });
                }
            };
            (state.disks_port, state.memory_port) = (reception.disks, reception.memory);
            (state.channels, state.takes_ciphertext) = (reception.channels, reception.takes_ciphertext);
            let address = MigrationPorts::try_from(reception).ok().and_then(|ports| ports.address);
            state.migration_address = address.map(|address| address.to_string()).unwrap_or_default();
            state.endpoint = self.0.sessions.target(&state.to).map(|target| target.endpoint).unwrap_or_default();
            records = MigrationRecords::read(cx).await.map_err(as_unknown_outcome)?;
        } else if !records.is_revert() {
            self.discard_pre_resize_disks(cx, &state.from).await?;
            records = MigrationRecords::read(cx).await.map_err(as_unknown_outcome)?;
        }
        if !records.is_revert() {
            records.migration.stage = MigrationStage::Running;
        }
        // Committed before any transfer: from then on this step is never undone.
        Ok(Advance::Done(records.write_txn(cx).await.map_err(as_unknown_outcome)?))
    }

    async fn undo(&self, cx: &StepCx, state: &mut MigrateOperationState) -> Result<Advance, StepError> {
        let mut records = MigrationRecords::read(cx).await?;
        let stale_copy = records.at_destination(state);
        if state.from != state.to
            && let CommandOutcome::Unreachable(_) =
                step::send_command(&self.0, cx, &state.to, clear::command(&stale_copy, true)).await?
        {
            records.migration.stale_copy = Some(stale_copy);
            return Ok(Advance::Done(records.write_txn(cx).await?));
        }
        Ok(Advance::nothing())
    }
}
