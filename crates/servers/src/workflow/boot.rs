//! Boots a server. The order is the contract: claim all, then build, then hand over.
//!
//! `Claim` (store): capacity on one node, addresses, ports: one manifest, or several if the server has many cards: first the
//! capacity, then its ports in the order of its cards. `Build` (call): everything on that node.
//! `HandOver` (store): ACTIVE, control passes to the user. A node that refuses, or to which nothing could be sent, is
//! left and the next one tried; after an unknown outcome nothing moves on until the node has answered.
//!
//! A boot that comes back from a backup takes over what its node has, and begins nothing: after the backup it may have gone
//! on, to that node or to another, and a server must not be built on two. So it claims nothing anew, and orders nothing from
//! a node that has no guest of it; the server is shown in error, and its owner deletes it.
//!
//! Undo is derived: `Build` by the order that removes the guest, whatever of it is there; `Claim` by returning whatever
//! the claims of this server name.

pub(super) mod bind;
pub(super) mod disks;

use std::time::Duration;

use async_trait::async_trait;
use coordinator::record::Work;
use coordinator::{Advance, Conclusion, Effect, Outcome, ROOM, Step, StepCx, StepError, StepTime, Workflow};
use placement::{Claim as CapacityClaim, ClaimError, Holder, Node};
use planted::Bug;
use proto::agent::v1::{Build as BuildOrder, perform_request::Act};
use proto::compute::state::v1::ServerWorkState;
use proto::scheduler::v1::scheduler_service_client::SchedulerServiceClient;
use proto::scheduler::v1::{SelectRequest, SelectResponse};
use store::{Reader, Record, Txn};

use super::Context;
use super::common::{self, OrderOutcome};
use super::volume::place::{Keys, Misplaced};
use crate::accept::charge::{refund, refund_ports};
use crate::deleted::remember;
use crate::guest;
use crate::operation::{BOOT, BOOT_BOUND, BOOT_IN_PARTS, BOOT_WITH_VOLUMES, VERSION};
use crate::server::{Fault, Server, ServerId, Task, VmState};

/// Nodes that one decision proposes: a lost race costs no second decision.
pub(super) const CANDIDATES: u32 = 4;
/// Nodes that are proposed and cannot do what is asked for, before a boot is given up: some filter is switched off then.
pub(super) const UNABLE_MAX: usize = 64;
/// How long a server waits in a cell that has no host at all.
const HOSTS_COME_WITHIN: Duration = Duration::from_secs(30);
/// Nodes that are tried before a boot is given up.
pub(super) const NODES_TRIED_MAX: usize = 3;

/// The workflow in each of its versions.
pub(super) fn workflows(context: &Context) -> [Workflow; 4] {
    let versions = [(VERSION, usize::MAX), (BOOT_IN_PARTS, ROOM), (BOOT_BOUND, ROOM), (BOOT_WITH_VOLUMES, ROOM)];
    versions.map(|(version, room)| {
        let claim = Claim { context: context.clone(), room };
        Workflow::new::<ServerWorkState>(
            BOOT,
            version,
            3,
            vec![Box::new(claim), Box::new(Build(context.clone())), Box::new(HandOver)],
            BootConclusion,
        )
    })
}

/// Why a boot that came back from a backup goes no further.
const RESTORED: &str = "the cell was restored from a backup that was made while this server was being built: delete it, and \
                        create it again";

struct Claim {
    context: Context,
    /// Operations of one transaction; what a server needs beyond that is claimed by further ones.
    room: usize,
}

#[async_trait]
impl Step<ServerWorkState> for Claim {
    fn name(&self) -> &'static str {
        "claim manifest"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, state: &mut ServerWorkState) -> Result<Advance, StepError> {
        let Some((server, _)) = common::server(cx).await? else {
            return Err(StepError::refused("the server is gone"));
        };
        if cx.restored {
            return Err(StepError::refused(RESTORED));
        }
        if state.excluded.len() >= NODES_TRIED_MAX {
            return Err(StepError::refused(&state.last_error));
        }
        if let Some(other) = cx.view.read(|reader| server.hints.awaited(reader)).await?? {
            let reason = format!("the server {other}, which its scheduler hints name, has no host yet");
            return Err(StepError::Retry { reason, unknown: false });
        }
        if let Some(advance) = self.held(cx, &server, state).await? {
            return Ok(advance);
        }
        // Hosts that cannot do what is asked for, whatever chose them: it would choose them again.
        let mut unable = Vec::new();
        loop {
            let decision = self.select(cx, &server, state, &unable).await?;
            let (mut short, unable_before) = (None, unable.len());
            for host in &decision.hosts {
                let planned = cx.view.read(|reader| self.manifest(cx, reader, &server, host)).await?;
                match planned {
                    Ok(manifest) => return Ok(manifest.taken(cx, state)),
                    Err(Shortage::Capacity(error)) => short = Some(error.to_string()),
                    Err(Shortage::Group) => short = Some("another member of its server group came first".to_owned()),
                    Err(Shortage::Ability(reason)) => {
                        unable.push(host.clone());
                        state.last_error = reason;
                    }
                    Err(Shortage::Final(error)) => return Err(error),
                }
            }
            if let Some(reason) = short {
                // Decided on a view that others overtook: decide again.
                return Err(StepError::Retry { reason, unknown: false });
            }
            if (unable_before + 1..UNABLE_MAX).contains(&unable.len()) {
                continue;
            }
            let reason = no_valid_host(&decision, &state.last_error);
            if decision.refusals.is_empty() && is_young(cx).await? {
                // The first hosts of a new cell may be on their way.
                return Err(StepError::Retry { reason, unknown: false });
            }
            if decision.doubted > 0 {
                // Whoever doubts may be cut off itself; the work has time.
                return Err(StepError::Retry { reason, unknown: false });
            }
            return Err(StepError::refused(reason));
        }
    }

    async fn undo(&self, cx: &StepCx, state: &mut ServerWorkState) -> Result<Advance, StepError> {
        let id = common::subject(cx)?;
        let released = cx.view.read(|reader| release(reader, id)).await??;
        if !state.node.is_empty() {
            state.excluded.push(std::mem::take(&mut state.node));
        }
        (state.last_error, state.lent) = (cx.failure.clone().unwrap_or_default(), 0);
        Ok(released)
    }
}

impl Claim {
    /// What comes next for a server whose capacity was taken with its acceptance, or by an earlier part of its manifest;
    /// `None`: it has none yet.
    async fn held(
        &self,
        cx: &StepCx,
        server: &Server,
        state: &mut ServerWorkState,
    ) -> Result<Option<Advance>, StepError> {
        let planned = cx.view.read(|reader| {
            let Some((claim, _)) = reader.get::<CapacityClaim>(&server.id.consumer())? else { return Ok(None) };
            let Some(node) = claim.node(reader)? else { return Ok(None) };
            Ok::<_, StepError>(Some(self.manifest(cx, reader, server, &node.name)))
        });
        match planned.await?? {
            None => Ok(None),
            Some(Ok(manifest)) => Ok(Some(manifest.taken(cx, state))),
            // It is placed as any other: what it had goes back first.
            Some(Err(Shortage::Capacity(_) | Shortage::Group | Shortage::Ability(_))) => {
                let (Advance::Done(txn) | Advance::Again(txn)) =
                    cx.view.read(|reader| release(reader, server.id)).await??;
                Ok(Some(Advance::Again(txn)))
            }
            Some(Err(Shortage::Final(error))) => Err(error),
        }
    }

    async fn select(
        &self,
        cx: &StepCx,
        server: &Server,
        state: &ServerWorkState,
        unable: &[String],
    ) -> Result<SelectResponse, StepError> {
        let asked =
            cx.view.read(|reader| Ok::<_, StepError>((server.request(reader), disks::near(reader, server.id)?)));
        let (request, near) = asked.await??;
        let excluded = [&state.excluded, unable].concat();
        let request = SelectRequest { excluded, limit: CANDIDATES, ..request };
        let near = near.filter(|near| request.host.is_empty() && !request.excluded.contains(near));
        let near = near.map(|host| SelectRequest { host, ..request.clone() });
        let select = async |request| select(&self.context, cx, request).await;
        if let Some(near) = near {
            let chosen = select(near).await?;
            if !chosen.hosts.is_empty() {
                return Ok(chosen);
            }
        }
        select(request).await
    }
}

pub(super) enum Shortage {
    /// This node has no room any more.
    Capacity(ClaimError),
    /// The server's group does not allow this node any more.
    Group,
    /// This node cannot do any more what the server asks of it.
    Ability(String),
    /// No node will do.
    Final(StepError),
}

/// What a server needs on a node, or the next part of it.
struct Manifest {
    txn: Txn,
    /// The node's name.
    node: String,
    picked: networks::Picked,
    /// Nothing is lacking after it.
    whole: bool,
}

impl Manifest {
    fn taken(self, cx: &StepCx, state: &mut ServerWorkState) -> Advance {
        cx.hold(self.picked);
        state.node = self.node;
        if self.whole { Advance::Done(self.txn) } else { Advance::Again(self.txn) }
    }
}

impl Claim {
    /// Everything that the server lacks on `host`, as far as one transaction has room for it.
    fn manifest(&self, cx: &StepCx, reader: &Reader<'_>, server: &Server, host: &str) -> Result<Manifest, Shortage> {
        let fatal = |error: &dyn std::fmt::Display| Shortage::Final(StepError::refused(error));
        let found = reader.get::<Node>(&host).map_err(|error| fatal(&error))?;
        let (node, _) = found.ok_or_else(|| {
            Shortage::Final(StepError::Retry { reason: format!("the node {host} is gone"), unknown: false })
        })?;
        let mut txn = Txn::new();
        let short = |error| match error {
            error @ (ClaimError::NoRoom { .. } | ClaimError::NoProvider(_)) => Shortage::Capacity(error),
            ClaimError::Damaged(error) => fatal(&error),
        };
        let mut room = placement::claim::Manifest::new(reader);
        match reader.get::<CapacityClaim>(&server.id.consumer()).map_err(|error| fatal(&error))? {
            // It was taken with the server's acceptance, or by an earlier part.
            Some((claim, revision)) => drop(txn.unchanged(claim.key(), revision)),
            None => {
                let takes = placement::claim::divide(reader, node.provider, &server.resources()).map_err(short)?;
                let (project, user) = (server.project.to_string(), server.user.to_string());
                let claim = CapacityClaim::of_work(server.id.consumer(), common::taker(cx), takes, project, user);
                room.take(&claim).map_err(short)?;
            }
        }
        let keys = Keys { world: cx.cx.world(), vault: &self.context.vault };
        // Volumes are a part of their own: what follows may take all the room that a transaction has.
        let placed =
            disks::place((&keys, reader), server.id, &node, &mut room, &mut txn).map_err(|error| match error {
                Misplaced::Short(error) => short(error),
                Misplaced::Unreached(why) => Shortage::Ability(why),
            })?;
        txn.merge(room.finish());
        if placed {
            return Ok(Manifest { txn, node: node.name, picked: self.context.picks.begin(), whole: false });
        }
        let there = networks::ports_of(reader, server.id.guest()).map_err(|error| fatal(&error))?.len();
        if there == 0 {
            // The first part binds: from then on the server counts among what its group and its node have.
            bind::bind(reader, server, &node, &mut txn)?;
        }
        // What the caller may use was checked when the request was accepted.
        let who = networks::Who { project: server.project.clone(), admin: true };
        let mut plan = networks::Plan::new(reader, cx.cx.world(), &self.context.picks, &who);
        plan.merge(txn);
        let requests: Vec<networks::PortRequest> = server.cards.iter().map(|card| card.port).collect();
        let groups: Vec<networks::GroupId> =
            server.security_groups.iter().filter_map(|(id, _)| id.parse().ok()).collect();
        let needs = networks::ServerNeeds {
            server: server.id.guest(),
            requests: &requests,
            groups: &groups,
            host_name: &server.host_name,
            node: Some(&node.name),
            zone: &node.zone,
        };
        let ports = networks::server_ports(&mut plan, &needs, self.room).map_err(|error| fatal(&error))?;
        let whole = there + ports.len() == server.cards.len();
        let (txn, picked) = plan.finish();
        Ok(Manifest { txn, node: node.name, picked, whole })
    }
}

/// Asks a scheduler.
pub(super) async fn select(
    context: &Context,
    cx: &StepCx,
    request: SelectRequest,
) -> Result<SelectResponse, StepError> {
    let mut client = SchedulerServiceClient::new(cx.peers.channel(&context.scheduler, &cx.cx));
    // Choosing changes nothing, so whatever went wrong may be tried again.
    let retry = |error: rpc::Error| StepError::Retry { reason: error.to_string(), unknown: false };
    Ok(client.select(request).await.map_err(rpc::Error::from).map_err(retry)?.into_inner())
}

/// Returns what the server holds: its ports first, since they are accounted for by its claim.
fn release(reader: &Reader<'_>, id: ServerId) -> Result<Advance, StepError> {
    if let Some(volumes) = disks::displace(reader, id)? {
        return Ok(Advance::Again(volumes));
    }
    let mut txn = Txn::new();
    placement::claim::release(reader, id.consumer(), &mut txn)?;
    let ports = networks::release_ports(reader, id.guest(), ROOM).map_err(StepError::fatal)?;
    if planted::is(Bug::UndoKeepsThePorts) {
        return Ok(Advance::Done(txn));
    }
    let part = ports.txn.operations();
    if ports.left > 0 || (part > 0 && txn.operations() + part > ROOM) {
        return Ok(Advance::Again(ports.txn));
    }
    txn.merge(ports.txn);
    Ok(Advance::Done(txn))
}

/// Whether the work was accepted a moment ago.
async fn is_young(cx: &StepCx) -> Result<bool, StepError> {
    let work = cx.view.read(|reader| reader.get::<Work>(&cx.work)).await??;
    let now = cx.cx.world().wall().as_micros();
    let until = |work: Work| Duration::from_micros(work.accepted.as_micros()) + HOSTS_COME_WITHIN;
    Ok(work.is_some_and(|(work, _)| Duration::from_micros(now) < until(work)))
}

pub(super) fn no_valid_host(decision: &SelectResponse, last_error: &str) -> String {
    let reasons: Vec<String> =
        decision.refusals.iter().map(|refusal| format!("{} × {}", refusal.count, refusal.reason)).collect();
    let mut text = format!("No valid host was found. {}", reasons.join(", "));
    if reasons.is_empty() {
        text.push_str("There are no hosts");
    }
    if !last_error.is_empty() {
        text = format!("{text}; the last host tried: {last_error}");
    }
    text
}

struct Build(Context);

#[async_trait]
impl Step<ServerWorkState> for Build {
    fn name(&self) -> &'static str {
        "build on node"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, state: &mut ServerWorkState) -> Result<Advance, StepError> {
        let id = common::subject(cx)?;
        if cx.restored && !common::has_guest(&self.0, cx, &state.node).await? {
            return Err(StepError::refused(RESTORED));
        }
        if disks::lend_ahead(&self.0, cx, id, &mut state.lent).await? {
            return Ok(Advance::Again(Txn::new()));
        }
        let password = common::asked(cx)?.admin_password;
        let built = cx.view.read(|reader| guest::build(reader, id, &password)).await?;
        let mut order: BuildOrder = built.map_err(StepError::fatal)?;
        disks::borrow(&self.0, cx, (id, &state.node), &mut order).await?;
        let ordered = match common::order(&self.0, cx, &state.node, Act::Build(order)).await {
            Err(StepError::Retry { reason, unknown: true }) if planted::is(Bug::TriesAnotherNode) => {
                OrderOutcome::Refused(reason)
            }
            ordered => ordered?,
        };
        match ordered {
            OrderOutcome::Done(response) => {
                common::note(state, &response);
                Ok(Advance::Done(Txn::new()))
            }
            OrderOutcome::Refused(reason) => Err(StepError::Failed { reason, clean: true, resume: Some(0) }),
            OrderOutcome::Away(reason) if cx.maybe_sent => Err(StepError::Retry { reason, unknown: true }),
            OrderOutcome::Away(reason) => Err(StepError::Failed { reason, clean: true, resume: Some(0) }),
        }
    }

    async fn undo(&self, cx: &StepCx, state: &mut ServerWorkState) -> Result<Advance, StepError> {
        let destroy = Act::Destroy(common::destroy(cx).await?);
        common::order(&self.0, cx, &state.node, destroy).await?.insisted()?;
        Ok(Advance::nothing())
    }
}

struct HandOver;

#[async_trait]
impl Step<ServerWorkState> for HandOver {
    fn name(&self) -> &'static str {
        "hand over"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, state: &mut ServerWorkState) -> Result<Advance, StepError> {
        let Some((mut server, revision)) = common::server(cx).await? else {
            return Err(StepError::fatal("the server is gone"));
        };
        let now = cx.cx.world().wall();
        // News of this very run may have come first: a guest that ended at once is not shown as running.
        if server.run < state.run || planted::is(Bug::HandsOverTheEnded) {
            server.state = VmState::Active;
            server.run = state.run;
        }
        (server.task, server.node, server.updated) = (None, Some(state.node.clone()), now);
        server.launched = server.launched.or(Some(now));
        let id = server.id;
        let held = cx.view.read(|reader| {
            let mut txn = Txn::new();
            let claim = placement::claim::hand_over(reader, id.consumer(), Holder::Consumer, &mut txn)?;
            disks::hand_over(reader, id, &mut txn)?;
            Ok::<_, StepError>((claim, txn, networks::ports_of(reader, id.guest()).map_err(StepError::fatal)?))
        });
        let (Some(_), mut txn, ports) = held.await?? else {
            return Err(StepError::fatal("the server has no claim to be handed over"));
        };
        server.ports = ports.into_iter().map(|(port, _)| port.id).collect();
        txn.replace(server.key(), revision, server.encode());
        Ok(Advance::Done(txn))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        // It is the last step: its own commit ends the work, so it is never done and then undone.
        Ok(Advance::nothing())
    }
}

struct BootConclusion;

#[async_trait]
impl Conclusion<ServerWorkState> for BootConclusion {
    async fn failing(&self, cx: &StepCx, _state: &mut ServerWorkState, reason: &str) -> Result<Txn, StepError> {
        let mut txn = Txn::new();
        if let Some((mut server, revision)) = common::server(cx).await? {
            let now = cx.cx.world().wall();
            if server.task == Some(Task::Deleting) {
                // Nobody waits for a node any more: the tenant's server is gone, its claims stay with this work.
                txn.remove(server.key(), revision);
                refund(&server, &mut txn);
                refund_ports(&server, &mut txn);
                let remembered = cx.view.read(|reader| {
                    let mut txn = Txn::new();
                    remember(reader, &server, now, &mut txn);
                    txn
                });
                txn.merge(remembered.await?);
                return Ok(txn);
            }
            (server.state, server.task, server.updated) = (VmState::Error, None, now);
            server.fault = Some(Fault { code: 500, message: reason.to_owned(), at: now });
            txn.replace(server.key(), revision, server.encode());
        }
        Ok(txn)
    }

    async fn ended(
        &self,
        cx: &StepCx,
        _state: &ServerWorkState,
        outcome: &Outcome,
        times: &[StepTime],
    ) -> Result<Txn, StepError> {
        let mut txn = common::finish_action(cx, outcome, times).await?;
        match outcome {
            Outcome::Succeeded => {}
            Outcome::Failed(_) => {
                // What was taken with the acceptance is still there if the first step never began.
                let id = common::subject(cx)?;
                let freed = cx.view.read(|reader| {
                    let mut txn = Txn::new();
                    placement::claim::release(reader, id.consumer(), &mut txn)?;
                    disks::free(cx, reader, id, &mut txn).map(|()| txn)
                });
                txn.merge(freed.await??);
                if let Some((server, revision)) = common::server(cx).await? {
                    txn.unchanged(server.key(), revision);
                    refund_ports(&server, &mut txn);
                    if planted::is(Bug::RefundsTwice) {
                        refund(&server, &mut txn);
                    }
                }
            }
        }
        Ok(txn)
    }
}
