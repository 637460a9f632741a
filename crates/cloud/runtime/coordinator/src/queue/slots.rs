//! Which commands may be in progress on nodes. Pure.
//!
//! A command may last for minutes, so a fair order alone would not help a project that arrives when all slots are taken.
//! A flow or a node therefore gets another slot only while it holds fewer than a multiple of the free ones, like a port
//! of a switch with a shared buffer. One busy flow can use most slots, and several leave proportionally fewer free.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use throttle::Load;

use super::Flow;

/// A flow holds at most this many times the free slots: 15 of 16 if it is alone.
const FLOW_FACTOR: usize = 15;
const FLOW_FACTOR_URGENT: usize = 31;
/// A node holds at most half of the slots. Urgent commands, and a flow's only command, may raise that to three quarters.
const NODE_FACTOR: usize = 1;
const NODE_FACTOR_PREFERRED: usize = 3;

/// A request for a slot.
#[derive(Clone, Debug)]
pub(super) struct Demand {
    pub(super) flow: Flow,
    pub(super) node: Arc<str>,
    pub(super) is_urgent: bool,
}

/// Identifies a slot, from its request to its release. A later request has a greater id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SlotId(u64);

/// The slots in use, and the waiters `W` for further ones.
pub(super) struct Slots<W> {
    usage: Usage,
    /// By urgency and flow. No group is empty.
    waiting: BTreeMap<(bool, Flow), Group<W>>,
    latest: SlotId,
}

#[derive(Default)]
struct Usage {
    ceiling: usize,
    held: BTreeSet<SlotId>,
    by_flow: BTreeMap<Flow, usize>,
    by_node: BTreeMap<Arc<str>, usize>,
}

/// The waiters of one flow and urgency. Nodes are served in rotation, so that a slow one does not block the others.
struct Group<W> {
    by_node: BTreeMap<Arc<str>, BTreeMap<SlotId, W>>,
    last_served: Arc<str>,
}

impl Usage {
    fn free(&self) -> usize {
        self.ceiling.saturating_sub(self.held.len())
    }

    fn of_flow(&self, flow: &Flow) -> usize {
        self.by_flow.get(flow).copied().unwrap_or(0)
    }

    /// If the flow may take a slot: the number of slots at which a node is full for it.
    fn node_limit(&self, flow: &Flow, is_urgent: bool) -> Option<usize> {
        let held = self.of_flow(flow);
        // The last slot is for a flow that has none.
        let spare = self.free().checked_sub(1)?;
        let flow_factor = if is_urgent { FLOW_FACTOR_URGENT } else { FLOW_FACTOR };
        let node_factor = if is_urgent || held == 0 { NODE_FACTOR_PREFERRED } else { NODE_FACTOR };
        (held == 0 || held < flow_factor * spare).then_some(node_factor * self.free())
    }

    fn is_below(&self, node: &str, limit: usize) -> bool {
        self.by_node.get(node).is_none_or(|held| *held < limit)
    }

    fn take(&mut self, id: SlotId, demand: &Demand) {
        self.held.insert(id);
        *self.by_flow.entry(demand.flow.clone()).or_default() += 1;
        *self.by_node.entry(Arc::clone(&demand.node)).or_default() += 1;
    }
}

fn decrement<K: Ord>(counts: &mut BTreeMap<K, usize>, key: &K) {
    match counts.get_mut(key) {
        Some(count) if *count > 1 => *count -= 1,
        Some(_) | None => drop(counts.remove(key)),
    }
}

impl<W> Slots<W> {
    pub(super) fn new(ceiling: usize) -> Slots<W> {
        Slots { usage: Usage { ceiling, ..Usage::default() }, waiting: BTreeMap::new(), latest: SlotId::default() }
    }

    pub(super) fn set_ceiling(&mut self, ceiling: usize) {
        self.usage.ceiling = ceiling;
    }

    pub(super) fn load(&self) -> Load {
        let queued: usize = self.waiting.values().flat_map(|group| group.by_node.values()).map(BTreeMap::len).sum();
        Load { limit: self.usage.ceiling as u64, running: self.usage.held.len() as u64, queued: queued as u64 }
    }

    /// Takes a slot if the limits allow it. It overtakes no waiter that could have one, provided that every change is
    /// followed by [`Slots::grant`].
    pub(super) fn try_take(&mut self, demand: &Demand) -> Option<SlotId> {
        let limit = self.usage.node_limit(&demand.flow, demand.is_urgent)?;
        self.usage.is_below(&demand.node, limit).then(|| {
            self.latest.0 += 1;
            self.usage.take(self.latest, demand);
            self.latest
        })
    }

    pub(super) fn enqueue(&mut self, demand: &Demand, waiter: W) -> SlotId {
        self.latest.0 += 1;
        let new = || Group { by_node: BTreeMap::new(), last_served: "".into() };
        let group = self.waiting.entry((demand.is_urgent, demand.flow.clone())).or_insert_with(new);
        group.by_node.entry(Arc::clone(&demand.node)).or_default().insert(self.latest, waiter);
        self.latest
    }

    /// Gives a slot to the next waiter that may have one: urgent commands first, then the flow that holds the fewest.
    pub(super) fn grant(&mut self) -> Option<W> {
        let candidates = self.waiting.iter().filter_map(|((is_urgent, flow), group)| {
            let limit = self.usage.node_limit(flow, *is_urgent)?;
            let last = &*group.last_served;
            let after = group.by_node.range::<str, _>((Bound::Excluded(last), Bound::Unbounded));
            let before = group.by_node.range::<str, _>((Bound::Unbounded, Bound::Included(last)));
            let (node, waiters) = after.chain(before).find(|(node, _)| self.usage.is_below(node, limit))?;
            Some((!*is_urgent, self.usage.of_flow(flow), *waiters.first_key_value()?.0, flow, node))
        });
        let (is_normal, _, id, flow, node) = candidates.min()?;
        let demand = Demand { flow: flow.clone(), node: Arc::clone(node), is_urgent: !is_normal };
        self.usage.take(id, &demand);
        self.waiting.get_mut(&(demand.is_urgent, demand.flow.clone()))?.last_served = Arc::clone(&demand.node);
        self.dequeue(id, &demand)
    }

    /// Releases a slot, or ends the wait for it.
    pub(super) fn release(&mut self, id: SlotId, demand: &Demand) {
        if self.usage.held.remove(&id) {
            decrement(&mut self.usage.by_flow, &demand.flow);
            decrement(&mut self.usage.by_node, &demand.node);
        } else {
            self.dequeue(id, demand);
        }
    }

    fn dequeue(&mut self, id: SlotId, demand: &Demand) -> Option<W> {
        let key = (demand.is_urgent, demand.flow.clone());
        let group = self.waiting.get_mut(&key)?;
        let waiters = group.by_node.get_mut(&demand.node)?;
        let waiter = waiters.remove(&id);
        if waiters.is_empty() {
            group.by_node.remove(&demand.node);
        }
        if group.by_node.is_empty() {
            self.waiting.remove(&key);
        }
        waiter
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn demand(project: impl ToString, node: impl ToString) -> Demand {
        Demand { flow: Flow::Project(project.to_string().into()), node: node.to_string().into(), is_urgent: false }
    }

    /// The number of slots that `demands` get.
    fn taken(slots: &mut Slots<()>, demands: impl Iterator<Item = Demand>) -> usize {
        demands.filter(|demand| slots.try_take(demand).is_some()).count()
    }

    #[test]
    fn one_project_leaves_slots_for_others() {
        for (ceiling, most) in [(1024, 960), (8, 7), (2, 1)] {
            let mut slots = Slots::new(ceiling);
            assert_eq!(taken(&mut slots, (0..2000).map(|node| demand("busy", node))), most);
            assert!(slots.try_take(&demand("quiet", 0)).is_some());
        }
    }

    #[test]
    fn one_node_leaves_slots_for_others() {
        let mut slots = Slots::new(1024);
        assert_eq!(taken(&mut slots, (0..2000).map(|_| demand("busy", "slow"))), 512);
        assert_eq!(taken(&mut slots, (0..2000).map(|project| demand(project, "slow"))), 256);
        assert!(slots.try_take(&demand("busy", "healthy")).is_some());
    }

    #[test]
    fn ceiling_of_one_serves_urgent_then_oldest() {
        let (mut slots, first) = (Slots::new(1), demand("a", "n"));
        let urgent = Demand { is_urgent: true, ..demand("z", "n") };
        let mut held = (slots.try_take(&first).unwrap(), first);
        let demands = [demand("c", "n"), demand("cancelled", "n"), demand("b", "n"), urgent];
        let ids: Vec<SlotId> = demands.iter().enumerate().map(|(index, demand)| slots.enqueue(demand, index)).collect();
        slots.release(ids[1], &demands[1]);
        for expected in [3, 0, 2] {
            assert_eq!(slots.grant(), None);
            slots.release(held.0, &held.1);
            assert_eq!(slots.grant(), Some(expected));
            held = (ids[expected], demands[expected].clone());
        }
        slots.release(held.0, &held.1);
        assert!(slots.waiting.is_empty() && slots.usage.by_flow.is_empty() && slots.usage.by_node.is_empty());
    }

    #[test]
    fn nodes_of_one_project_are_served_in_rotation() {
        let mut slots = Slots::new(0);
        for node in ["a", "a", "a", "b", "b", "c"] {
            slots.enqueue(&demand("p", node), node);
        }
        slots.set_ceiling(64);
        assert_eq!(std::iter::from_fn(|| slots.grant()).collect::<String>(), "abcaba");
    }
}
