//! Empties a node: by a drain, or after a fence. Each server moves by an operation of its own; these only begin them, a few at a time.
//!
//! `PowerOff` (call) and `Note` (store), of a fence: the node is off, and that is on record. `Empty` (store): begins the next move
//! whenever there is room for one, and ends when no server or volume is left that can move. Given up, nothing is undone: moves come to their ends.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use coordinator::record::{Work, busy_key};
use coordinator::{Advance, Effect, Step, StepCx, StepError, Workflow};
use placement::Node;
use prost::Message;
use proto::agent::v1::ListGuestsRequest;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::compute::state::v1::{NodeWork, NodeWorkState};
use store::{Reader, Record, Txn};
use telemetry::Cx;

use super::Context;
use super::clear::Silent;
use super::volume::migrate;
use crate::accept::moves::{self, Asked, NewMove};
use crate::action::Action;
use crate::drain::{self, VolumePlan};
use crate::emptying::{Fate, Reason, plan};
use crate::fence::Fence;
use crate::fields::{bytes, uuid};
use crate::operation::{NODE_DRAIN, NODE_FENCE, VERSION};

/// How long the agent of a node that is said to be off has to show that it is not.
const ANSWER_WAIT: Duration = Duration::from_secs(1);

pub(super) fn workflows(context: &Context) -> [Workflow; 2] {
    let drain: Vec<Box<dyn Step<NodeWorkState>>> = vec![Box::new(Empty { context: context.clone(), is_fenced: false })];
    let fence: Vec<Box<dyn Step<NodeWorkState>>> = vec![
        Box::new(PowerOff(context.clone())),
        Box::new(Note),
        Box::new(Empty { context: context.clone(), is_fenced: true }),
    ];
    [Workflow::new(NODE_DRAIN, VERSION, 1, drain, Silent), Workflow::new(NODE_FENCE, VERSION, 3, fence, Silent)]
}

fn asked(cx: &StepCx) -> Result<NodeWork, StepError> {
    NodeWork::decode(cx.input.clone()).map_err(StepError::refused)
}

/// The node, unless another agent has attended since it was to be fenced.
fn unchanged(reader: &Reader<'_>, asked: &NodeWork) -> Result<(Node, store::Revision), StepError> {
    let node = reader.get::<Node>(&asked.node)?.filter(|(node, _)| node.life == asked.life);
    node.ok_or_else(|| StepError::refused(format!("{} is back", asked.node)))
}

struct PowerOff(Context);

impl PowerOff {
    /// A person's word may have been on its way for so long that the host is back.
    async fn answers(&self, cx: &StepCx, node: &str) -> bool {
        let Some(target) = self.0.attendance.target(node) else { return false };
        let call = cx.cx.anew(ANSWER_WAIT);
        let mut client = AgentServiceClient::new(cx.peers.channel(&target, &call));
        client.list_guests(ListGuestsRequest::default()).await.is_ok()
    }
}

#[async_trait]
impl Step<NodeWorkState> for PowerOff {
    fn name(&self) -> &'static str {
        "cut its power"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut NodeWorkState) -> Result<Advance, StepError> {
        let asked = asked(cx)?;
        cx.view.read(|reader| unchanged(reader, &asked)).await??;
        let is_fenced = cx.view.read(|reader| Fence::of(reader, &asked.node)).await??.is_some();
        if !asked.by.is_empty() && self.answers(cx, &asked.node).await {
            return Err(StepError::refused(format!("{} is not off: its agent answers", asked.node)));
        }
        if asked.by.is_empty() && !is_fenced {
            let off = self.0.fencer.power_off(&asked.node).await;
            off.map_err(|reason| StepError::Retry { reason, unknown: false })?;
        }
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut NodeWorkState) -> Result<Advance, StepError> {
        // A person switches it on again.
        Ok(Advance::nothing())
    }
}

struct Note;

#[async_trait]
impl Step<NodeWorkState> for Note {
    fn name(&self) -> &'static str {
        "note the fence"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut NodeWorkState) -> Result<Advance, StepError> {
        let asked = asked(cx)?;
        let (node, revision) = cx.view.read(|reader| unchanged(reader, &asked)).await??;
        let by = if asked.by.is_empty() { "its fence program".to_owned() } else { asked.by };
        let mut txn = Txn::new();
        txn.unchanged(node.key(), revision);
        let fence = Fence { node: node.name, life: node.life, by, at: cx.cx.world().wall() };
        txn.put(fence.key(), fence.encode());
        Ok(Advance::Done(txn))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut NodeWorkState) -> Result<Advance, StepError> {
        // It is off all the same.
        Ok(Advance::nothing())
    }
}

struct Empty {
    context: Context,
    is_fenced: bool,
}

impl Empty {
    /// What comes next; nothing: that depends on what else happens.
    fn next(
        &self,
        cx: &StepCx,
        reader: &Reader<'_>,
        asked: &NodeWork,
        state: &NodeWorkState,
    ) -> Result<Option<(Advance, NodeWorkState)>, StepError> {
        let is_moving =
            |server: &Bytes| uuid(server).is_ok_and(|id| reader.entry(&busy_key(&id.to_string())).is_some());
        let mut moving = state.moving.clone();
        moving.retain(|server| is_moving(server));
        if moving.len() >= asked.at_once.max(1) as usize {
            return Ok(None);
        }
        let done = Some((Advance::nothing(), NodeWorkState::default()));
        let reason = match (self.is_fenced, asked.back) {
            (true, _) if Fence::of(reader, &asked.node)?.is_none() => return Ok(done),
            (true, _) => Reason::Fence { anew: asked.anew },
            (false, false) => Reason::Drain,
            (false, true) => Reason::Return,
        };
        let mut waits = !moving.is_empty();
        for (server, revision, fate) in plan(reader, &asked.node, reason, asked.since)? {
            let way = match fate {
                Fate::Moves(way) => way,
                Fate::Busy(_) => {
                    waits = true;
                    continue;
                }
                Fate::Stays(_) => continue,
            };
            let (mut txn, world) = (Txn::new(), cx.cx.world());
            let request = format!("req-{}", ids::random_uuid(world));
            let own = Cx::root(cx.cx.ring(), Some(request.as_str().into()), cx.cx.deadline());
            let action = Action::begun(&own, &server, way.action());
            txn.put(action.key(), action.encode());
            moving.push(bytes(server.id.as_uuid()));
            let new = NewMove { host: asked.back.then(|| asked.node.clone()), ..NewMove::by(way) };
            let (work, _) = reader.get::<Work>(&cx.work)?.ok_or_else(|| StepError::fatal("the work is gone"))?;
            let asked = Asked { new: &new, flavor: None, user: String::new() };
            let begun = moves::begin(&own, reader, &mut txn, (server, revision), asked, |_| Ok(work.owner));
            begun.map_err(|error| StepError::Retry { reason: error.to_string(), unknown: false })?;
            return Ok(Some((Advance::Again(txn), NodeWorkState { moving })));
        }
        // One that is being built there is not on it yet.
        waits |= is_awaited(reader, &asked.node, self.is_fenced || asked.back);
        if reason == Reason::Drain {
            let volumes = drain::plan(reader, &asked.node, asked.since)?;
            let is_busy = volumes.iter().any(|(.., plan)| matches!(plan, VolumePlan::Busy(_)));
            for (volume, revision, _) in volumes.into_iter().filter(|(.., plan)| *plan == VolumePlan::Migrates) {
                let is_connected = |node: &str| self.context.attendance.target(node).is_some();
                let Some(destination) = drain::destination(reader, &volume, is_connected)? else {
                    waits = true;
                    continue;
                };
                let mut txn = Txn::new();
                moving.push(bytes(volume.id.as_uuid()));
                migrate::begin(&self.context, cx, reader, ((volume, revision), destination), &mut txn)?;
                return Ok(Some((Advance::Again(txn), NodeWorkState { moving })));
            }
            waits |= is_busy || drain::in_flight(reader).iter().any(|(_, to)| *to == asked.node);
        }
        Ok(if waits { None } else { done })
    }
}

/// Whether a server is on its way to `node`, unless that is of no concern.
fn is_awaited(reader: &Reader<'_>, node: &str, is_unconcerned: bool) -> bool {
    let comes = |work: Work| {
        let Some((server, _)) = reader.get::<crate::Server>(&work.subject).ok().flatten() else { return false };
        let moving = crate::Migration::open(reader, server.id).ok().flatten();
        let claimed = crate::location::node_of(reader, &server).filter(|_| server.node.is_none());
        claimed.as_deref() == Some(node) || moving.is_some_and(|(it, _)| it.other_node() == Some(node))
    };
    !is_unconcerned && reader.all::<Work>().filter_map(Result::ok).any(|(work, _)| comes(work))
}

#[async_trait]
impl Step<NodeWorkState> for Empty {
    fn name(&self) -> &'static str {
        "move its servers"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, state: &mut NodeWorkState) -> Result<Advance, StepError> {
        let asked = asked(cx)?;
        loop {
            let (seen, next) = cx.view.read(|reader| (reader.revision(), self.next(cx, reader, &asked, state))).await?;
            if let Some((advance, next)) = next? {
                *state = next;
                return Ok(advance);
            }
            cx.view.advanced(seen).await;
        }
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut NodeWorkState) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}
