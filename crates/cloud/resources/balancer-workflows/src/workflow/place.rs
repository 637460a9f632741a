//! The step that chooses the node, and binds the load balancer's ports to it.

use std::time::Duration;

use async_trait::async_trait;
use balancers::{Balancer, BalancerId, BalancerTree};
use coordinator::{Advance, Effect, StepCx, StepError, UndoableStep};
use migration::balancer_plan::find_required_uplinks;
use networks::balancer::{bind, claim_member_port};
use networks::{Plan, Requester, Subnet, SubnetId};
use node_spec::balancer_instance::NICS_MAX;
use nodes::uplinks::Uplinks;
use placement::Node;
use prost::Message;
use proto::balancer::state::v1::{BalancerOperation, BalancerOperationState as State};
use store::{Reader, Record, Txn};

use super::ports::{self, Ports};
use crate::choice::{self, Context};
use crate::operation::{self, NO_NODE, NO_UPLINK, NODE_UNREACHABLE};
use crate::stale::{StaleInstance, bytes};

/// The most nodes that one operation tries.
const NODES_MAX: usize = 3;
/// A new load balancer waits this often, and this long each time, for an eligible node to connect: the node's agent or this
/// coordinator may just have started.
const WAITS_MAX: u128 = nodes::RESTART_GRACE.as_millis() / WAIT.as_millis();
const WAIT: Duration = Duration::from_millis(500);

pub(super) struct ChooseNode(pub(super) Context);

impl ChooseNode {
    /// The next batch. `None`: it must wait for a node.
    fn next(
        &self,
        cx: &StepCx,
        reader: &Reader<'_>,
        id: BalancerId,
        before: &State,
    ) -> Result<Option<(Advance, State)>, StepError> {
        let tree = ports::live_tree(reader, id)?;
        let (mut txn, mut state, now) = (Txn::new(), before.clone(), cx.cx.world().wall());
        let ports = Ports::of(reader, &tree)?;
        state.generation = tree.balancer.generation;
        if state.node.is_empty() {
            let Some((node, is_new)) = self.choose(cx, reader, &tree, &state)? else { return Ok(None) };
            if is_new {
                state.generation = begin_placement(reader, &mut txn, id, &node)?;
                state.unconfirmed_ports = ports.needed.iter().map(|(port, _)| bytes(port.id.as_uuid())).collect();
            }
            state.node = node;
        }
        let (missing, is_complete, count) = (ports.next_missing(&state), ports.is_complete(), ports.needed.len());
        let node = state.node.clone();
        let needed = ports.needed.into_iter().map(|port| (port, Some(node.as_str())));
        let wanted = ports.unused.into_iter().map(|port| (port, None)).chain(needed);
        for ((port, revision), node) in wanted.filter(|((port, _), node)| port.node() != *node) {
            if !ports::has_capacity(&txn) {
                return Ok(Some((Advance::Again(txn), state)));
            }
            let port_id = bytes(port.id.as_uuid());
            if node.is_some() && !state.unconfirmed_ports.contains(&port_id) {
                state.unconfirmed_ports.push(port_id);
            }
            bind(&mut txn, (port, revision), node, now);
        }
        let Some(subnet) = missing else {
            if is_complete {
                state.port_error.clear();
            }
            return Ok(Some((Advance::Done(txn), state)));
        };
        if ports::has_capacity(&txn) {
            // The other members are served without this port.
            if let Err(reason) = self.claim(cx, reader, &mut txn, &tree, (subnet, count), &mut state) {
                state.failed_subnets.push(bytes(subnet.as_uuid()));
                state.port_error = format!("it cannot reach its members on the subnet {subnet}: {reason}");
            }
        }
        Ok(Some((Advance::Again(txn), state)))
    }

    /// The node, and whether it begins a new placement. `None`: an eligible node may connect soon.
    fn choose(
        &self,
        cx: &StepCx,
        reader: &Reader<'_>,
        tree: &BalancerTree,
        state: &State,
    ) -> Result<Option<(String, bool)>, StepError> {
        let balancer = &tree.balancer;
        let input = BalancerOperation::decode(cx.input.clone()).map_err(StepError::refused)?;
        let (present, has_failed) = (balancer.node.as_ref(), |node: &String| state.failed_nodes.contains(node));
        let retained = present.filter(|node| !has_failed(node) && input.ending_epoch != Some(balancer.epoch));
        let wanted = Uplinks::of_networks(reader, tree.required_subnets().into_keys().chain([balancer.vip_network]))?;
        if let Some(node) = retained.filter(|node| wanted.check_named(reader, node).is_ok()) {
            return Ok(Some((node.clone(), false)));
        }
        let is_excluded = |node: &String| Some(node) == present || has_failed(node);
        let required = find_required_uplinks(reader, balancer);
        // If no node reaches the networks of new members too, the other members are still served.
        let fallback = Some(&required).filter(|required| retained.is_none() && **required != wanted);
        let mut choices = [&wanted].into_iter().chain(fallback);
        if state.failed_nodes.len() < NODES_MAX
            && let Some((node, pending)) =
                choices.find_map(|uplinks| self.0.choose(reader, balancer, uplinks, is_excluded))
        {
            cx.hold(pending);
            return Ok(Some((node, true)));
        }
        if let Some(node) = retained {
            return Ok(Some((node.clone(), false)));
        }
        let refuse = |reason: &'static str| StepError::refused(if required.is_empty() { reason } else { NO_UPLINK });
        let Some(node) = present else {
            let mut nodes = reader.all::<Node>().filter_map(Result::ok);
            let is_expected =
                nodes.any(|(node, _)| choice::is_eligible(&node) && required.check(reader, &node).is_ok());
            return if is_expected { Ok(None) } else { Err(refuse(NO_NODE)) };
        };
        if !self.0.is_connected(node) || choice::is_off(reader, node)? {
            Err(refuse(NODE_UNREACHABLE))
        } else if has_failed(node) {
            Err(StepError::refused(state.node_error.as_str()))
        } else {
            Ok(Some((node.clone(), input.recreates)))
        }
    }

    /// Creates a port on `subnet`, in addition to `count` others.
    fn claim(
        &self,
        cx: &StepCx,
        reader: &Reader<'_>,
        txn: &mut Txn,
        tree: &BalancerTree,
        (subnet, count): (SubnetId, usize),
        state: &mut State,
    ) -> Result<(), String> {
        if count >= NICS_MAX {
            return Err(format!("a load balancer has at most {NICS_MAX} ports"));
        }
        let network = reader.shared::<Subnet>(&subnet).map_err(|error| error.to_string())?.map(|(it, _)| it.network);
        let uplinks = Uplinks::of_networks(reader, network).map_err(|error| error.to_string())?;
        uplinks.check_named(reader, &state.node).map_err(|error| format!("its node {} {error}", state.node))?;
        let balancer = &tree.balancer;
        // The network may no longer be shared with the project.
        let requester = Requester { project: balancer.project.clone(), admin: false };
        let mut plan = Plan::new(reader, cx.cx.world(), &self.0.picks, &requester);
        plan.avoid(tree.all_members().map(|member| member.address));
        let port = claim_member_port(&mut plan, balancer.id, &balancer.project, subnet, &state.node);
        state.unconfirmed_ports.push(bytes(port.map_err(|error| error.to_string())?.id.as_uuid()));
        let (planned, picked) = plan.finish();
        txn.merge(planned);
        cx.hold(picked);
        Ok(())
    }
}

/// Records `node` as the load balancer's in a new epoch. Returns the generation that it must confirm.
fn begin_placement(reader: &Reader<'_>, txn: &mut Txn, id: BalancerId, node: &str) -> Result<u64, StepError> {
    let found = reader.get::<Balancer>(&id)?;
    let (mut balancer, revision) = found.ok_or_else(|| StepError::refused("the load balancer was deleted"))?;
    if let Some(previous) = balancer.node.replace(node.to_owned()).filter(|previous| previous != node) {
        let stale = StaleInstance { balancer: id, node: previous, epoch: balancer.epoch };
        txn.put(stale.key(), stale.encode());
    }
    // The new instance replaces a stale one.
    let replaced = StaleInstance::key_on(id, node);
    if let Some(entry) = reader.entry(&replaced) {
        txn.remove(replaced, entry.modified);
    }
    balancer.epoch += 1;
    balancer.generation = balancer.generation.max(balancer.applied_generation + 1);
    txn.replace(balancer.key(), revision, balancer.encode());
    Ok(balancer.generation)
}

#[async_trait]
impl UndoableStep<State> for ChooseNode {
    const NAME: &'static str = "choose node and bind ports";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, state: &mut State) -> Result<Advance, StepError> {
        let id = operation::subject(cx)?;
        for _ in 0..WAITS_MAX {
            if let Some((advance, next)) = cx.view.read(|reader| self.next(cx, reader, id, state)).await?? {
                *state = next;
                return Ok(advance);
            }
            cx.end_turn();
            cx.cx.world().sleep(WAIT).await;
        }
        Err(StepError::refused(NO_NODE))
    }

    /// Unbinds the ports that the node may lack, so that no traffic and no router's gateway depends on them. Their addresses
    /// stay claimed, and the node remains the load balancer's until another one is chosen.
    async fn undo(&self, cx: &StepCx, state: &mut State) -> Result<Advance, StepError> {
        let id = operation::subject(cx)?;
        let (mut txn, now) = (Txn::new(), cx.cx.world().wall());
        for (port, revision) in cx.view.read(|reader| ports::all(reader, id)).await?? {
            if port.node().is_some() && state.unconfirmed_ports.contains(&bytes(port.id.as_uuid())) {
                bind(&mut txn, (port, revision), None, now);
            }
        }
        state.unconfirmed_ports.clear();
        state.failed_nodes.push(std::mem::take(&mut state.node));
        state.node_error = operation::shortened(cx.failure.as_deref().unwrap_or_default());
        Ok(Advance::Done(txn))
    }
}
