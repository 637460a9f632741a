//! Helpers shared by the steps: reading their server, sending commands to a node, finishing an action.

pub(crate) mod build;
pub mod disks;
pub mod host_search;
pub mod scheduling;

use std::collections::BTreeSet;
use std::sync::Arc;

use coordinator::{Outcome, StepCx, StepError, StepTime};
use dispatch::{Command, CommandOutcome};
use node_spec::{Failure, GuestId, failure};
use nodes::NodeSessions;
use placement::{Holder, HolderId};
use prost::Message;
use proto::agent::v1 as wire;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::agent::v1::perform_request::Action;
use proto::compute::state::v1::{ServerOperation, ServerOperationState};
use rpc::Target;
use secrets::Vault;
use store::{DecodeError, Reader, Revision, Txn};
use volumes::attachment::BY_SERVER;
use volumes::{Attachment, Phase, VolumeRecord};

use self::scheduling::LocalScheduler;
pub use crate::action::finish_action_on;
use crate::backup_manifest::BackupVolume;
use crate::fence::Fence;
use crate::guest;
use crate::lookup::ServerRecords;
use crate::server::{GuestPower, Server, ServerId};
use store::fields::bytes;

/// How long a graceful guest shutdown may take, unless its image says otherwise.
const SHUTDOWN_SECONDS: u32 = 60;

/// The steps' dependencies besides the store and the peers.
#[derive(Clone)]
pub struct Context {
    /// The nodes connected to this coordinator.
    pub sessions: Arc<NodeSessions>,
    /// The scheduler.
    pub scheduler: Target,
    /// The scheduler of this process, if it has one.
    pub local_scheduler: Option<Arc<dyn LocalScheduler>>,
    /// Addresses chosen by this process and not yet committed.
    pub picks: networks::Picks,
    /// Decrypts the keys of encrypted volumes.
    pub vault: Vault,
}

impl Context {
    /// The scheduler of this process, if it can be called as a function.
    pub(crate) fn immediate_scheduler(&self) -> Option<&dyn LocalScheduler> {
        self.local_scheduler.as_deref().filter(|scheduler| scheduler.is_immediate())
    }

    /// The context for the steps of volumes.
    pub fn volumes(&self) -> volumes::workflow::Context {
        volumes::workflow::Context {
            sessions: Arc::clone(&self.sessions),
            vault: self.vault.clone(),
            servers: Arc::new(ServerRecords),
        }
    }
}

/// The server that the operation is about.
pub fn subject(cx: &StepCx) -> Result<ServerId, StepError> {
    cx.subject.parse().map_err(StepError::fatal)
}

/// This operation's id for taking claims.
pub fn holder_id(cx: &StepCx) -> HolderId {
    HolderId::from_uuid(*cx.operation.as_uuid())
}

/// This operation, as the holder of a claim.
pub fn claim_holder(cx: &StepCx) -> Holder {
    Holder::Operation(holder_id(cx))
}

/// The operation's input.
pub fn input(cx: &StepCx) -> Result<ServerOperation, StepError> {
    ServerOperation::decode(cx.input.clone()).map_err(StepError::fatal)
}

/// The volumes in it.
pub(crate) fn backup_volumes(cx: &StepCx) -> Result<Vec<BackupVolume>, StepError> {
    input(cx)?.volumes.into_iter().map(|volume| BackupVolume::from_stored(volume).map_err(StepError::fatal)).collect()
}

/// The server's record, if it still exists.
pub async fn server(cx: &StepCx) -> Result<Option<(Server, Revision)>, StepError> {
    let id = subject(cx)?;
    Ok(cx.view.read(|reader| reader.get::<Server>(&id)).await??)
}

/// The same, but a missing record fails the step, which has had no effect.
pub async fn required_server(cx: &StepCx) -> Result<(Server, Revision), StepError> {
    server(cx).await?.ok_or_else(|| StepError::refused(failure!(ServerNotFound, "the server no longer exists")))
}

/// The server and its node.
pub(crate) async fn placed_server(cx: &StepCx) -> Result<(Server, String), StepError> {
    let (server, _) = required_server(cx).await?;
    let node = server.node.clone().ok_or_else(|| StepError::refused("the server is on no node"))?;
    Ok((server, node))
}

/// Sends `action` for the operation's server to `node`, and waits for the outcome.
pub async fn send_command(
    context: &Context,
    cx: &StepCx,
    node: &str,
    action: Action,
) -> Result<CommandOutcome, StepError> {
    send_command_for(context, cx, node, subject(cx)?, action).await
}

/// The same for a server that is not the operation's subject.
pub async fn send_command_for(
    context: &Context,
    cx: &StepCx,
    node: &str,
    server: ServerId,
    action: Action,
) -> Result<CommandOutcome, StepError> {
    let keys = |reader: &Reader<'_>, guest| keys_of(context, reader, guest);
    Command::new(server.guest(), action).send(&context.sessions, cx, node, &keys).await
}

/// Like [`send_command`], but a fenced node counts as rejecting: any partial effect has ended with its guests.
pub async fn send_unless_fenced(
    context: &Context,
    cx: &StepCx,
    node: &str,
    action: Action,
) -> Result<CommandOutcome, StepError> {
    unless_fenced(cx, node, send_command(context, cx, node, action).await?).await
}

/// Treats an unreachable node that is fenced or removed as having rejected the command.
pub async fn unless_fenced(cx: &StepCx, node: &str, outcome: CommandOutcome) -> Result<CommandOutcome, StepError> {
    if !matches!(outcome, CommandOutcome::Unreachable(_)) {
        return Ok(outcome);
    }
    if cx.view.read(|reader| Fence::of(reader, node)).await??.is_some() {
        return Ok(CommandOutcome::Refused(format!("the node {node} is fenced").into()));
    }
    if !dispatch::is_member(cx, node).await? {
        return Ok(CommandOutcome::Refused(format!("the node {node} was removed").into()));
    }
    Ok(outcome)
}

/// Sends `node` a command for the server, with the networks and ports in `described`.
pub async fn send_with_networks(
    context: &Context,
    cx: &StepCx,
    node: &str,
    action: Action,
    described: wire::Build,
) -> Result<CommandOutcome, StepError> {
    let keys = |reader: &Reader<'_>, guest| keys_of(context, reader, guest);
    let command = Command::new(subject(cx)?.guest(), action).with_networks(described);
    command.send(&context.sessions, cx, node, &keys).await
}

/// Commands `node` to stop the guest and reconfigure it to match `server`, with `options`.
pub async fn reconfigure(
    context: &Context,
    cx: &StepCx,
    node: &str,
    (server, admin_password): (&Server, &str),
    options: wire::Reconfigure,
) -> Result<CommandOutcome, StepError> {
    reconfigure_on(context, cx, (node, server.id.consumer()), (server, admin_password), options).await
}

/// The same on the parts of `node` that `consumer` has claimed.
pub async fn reconfigure_on(
    context: &Context,
    cx: &StepCx,
    (node, consumer): (&str, placement::ConsumerId),
    (server, admin_password): (&Server, &str),
    options: wire::Reconfigure,
) -> Result<CommandOutcome, StepError> {
    let described = cx.view.read(|reader| guest::build_on(reader, server, node, consumer, admin_password)).await?;
    let mut described = described.map_err(StepError::refused)?;
    disks::add_exports(context, cx, (server.id, node), &mut described).await?;
    let action = Action::Reconfigure(wire::Reconfigure { spec: described.spec.take(), ..options });
    send_with_networks(context, cx, node, action, described).await
}

/// How long a guest may take to release a volume or a NIC, in milliseconds.
pub(crate) async fn release_grace_ms(cx: &StepCx) -> Result<u32, StepError> {
    let seconds =
        cx.view.read(|reader| config::source::cell_integer(reader, config::keys::DEVICE_RELEASE.spec())).await?;
    Ok(u32::try_from(seconds * 1000).unwrap_or(u32::MAX))
}

/// The graceful shutdown timeout for a command.
pub fn grace_ms(server: &Server) -> u32 {
    crate::hardware::find_shutdown_seconds(&server.content.hardware).unwrap_or(SHUTDOWN_SECONDS) * 1000
}

/// The keys of a server's encrypted volumes.
fn keys_of(context: &Context, reader: &Reader<'_>, guest: GuestId) -> Result<Vec<wire::VolumeKey>, StepError> {
    let mut keys = Vec::new();
    for attachment in reader.by::<Attachment>(BY_SERVER, &guest.to_string()) {
        let volume = reader.get::<VolumeRecord>(&attachment?.0.volume)?.map(|(volume, _)| volume);
        if let Some((volume, encryption)) = volume.and_then(|volume| Some((volume.id, volume.encryption?))) {
            let key = context.vault.decrypt_volume_key(&encryption.key);
            let key = key.map_err(|error| StepError::refused(error.to_string()))?;
            keys.push(wire::VolumeKey { volume: bytes(volume.as_uuid()), key });
        }
    }
    Ok(keys)
}

/// Asks `node` whether it has any part of the server.
pub async fn has_guest(context: &Context, cx: &StepCx, node: &str) -> Result<bool, StepError> {
    let guest = bytes(subject(cx)?.as_uuid());
    let Some(target) = dispatch::agent(&context.sessions, cx, node).await else {
        return Err(StepError::Retry {
            reason: failure!(HostUnreachable, "the node {node} is unreachable"),
            unknown: true,
        });
    };
    let mut client = AgentServiceClient::new(cx.peers.channel(&target, &cx.cx));
    let reported = client.list_guests(wire::ListGuestsRequest {}).await.map_err(rpc::Error::from);
    let reported = reported.map_err(|error| StepError::Retry {
        reason: Failure::from_details(error.to_string(), &error.details),
        unknown: true,
    })?;
    Ok(reported.into_inner().guests.iter().any(|found| found.guest == guest))
}

/// The command to delete the server from its node, with its networks. The node retains the networks that its other
/// guests use by then. Only the node can decide that: two servers deleted concurrently would each see the other's port
/// in the records, and neither would remove their network.
pub async fn destroy(cx: &StepCx) -> Result<wire::Destroy, StepError> {
    let id = subject(cx)?;
    let ports = cx.view.read(|reader| networks::ports_of(reader, id.guest())).await?.map_err(StepError::fatal)?;
    let networks: BTreeSet<_> = ports.iter().map(|(port, _)| port.network).collect();
    let networks = networks.iter().map(|network| bytes(network.as_uuid())).collect();
    let volumes = cx.view.read(|reader| attached(reader, id)).await??;
    // A remote volume is deleted on its own host.
    let is_deleted = |it: &Attachment| match it.phase {
        Phase::Attaching => it.is_fresh,
        Phase::Attached | Phase::Detaching => it.delete_on_termination && it.export.is_none(),
    };
    let volumes = volumes.iter().filter(|(attachment, _)| is_deleted(attachment));
    let volumes = volumes.map(|(attachment, _)| bytes(attachment.volume.as_uuid())).collect();
    Ok(wire::Destroy { networks, volumes, ..wire::Destroy::default() })
}

/// The volumes of a server.
pub fn attached(reader: &Reader<'_>, id: ServerId) -> Result<Vec<(Attachment, Revision)>, DecodeError> {
    reader.by::<Attachment>(BY_SERVER, id.as_uuid().hyphenated().encode_lower(&mut [0; 36])).collect()
}

/// A transaction that marks this operation's action as finished, for the end of the operation.
pub async fn finish_action(cx: &StepCx, outcome: &Outcome, times: &[StepTime]) -> Result<Txn, StepError> {
    finish_action_on(cx, subject(cx)?, outcome, times).await
}

/// Copies the guest's state from a command's response into the operation's state.
pub fn record_response(state: &mut ServerOperationState, response: &wire::PerformResponse) {
    state.guest_state = response.state.unsigned_abs();
    state.run = response.run;
}

/// Applies a guest's [`wire::GuestState`] and run number, as returned for a command, to the server's record.
pub fn apply_guest_state(server: &mut Server, reported: i32, run: u64) {
    let Some(power) = GuestPower::of(wire::GuestState::try_from(reported).unwrap_or_default()) else { return };
    // The report that a run ended by itself may have arrived before the response to a command for that run.
    let has_ended = server.run == run && server.state.is_off();
    server.state = server.state.with_power(if has_ended { GuestPower::Off } else { power });
    server.run = server.run.max(run);
    crate::outage::settle(server);
}

/// Excludes the node whose claim is being undone from further attempts.
pub(crate) fn leave_node(cx: &StepCx, state: &mut ServerOperationState) {
    if !state.node.is_empty() {
        state.excluded.push(std::mem::take(&mut state.node));
    }
    (state.last_error, state.last_cause) = cx.failure.clone().unwrap_or_default().into_fields();
    state.exported = 0;
}

/// The error from the last node that was tried.
pub(crate) fn last_error(state: &ServerOperationState) -> Option<Failure> {
    Failure::from_optional_fields(state.last_error.clone(), state.last_cause.clone())
}
