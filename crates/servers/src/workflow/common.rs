//! What the steps share: reading their server, giving orders to a node, concluding an action.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinator::{Outcome, StepCx, StepError, StepTime};
use ids::uuid::Uuid;
use placement::{Holder, TakerId};
use prost::Message;
use proto::agent::v1 as wire;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::agent::v1::perform_request::Act;
use proto::compute::state::v1::{ServerWork, ServerWorkState};
use rpc::Verdict;
use store::{DecodeError, Reader, Record, Revision, Txn};
use volumes::attachment::BY_SERVER;
use volumes::{Attachment, Phase, Volume};

use super::boot::disks;
use super::{Context, SHUTDOWN_GRACE};
use crate::action::Action;
use crate::fence::Fence;
use crate::fields::bytes;
use crate::guest;
use crate::server::{Server, ServerId, VmState};

/// How long an order waits for a node that does not attend before the node counts as away.
const ARRIVAL_WAIT_MAX: Duration = Duration::from_secs(5);

/// How long the answer to an order is waited for before it is sent again.
pub(super) const ORDER_WAIT_MAX: Duration = Duration::from_secs(60);

/// The server that the work is about.
pub(super) fn subject(cx: &StepCx) -> Result<ServerId, StepError> {
    cx.subject.parse().map_err(StepError::fatal)
}

/// This work, as who takes something.
pub(super) fn taker(cx: &StepCx) -> TakerId {
    TakerId::from_uuid(*cx.work.as_uuid())
}

/// This work, as the holder of a claim.
pub(super) fn held_by(cx: &StepCx) -> Holder {
    Holder::Work(taker(cx))
}

/// What was asked.
pub(super) fn asked(cx: &StepCx) -> Result<ServerWork, StepError> {
    ServerWork::decode(cx.input.clone()).map_err(StepError::fatal)
}

/// The server's record, if it still exists.
pub(super) async fn server(cx: &StepCx) -> Result<Option<(Server, Revision)>, StepError> {
    let id = subject(cx)?;
    Ok(cx.view.read(|reader| reader.get::<Server>(&id)).await??)
}

/// How an order to a node went.
pub(super) enum OrderOutcome {
    /// Done; the guest is as told.
    Done(wire::PerformResponse),
    /// Nothing happened: the node refused, and nothing of the order exists there.
    Refused(String),
    /// Nothing was sent: the node does not attend.
    Away(String),
}

impl OrderOutcome {
    /// What the node said of an order that may fail: then nothing of it exists.
    pub(super) fn tried(self, cx: &StepCx) -> Result<wire::PerformResponse, StepError> {
        match self {
            OrderOutcome::Done(response) => Ok(response),
            OrderOutcome::Away(reason) if cx.maybe_sent => Err(StepError::Retry { reason, unknown: true }),
            OrderOutcome::Refused(reason) | OrderOutcome::Away(reason) => Err(StepError::refused(reason)),
        }
    }

    /// A node that is away and fenced has refused.
    pub(super) async fn unless_fenced(self, cx: &StepCx, node: &str) -> Result<OrderOutcome, StepError> {
        if matches!(self, OrderOutcome::Away(_)) && cx.view.read(|reader| Fence::of(reader, node)).await??.is_some() {
            return Ok(OrderOutcome::Refused(format!("the node {node} is fenced")));
        }
        Ok(self)
    }

    /// What the node has done, or why it has not; the order is sent until it has said.
    pub(super) fn answered(self) -> Result<Result<wire::PerformResponse, String>, StepError> {
        match self {
            OrderOutcome::Done(response) => Ok(Ok(response)),
            OrderOutcome::Refused(reason) => Ok(Err(reason)),
            OrderOutcome::Away(reason) => Err(StepError::Retry { reason, unknown: true }),
        }
    }

    /// The same of an order that is given until it is done.
    pub(super) fn insisted(self) -> Result<wire::PerformResponse, StepError> {
        match self {
            OrderOutcome::Done(response) => Ok(response),
            OrderOutcome::Refused(reason) | OrderOutcome::Away(reason) => {
                Err(StepError::Retry { reason, unknown: true })
            }
        }
    }
}

/// Gives `act`, which is about the server, to `node` and waits for it to be done.
pub(super) async fn order(
    context: &Context,
    cx: &StepCx,
    node: &str,
    act: wire::perform_request::Act,
) -> Result<OrderOutcome, StepError> {
    order_about(context, cx, node, subject(cx)?.as_uuid(), act).await
}

/// The same for an act that is about `guest`, or about a volume that no guest has.
pub(super) async fn order_about(
    context: &Context,
    cx: &StepCx,
    node: &str,
    guest: &Uuid,
    act: wire::perform_request::Act,
) -> Result<OrderOutcome, StepError> {
    let request = wire::PerformRequest { guest: bytes(guest), act: Some(act), ..wire::PerformRequest::default() };
    perform(context, cx, node, request).await
}

/// The same as [`order`], and a node that is fenced has refused: whatever it did of the order has ended with its guests.
pub(super) async fn order_unless_fenced(
    context: &Context,
    cx: &StepCx,
    node: &str,
    act: Act,
) -> Result<OrderOutcome, StepError> {
    order(context, cx, node, act).await?.unless_fenced(cx, node).await
}

/// Gives `node` an order about the server, with the networks and ports that `described` has.
pub(super) async fn order_with(
    context: &Context,
    cx: &StepCx,
    node: &str,
    act: Act,
    described: wire::Build,
) -> Result<OrderOutcome, StepError> {
    let (guest, wire::Build { networks, ports, .. }) = (bytes(subject(cx)?.as_uuid()), described);
    let request = wire::PerformRequest { guest, act: Some(act), networks, ports, ..wire::PerformRequest::default() };
    perform(context, cx, node, request).await
}

/// Has `node` stop the guest and make it what `server` says, in the way that `how` says.
pub(super) async fn refit(
    context: &Context,
    cx: &StepCx,
    node: &str,
    (server, admin_password): (&Server, &str),
    how: wire::Refit,
) -> Result<OrderOutcome, StepError> {
    let described = cx.view.read(|reader| guest::build_as(reader, server.clone(), admin_password)).await?;
    let mut described = described.map_err(StepError::refused)?;
    disks::borrow(context, cx, (server.id, node), &mut described).await?;
    let act = Act::Refit(wire::Refit { spec: described.spec.take(), ..how });
    order_with(context, cx, node, act, described).await
}

/// How long a guest's system may take to shut down, for an order.
pub(super) fn grace_ms() -> u32 {
    u32::try_from(SHUTDOWN_GRACE.as_millis()).unwrap_or(u32::MAX)
}

/// Where the agent of `node` answers; nothing if it is away.
pub(super) async fn agent(context: &Context, cx: &StepCx, node: &str) -> Option<rpc::Target> {
    // An agent or a coordinator that was just started again needs a moment until they have found each other.
    cx.cx.world().timeout(ARRIVAL_WAIT_MAX, context.attendance.arrival(node)).await.ok()
}

/// Gives `request` to `node` in the name of this step.
async fn perform(
    context: &Context,
    cx: &StepCx,
    node: &str,
    request: wire::PerformRequest,
) -> Result<OrderOutcome, StepError> {
    let Some(target) = agent(context, cx, node).await else {
        return Ok(OrderOutcome::Away(format!("the node {node} is away")));
    };
    let guest = Uuid::from_slice(&request.guest).map_err(StepError::fatal)?;
    let opens =
        matches!(request.act, Some(Act::Build(_) | Act::Start(_) | Act::Reboot(_) | Act::Attach(_) | Act::Refit(_)));
    let keys = if opens { cx.view.read(|reader| keys_of(context, reader, &guest)).await?? } else { Vec::new() };
    let work = wire::WorkRef {
        work: bytes(cx.work.as_uuid()),
        epoch: cx.epoch.as_u64(),
        step: cx.order,
        floor: cx.floor.as_u64(),
        created: cx.created.as_u64(),
    };
    let request = wire::PerformRequest { keys, work: Some(work), ..request };
    // An order may be given late in a step that has waited.
    let call = cx.cx.anew(ORDER_WAIT_MAX);
    let mut client = AgentServiceClient::new(cx.peers.channel(&target, &call));
    match client.perform(request).await.map_err(rpc::Error::from) {
        Ok(response) => Ok(OrderOutcome::Done(response.into_inner())),
        Err(error) => match error.verdict {
            Verdict::No => Ok(OrderOutcome::Refused(error.reason)),
            Verdict::NotNow | Verdict::Unknown => Err(error.into()),
        },
    }
}

/// The keys of the encrypted volumes that a server has.
fn keys_of(context: &Context, reader: &Reader<'_>, guest: &Uuid) -> Result<Vec<wire::VolumeKey>, StepError> {
    let mut keys = Vec::new();
    for attachment in reader.by::<Attachment>(BY_SERVER, &guest.to_string()) {
        let volume = reader.get::<Volume>(&attachment?.0.volume)?.map(|(volume, _)| volume);
        if let Some((volume, sealed)) = volume.and_then(|volume| Some((volume.id, volume.sealed?))) {
            let key = context.vault.open_volume_key(&sealed.key).map_err(StepError::refused)?;
            keys.push(wire::VolumeKey { volume: bytes(volume.as_uuid()), key });
        }
    }
    Ok(keys)
}

/// Whether anything of the server is on `node`, as the node says itself.
pub(super) async fn has_guest(context: &Context, cx: &StepCx, node: &str) -> Result<bool, StepError> {
    let guest = bytes(subject(cx)?.as_uuid());
    let Some(target) = agent(context, cx, node).await else {
        return Err(StepError::Retry { reason: format!("the node {node} is away"), unknown: true });
    };
    let mut client = AgentServiceClient::new(cx.peers.channel(&target, &cx.cx));
    let told = client.list_guests(wire::ListGuestsRequest {}).await.map_err(rpc::Error::from);
    let told = told.map_err(|error| StepError::Retry { reason: error.to_string(), unknown: true })?;
    Ok(told.into_inner().guests.iter().any(|found| found.guest == guest))
}

/// The order to remove everything of the server from its node, with its networks. The node keeps those that another guest
/// of it is on by then; only the node can tell which: of two servers that are deleted at once, each would see the other's
/// port in the records, and neither would take their network along.
pub(super) async fn destroy(cx: &StepCx) -> Result<wire::Destroy, StepError> {
    let id = subject(cx)?;
    let ports = cx.view.read(|reader| networks::ports_of(reader, id.guest())).await?.map_err(StepError::fatal)?;
    let networks: BTreeSet<_> = ports.iter().map(|(port, _)| port.network).collect();
    let networks = networks.iter().map(|network| bytes(network.as_uuid())).collect();
    let volumes = cx.view.read(|reader| attached(reader, id)).await??;
    // What was borrowed goes from where it is.
    let goes = |it: &Attachment| match it.phase {
        Phase::Coming => it.is_fresh,
        Phase::There | Phase::Leaving => it.goes_with_server && it.loan.is_none(),
    };
    let volumes = volumes.iter().filter(|(attachment, _)| goes(attachment));
    let volumes = volumes.map(|(attachment, _)| bytes(attachment.volume.as_uuid())).collect();
    Ok(wire::Destroy { networks, volumes })
}

/// The volumes of a server.
pub(super) fn attached(reader: &Reader<'_>, id: ServerId) -> Result<Vec<(Attachment, Revision)>, DecodeError> {
    reader.by::<Attachment>(BY_SERVER, &id.to_string()).collect()
}

/// Adds to `txn` that the action behind this work has ended.
pub(super) async fn finish_action(cx: &StepCx, outcome: &Outcome, times: &[StepTime]) -> Result<Txn, StepError> {
    finish_action_on(cx, subject(cx)?, outcome, times).await
}

/// The same for the action on a server that this work is not about.
pub(super) async fn finish_action_on(
    cx: &StepCx,
    id: ServerId,
    outcome: &Outcome,
    times: &[StepTime],
) -> Result<Txn, StepError> {
    let mut txn = Txn::new();
    let request = cx.cx.request().map(|request| request.to_string()).unwrap_or_default();
    let key = Action::key_for(id, &request);
    let found = cx.view.read(|reader| reader.entry(&key).map(Action::decode_entry).transpose()).await??;
    if let Some((mut action, revision)) = found {
        let failure = match outcome {
            Outcome::Succeeded => None,
            Outcome::Failed(reason) => Some(reason.as_str()),
        };
        action.finished(cx.cx.world().wall(), failure, times);
        txn.replace(key, revision, action.encode());
    }
    Ok(txn)
}

/// Takes over what a node said of a guest after an order.
pub(super) fn note(state: &mut ServerWorkState, response: &wire::PerformResponse) {
    state.guest_state = response.state.unsigned_abs();
    state.run = response.run;
}

/// Takes into the record of a server what its node has said of its guest after an order, as a [`wire::GuestState`] and a run.
pub(super) fn stands(server: &mut Server, told: i32, run: u64) {
    let told = match wire::GuestState::try_from(told).unwrap_or_default() {
        wire::GuestState::Running => VmState::Active,
        wire::GuestState::Stopped => VmState::Stopped,
        wire::GuestState::Paused => VmState::Paused,
        wire::GuestState::Absent | wire::GuestState::Unspecified => return,
    };
    // News that a run has ended by itself may have come before the answer to an order about it.
    let has_ended = server.run == run && (server.state == VmState::Stopped || server.is_off);
    server.state = if has_ended { VmState::Stopped } else { told };
    (server.run, server.is_off, server.fault) = (server.run.max(run), false, None);
}

/// Puts a server into a state that does not say whether its guest runs.
pub(super) fn enter(server: &mut Server, state: VmState) {
    server.is_off |= server.state == VmState::Stopped;
    server.state = state;
}
