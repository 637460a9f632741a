//! The steps that end placements, and release ports and records.

use std::time::Duration;

use async_trait::async_trait;
use balancers::tls_file;
use balancers::{Balancer, BalancerId, query};
use coordinator::{Advance, Effect, Step, StepCx, StepError};
use dispatch::CommandOutcome;
use networks::balancer::{bind, disassociate, release};
use node_spec::balancer_instance::BalancerPlacement;
use proto::agent::v1::perform_request::Action;
use proto::balancer::state::v1::BalancerOperationState as State;
use recycle_bin::{BinEntry, EntryKind};
use store::{Reader, Record, Txn};
use world::{Wall, World};

use super::ports::{self, Ports};
use crate::choice::{self, Context};
use crate::operation;
use crate::stale::StaleInstance;

/// How long a connected node may take to remove an instance. After that, a later operation tries again.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Adds the VIP port and the associations that `advance` removes to the recycle bin, if their load balancer is there.
fn retain_removed(world: &World, reader: &Reader<'_>, id: BalancerId, mut advance: Advance) -> Advance {
    // An unreadable entry must not block the deletion.
    if let Ok(Some((entry, _))) = recycle_bin::find_latest(reader, EntryKind::Balancer, id) {
        let (Advance::Again(txn) | Advance::Done(txn)) = &mut advance;
        networks::deleted::retain_with(reader, txn, &|deletion| BinEntry {
            deleter: entry.deleter.clone(),
            request_id: entry.request_id.clone(),
            ..BinEntry::new(world, reader, deletion, entry.retention)
        });
    }
    advance
}

/// Ends the placement of a load balancer that is being deleted, and unbinds its ports.
pub(super) struct Unplace;

fn unplace(reader: &Reader<'_>, id: BalancerId, now: Wall) -> Result<Advance, StepError> {
    let mut txn = Txn::new();
    let Some((mut balancer, revision)) = reader.get::<Balancer>(&id)? else { return Ok(Advance::nothing()) };
    if let Some(node) = balancer.node.take() {
        let stale = StaleInstance { balancer: id, node, epoch: balancer.epoch };
        balancer.epoch += 1;
        txn.put(stale.key(), stale.encode()).replace(balancer.key(), revision, balancer.encode());
    }
    for (port, revision) in ports::all(reader, id)? {
        if !ports::has_capacity(&txn) {
            return Ok(Advance::Again(txn));
        }
        disassociate(reader, &mut txn, &port).map_err(StepError::fatal)?;
        if port.node().is_some() {
            bind(&mut txn, (port, revision), None, now);
        }
    }
    Ok(Advance::Done(txn))
}

#[async_trait]
impl Step<State> for Unplace {
    const NAME: &'static str = "unbind ports";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut State) -> Result<Advance, StepError> {
        let id = operation::subject(cx)?;
        let world = cx.cx.world();
        let now = world.wall();
        cx.view.read(|reader| Ok(retain_removed(world, reader, id, unplace(reader, id, now)?))).await?
    }
}

/// Removes the stale instances of the nodes that are connected or off, one in each batch.
pub(super) struct RemoveStale(pub(super) Context);

#[async_trait]
impl Step<State> for RemoveStale {
    const NAME: &'static str = "remove from previous nodes";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut State) -> Result<Advance, StepError> {
        let id = operation::subject(cx)?;
        let next = cx.view.read(|reader| {
            for (stale, revision) in StaleInstance::of(reader, id)? {
                let is_off = choice::is_off(reader, &stale.node)?;
                if is_off || (!state.silent_nodes.contains(&stale.node) && self.0.is_connected(&stale.node)) {
                    return Ok(Some((stale, revision, is_off, reader.revision())));
                }
            }
            Ok::<_, StepError>(None)
        });
        let Some((stale, revision, is_off, read_at)) = next.await?? else { return Ok(Advance::nothing()) };
        let mut txn = Txn::new();
        if !is_off {
            let action =
                Action::RemoveBalancer(BalancerPlacement { epoch: stale.epoch, revision: read_at.as_u64() }.into());
            let sent = Box::pin(dispatch::send(&self.0.sessions, cx, &stale.node, id, action));
            if !matches!(cx.cx.world().timeout(TIMEOUT, sent).await, Ok(Ok(CommandOutcome::Done(_)))) {
                state.silent_nodes.push(stale.node);
                return Ok(Advance::Again(txn));
            }
        }
        txn.remove(stale.key(), revision);
        Ok(Advance::Again(txn))
    }
}

/// Releases the ports that no node can use any more, and the unused TLS files that did not fit into a request's commit.
pub(super) struct ReleasePorts;

fn release_ports(reader: &Reader<'_>, id: BalancerId, now: Wall) -> Result<Advance, StepError> {
    if let Some((balancer, revision)) = reader.get::<Balancer>(&id)? {
        let mut txn = Txn::new();
        tls_file::remove_unused(reader, &mut txn, &balancer);
        if txn.operations() > 0 {
            txn.replace(balancer.key(), revision, balancer.encode());
            return Ok(Advance::Again(txn));
        }
    }
    if !StaleInstance::of(reader, id)?.is_empty() {
        return Ok(Advance::nothing());
    }
    let released = match query::load(reader, id)? {
        None => ports::all(reader, id)?,
        Some(tree) if tree.balancer.deleting && tree.balancer.node.is_none() => ports::all(reader, id)?,
        // Its node has confirmed a command without the unused ports.
        Some(tree) if tree.balancer.applied_generation == tree.balancer.generation => Ports::of(reader, &tree)?.unused,
        Some(_) => Vec::new(),
    };
    let mut txn = Txn::new();
    for port in released {
        if !ports::has_capacity(&txn) {
            return Ok(Advance::Again(txn));
        }
        release(reader, &mut txn, port, now).map_err(StepError::fatal)?;
    }
    Ok(Advance::Done(txn))
}

#[async_trait]
impl Step<State> for ReleasePorts {
    const NAME: &'static str = "release ports";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut State) -> Result<Advance, StepError> {
        let id = operation::subject(cx)?;
        let world = cx.cx.world();
        let now = world.wall();
        cx.view.read(|reader| Ok(retain_removed(world, reader, id, release_ports(reader, id, now)?))).await?
    }
}

/// Deletes the load balancer and releases its quota. Ports that wait for a node outlive it.
pub(super) struct DeleteRecords;

#[async_trait]
impl Step<State> for DeleteRecords {
    const NAME: &'static str = "delete records";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut State) -> Result<Advance, StepError> {
        let id = operation::subject(cx)?;
        let removal = cx.view.read(|reader| {
            let mut txn = Txn::new();
            balancers::remove(reader, &mut txn, id).map(|()| txn)
        });
        Ok(Advance::Done(removal.await??))
    }
}
