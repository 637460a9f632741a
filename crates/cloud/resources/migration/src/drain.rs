//! Empties a node, for a drain or after a fence. Each server migrates in its own operation; these workflows only start
//! them, a few at a time, after planning all [`destinations`].
//!
//! `PowerOff` (call) and `RecordFence` (store), for a fence: power the node off or isolate it, and record that.
//! `MigrateAll` (store):
//! starts the next migration whenever the concurrency limit allows, and ends when no server, volume or load balancer is left
//! that can migrate. An abort undoes nothing: running migrations complete.

pub(crate) mod accept;
mod destinations;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coordinator::record::Operation;
use coordinator::{Advance, Effect, NoConclusion, Step, StepCx, StepError, Workflow};
use dispatch::VERSION;
use placement::Node;
use prost::Message;
use proto::agent::v1::ListGuestsRequest;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::compute::state::v1::{NodeOperation, NodeOperationState};
use servers::fence::Fence;
use servers::step::Context;
use store::fields::bytes;
use store::{Reader, Record, Txn};
use volumes::Attachment;
use volumes::workflow::relocate::Host;
use volumes::workflow::{migrate, relocate};

use crate::drain::accept::{NODE_DRAIN, NODE_FENCE};
use crate::launch::{self, launch};
use crate::migrate::accept::NewMigration;
use crate::node_plan::{Reason, ServerPlan, plan};
use crate::volume_plan::{self, VolumePlan};
use crate::{balancer_plan, isolation};

/// How long to probe the agent of a node that an operator has declared off.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Cuts the power of nodes.
#[async_trait]
pub trait Fencer: Send + Sync {
    /// On success, the node is off. Idempotent.
    async fn power_off(&self, node: &str) -> Result<(), String>;
}

pub(crate) fn workflows(context: &Context, fencer: &Arc<dyn Fencer>) -> [Workflow; 2] {
    let migrate_all = |is_fenced| MigrateAll { context: context.clone(), is_fenced };
    let drain = Workflow::builder(NODE_DRAIN, VERSION).step(migrate_all(false));
    let fence = Workflow::builder(NODE_FENCE, VERSION)
        .step(PowerOff(context.clone(), Arc::clone(fencer)))
        .step(RecordFence)
        .step(migrate_all(true));
    [drain.build(NoConclusion), fence.build(NoConclusion)]
}

fn input(cx: &StepCx) -> Result<NodeOperation, StepError> {
    NodeOperation::decode(cx.input.clone()).map_err(StepError::refused)
}

/// The node, unless a new agent incarnation has connected since the fence was requested.
fn unchanged(reader: &Reader<'_>, input: &NodeOperation) -> Result<(Node, store::Revision), StepError> {
    let node = reader.get::<Node>(&input.node)?.filter(|(node, _)| node.incarnation == input.incarnation);
    node.ok_or_else(|| StepError::refused(format!("{} is back", input.node)))
}

/// The node's fence, if it is at least as strong as the requested one.
fn find_sufficient(reader: &Reader<'_>, input: &NodeOperation) -> Result<Option<Fence>, store::DecodeError> {
    let found = Fence::or_isolation_of(reader, &input.node)?.map(|(fence, _)| fence);
    Ok(found.filter(|fence| input.isolate || !fence.is_isolation))
}

/// Nothing to undo: an operator powers it on again.
struct PowerOff(Context, Arc<dyn Fencer>);

impl PowerOff {
    /// The operator's confirmation may be so old that the host is running again.
    async fn answers(&self, cx: &StepCx, node: &str) -> bool {
        let Some(target) = self.0.sessions.target(node) else { return false };
        let call = cx.cx.with_timeout(PROBE_TIMEOUT);
        let mut client = AgentServiceClient::new(cx.peers.channel(&target, &call));
        match client.list_guests(ListGuestsRequest::default()).await {
            Ok(_) => true,
            // An agent that refuses the call because of load is running.
            Err(status) => rpc::retry_after(status.metadata().as_ref()).is_some(),
        }
    }
}

#[async_trait]
impl Step<NodeOperationState> for PowerOff {
    const NAME: &'static str = "power off node";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut NodeOperationState) -> Result<Advance, StepError> {
        let input = input(cx)?;
        let (node, _) = cx.view.read(|reader| unchanged(reader, &input)).await??;
        let is_fenced = cx.view.read(|reader| find_sufficient(reader, &input)).await??.is_some();
        cx.end_turn();
        if input.isolate {
            if !is_fenced {
                isolation::end_lease(&self.0, cx, &node).await?;
            }
            return Ok(Advance::nothing());
        }
        if !input.by.is_empty() && self.answers(cx, &input.node).await {
            return Err(StepError::refused(format!("{} is not off: its agent answers", input.node)));
        }
        if input.by.is_empty() && !is_fenced {
            let off = world::inputs::wait("fence program", self.1.power_off(&input.node)).await;
            off.map_err(StepError::retry)?;
        }
        Ok(Advance::nothing())
    }
}

/// Nothing to undo: the node is off regardless.
struct RecordFence;

#[async_trait]
impl Step<NodeOperationState> for RecordFence {
    const NAME: &'static str = "record fence";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut NodeOperationState) -> Result<Advance, StepError> {
        let input = input(cx)?;
        let (mut node, revision) = cx.view.read(|reader| unchanged(reader, &input)).await??;
        let mut txn = Txn::new();
        let by = if input.isolate {
            if cx.view.read(|reader| find_sufficient(reader, &input)).await??.is_some() {
                return Ok(Advance::nothing());
            }
            node.facts.insert(node_spec::lease::ISOLATED_FACT.to_owned(), "its lease is revoked".to_owned());
            txn.replace(node.key(), revision, node.encode());
            "the expiry of its lease".to_owned()
        } else {
            txn.unchanged(node.key(), revision);
            if input.by.is_empty() { "its fence program".to_owned() } else { input.by }
        };
        let at = cx.cx.world().wall();
        let fence = Fence { node: node.name, incarnation: node.incarnation, by, at, is_isolation: input.isolate };
        txn.put(fence.key(), fence.encode());
        Ok(Advance::Done(txn))
    }
}

struct MigrateAll {
    context: Context,
    is_fenced: bool,
}

/// The next action of [`MigrateAll`].
enum NextAction {
    /// Commit a transition, with this state.
    Commit(Advance, NodeOperationState),
    /// Plan the destinations of the remaining servers.
    Plan(Reason),
    /// Wait for the store to change.
    Wait,
}

impl MigrateAll {
    /// `is_plan_fresh`: the destinations in `state` were just planned, so a server without one fits nowhere.
    fn next(
        &self,
        cx: &StepCx,
        reader: &Reader<'_>,
        input: &NodeOperation,
        state: &NodeOperationState,
        is_plan_fresh: bool,
    ) -> Result<NextAction, StepError> {
        let mut state = state.clone();
        state.migrating.retain(|id| launch::is_busy(reader, id));
        if state.migrating.len() >= input.concurrency.max(1) as usize {
            return Ok(NextAction::Wait);
        }
        let done = NextAction::Commit(Advance::nothing(), NodeOperationState::default());
        let reason = match (self.is_fenced, input.migrate_back) {
            (true, _) if find_sufficient(reader, input)?.is_none() => return Ok(done),
            (true, _) if input.isolate => Reason::Isolation,
            (true, _) => Reason::Fence { rebuild: input.rebuild },
            (false, false) => Reason::Drain,
            (false, true) => Reason::Return,
        };
        let mut waits = !state.migrating.is_empty();
        let mut ready = Vec::new();
        let mut staying = 0;
        for (server, revision, server_plan) in plan(reader, &input.node, reason, input.since)? {
            match server_plan {
                ServerPlan::Migrates(migration_type) => ready.push((server, revision, migration_type)),
                ServerPlan::Busy(_) => waits = true,
                ServerPlan::Stays(..) => staying += 1,
            }
        }
        // A server that has become busy may change, so it is planned again later.
        let ready_ids: BTreeSet<_> = ready.iter().map(|(server, ..)| bytes(server.id.as_uuid())).collect();
        state.planned.retain(|planned| ready_ids.contains(&planned.server));
        if !state.planned.is_empty() {
            waits = true;
            ready.retain(|(server, ..)| {
                destinations::find(&state, server.id).is_some() && !destinations::follows_another(&state, server)
            });
        } else if !ready.is_empty() && reason != Reason::Return {
            if state.migrating.iter().any(|server| destinations::is_claiming(reader, server)) {
                return Ok(NextAction::Wait);
            }
            if !is_plan_fresh {
                return Ok(NextAction::Plan(reason));
            }
        }
        if let Some((server, revision, migration_type)) = ready.into_iter().next() {
            let new = NewMigration {
                host: input.migrate_back.then(|| input.node.clone()),
                planned: destinations::find(&state, server.id).map(|at| state.planned.remove(at)),
                ..NewMigration::of_type(migration_type)
            };
            state.migrating.push(bytes(server.id.as_uuid()));
            return Ok(NextAction::Commit(Advance::Again(launch(cx, reader, server, revision, &new)?), state));
        }
        // A server that is being built there is not yet listed on the node.
        waits |= has_incoming_server(reader, &input.node, self.is_fenced || input.migrate_back);
        if reason == Reason::Drain {
            let volumes = volume_plan::plan(reader, &input.node, input.since)?;
            staying += volumes.iter().filter(|(.., plan)| matches!(plan, VolumePlan::Stays(..))).count();
            let is_busy = volumes.iter().any(|(.., plan)| matches!(plan, VolumePlan::Busy(_)));
            for (volume, revision, _) in volumes.into_iter().filter(|(.., plan)| *plan == VolumePlan::Migrates) {
                if let Some((attachment, _)) = reader.get::<Attachment>(&volume.id)? {
                    let Ok(host) = Host::of(reader, &servers::ServerRecords, (&volume, &attachment))? else { continue };
                    let mut txn = Txn::new();
                    state.migrating.push(bytes(volume.id.as_uuid()));
                    relocate::begin(cx, reader, (volume, revision), (&attachment, host), &mut txn)?;
                    return Ok(NextAction::Commit(Advance::Again(txn), state));
                }
                let is_connected = |node: &str| self.context.sessions.target(node).is_some();
                let Some(destination) = volume_plan::destination(reader, &volume, is_connected)? else {
                    waits = true;
                    continue;
                };
                let mut txn = Txn::new();
                state.migrating.push(bytes(volume.id.as_uuid()));
                migrate::begin(&self.context.volumes(), cx, reader, ((volume, revision), destination), &mut txn)?;
                return Ok(NextAction::Commit(Advance::Again(txn), state));
            }
            waits |= is_busy || volume_plan::in_flight(reader).iter().any(|(_, to)| *to == input.node);
            waits |= self.has_leaving_balancer(reader, &input.node);
        }
        if !waits && staying > 0 {
            world::origin::announce_operation_failure(&format!(
                "{staying} of its servers and volumes could not be migrated"
            ));
        }
        Ok(if waits { NextAction::Wait } else { done })
    }

    /// Whether `node` has a load balancer that can fail over.
    fn has_leaving_balancer(&self, reader: &Reader<'_>, node: &str) -> bool {
        let is_connected = |other: &str| self.context.sessions.target(other).is_some();
        let placed = balancer_plan::on_node(reader, node).unwrap_or_default();
        placed.iter().any(|balancer| balancer_plan::has_destination(reader, balancer, is_connected))
    }
}

/// Whether a server is being built on or migrated to `node`; always false if `is_unconcerned`.
fn has_incoming_server(reader: &Reader<'_>, node: &str, is_unconcerned: bool) -> bool {
    let is_incoming = |operation: Operation| {
        let Some((server, _)) = reader.get_by_text::<servers::Server>(&operation.subject).ok().flatten() else {
            return false;
        };
        let migrating = servers::Migration::open(reader, server.id).ok().flatten();
        let claimed = servers::location::node_of(reader, &server).filter(|_| server.node.is_none());
        claimed.as_deref() == Some(node) || migrating.is_some_and(|(it, _)| it.other_node() == Some(node))
    };
    !is_unconcerned && reader.all::<Operation>().filter_map(Result::ok).any(|(operation, _)| is_incoming(operation))
}

#[async_trait]
impl Step<NodeOperationState> for MigrateAll {
    const NAME: &'static str = "migrate servers";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, state: &mut NodeOperationState) -> Result<Advance, StepError> {
        let input = input(cx)?;
        let mut current = state.clone();
        let mut is_plan_fresh = false;
        loop {
            let read =
                cx.view.read(|reader| (reader.revision(), self.next(cx, reader, &input, &current, is_plan_fresh)));
            let (seen, next) = read.await?;
            match next? {
                NextAction::Commit(advance, next) => {
                    *state = next;
                    return Ok(advance);
                }
                NextAction::Plan(reason) => {
                    current.planned = destinations::plan(&self.context, cx, &input, reason).await?;
                    is_plan_fresh = true;
                }
                NextAction::Wait => {
                    cx.end_turn();
                    cx.view.advanced(seen).await;
                }
            }
        }
    }
}
