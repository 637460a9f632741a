//! Start-time fair queuing, with precedence for quiet flows.
//!
//! Each flow has a *tag*: the virtual time at which its next item is due. Serving an item advances the tag by the item's
//! cost, and the flow with the lowest tag is served next. A flow that has used no more than its share is *quiet*: its
//! first item goes ahead of the busy flows.

use std::collections::{BTreeMap, BTreeSet};

/// The number of quiet flows that are served in a row while a busy flow waits. An endless series of new flows therefore
/// cannot starve the others.
const QUIET_RUN_MAX: u32 = 8;

/// The tags of this many emptied flows are retained, or of one for each queued item if that is more.
const EMPTIED_MIN: usize = 64;

/// Identifies a queued item. A later item has a greater ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(u64);

/// A queue that serves flows in equal shares of cost, and the items of one flow in their order of arrival.
///
/// Operations take logarithmic time. Memory is proportional to the number of queued items.
#[derive(Debug)]
pub struct FairQueue<Flow, Item> {
    items: BTreeMap<Ticket, Entry<Flow, Item>>,
    flows: BTreeMap<Flow, FlowState>,
    /// The first item of each quiet flow.
    quiet: BTreeSet<Ticket>,
    /// The first item of each busy flow, by the flow's tag.
    busy: BTreeSet<(u64, Ticket)>,
    /// Flows without items that are ahead of their share. A client that sends one item at a time would otherwise always
    /// count as quiet.
    emptied: BTreeSet<(u64, Flow)>,
    virtual_time: u64,
    quiet_run: u32,
    tickets: u64,
}

#[derive(Debug)]
struct Entry<Flow, Item> {
    flow: Flow,
    cost: u64,
    item: Item,
}

#[derive(Debug)]
struct FlowState {
    tickets: BTreeSet<Ticket>,
    tag: u64,
    quiet: bool,
}

/// The position of a flow's first item among the quiet or the busy flows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Front {
    Quiet(Ticket),
    Busy(u64, Ticket),
}

impl FlowState {
    fn front(&self) -> Option<Front> {
        let first = *self.tickets.first()?;
        Some(if self.quiet { Front::Quiet(first) } else { Front::Busy(self.tag, first) })
    }
}

impl<Flow, Item> Default for FairQueue<Flow, Item> {
    fn default() -> Self {
        FairQueue {
            items: BTreeMap::new(),
            flows: BTreeMap::new(),
            quiet: BTreeSet::new(),
            busy: BTreeSet::new(),
            emptied: BTreeSet::new(),
            virtual_time: 0,
            quiet_run: 0,
            tickets: 0,
        }
    }
}

impl<Flow: Ord + Clone, Item> FairQueue<Flow, Item> {
    /// Appends `item` to `flow`. The unit of `cost` is the caller's; it counts as at least 1 and at most `u32::MAX`.
    pub fn push(&mut self, flow: Flow, cost: u64, item: Item) -> Ticket {
        let cost = cost.clamp(1, u32::MAX.into());
        let ticket = Ticket(self.tickets);
        self.tickets += 1;
        self.items.insert(ticket, Entry { flow: flow.clone(), cost, item });
        self.update(&flow, |state| {
            state.tickets.insert(ticket);
        });
        ticket
    }

    /// Removes the item that is due next.
    pub fn pop(&mut self) -> Option<(Flow, Item)> {
        self.pop_where(|_, _| true)
    }

    /// Like [`FairQueue::pop`], but skips each flow whose first item is not `eligible`. A skipped flow stays at the front,
    /// and earns no credit meanwhile.
    pub fn pop_where(&mut self, mut eligible: impl FnMut(&Flow, &Item) -> bool) -> Option<(Flow, Item)> {
        let mut accepts =
            |ticket: &Ticket| self.items.get(ticket).is_some_and(|queued| eligible(&queued.flow, &queued.item));
        let mut quiet = self.quiet.iter().copied();
        let mut busy = self.busy.iter().map(|(_, ticket)| *ticket);
        let ticket = if self.quiet_run < QUIET_RUN_MAX {
            quiet.find(&mut accepts).or_else(|| busy.find(&mut accepts))
        } else {
            busy.find(&mut accepts).or_else(|| quiet.find(&mut accepts))
        }?;
        let state = self.flows.get(&self.items.get(&ticket)?.flow)?;
        if state.quiet {
            self.quiet_run = self.quiet_run.saturating_add(1);
        } else {
            self.quiet_run = 0;
            self.virtual_time = self.virtual_time.max(state.tag);
        }
        let start = self.virtual_time;
        self.take(ticket, |state, cost| {
            state.tag = start.saturating_add(cost);
            state.quiet = false;
        })
    }

    /// Removes a cancelled item, without charging its flow. Returns `None` if the item has left the queue.
    pub fn remove(&mut self, ticket: Ticket) -> Option<(Flow, Item)> {
        self.take(ticket, |_, _| {})
    }

    /// Removes the newest item of `flow`, without charging it.
    pub fn pop_newest(&mut self, flow: &Flow) -> Option<(Flow, Item)> {
        let ticket = *self.flows.get(flow)?.tickets.last()?;
        self.remove(ticket)
    }

    /// Charges `flow` for cost that became known after its item was served. It has no effect on an empty queue.
    pub fn charge(&mut self, flow: &Flow, cost: u64) {
        if cost == 0 || self.is_empty() {
            return;
        }
        let now = self.virtual_time;
        self.update(flow, |state| {
            state.tag = state.tag.max(now).saturating_add(cost.min(u32::MAX.into()));
            state.quiet = false;
        });
    }

    /// The number of queued items.
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Whether no item is queued.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// The number of flows with queued items.
    pub fn flows(&self) -> usize {
        // Each such flow has its first item in one of the two sets.
        self.quiet.len() + self.busy.len()
    }

    /// The number of queued items of `flow`.
    pub fn len_of(&self, flow: &Flow) -> usize {
        self.flows.get(flow).map_or(0, |state| state.tickets.len())
    }

    fn take(&mut self, ticket: Ticket, account: impl FnOnce(&mut FlowState, u64)) -> Option<(Flow, Item)> {
        let Entry { flow, cost, item } = self.items.remove(&ticket)?;
        self.update(&flow, |state| {
            state.tickets.remove(&ticket);
            account(state, cost);
        });
        Some((flow, item))
    }

    /// Applies `change` to the state of `flow`, and updates the indexes.
    fn update(&mut self, flow: &Flow, change: impl FnOnce(&mut FlowState)) {
        let state = match self.flows.get_mut(flow) {
            Some(state) => state,
            None => {
                let new = FlowState { tickets: BTreeSet::new(), tag: self.virtual_time, quiet: true };
                self.flows.entry(flow.clone()).or_insert(new)
            }
        };
        let front_before = state.front();
        if state.tickets.is_empty() {
            self.emptied.remove(&(state.tag, flow.clone()));
        }
        change(state);
        if state.tickets.is_empty() {
            self.emptied.insert((state.tag, flow.clone()));
        }
        let front = state.front();
        if front != front_before {
            match front_before {
                Some(Front::Quiet(first)) => self.quiet.remove(&first),
                Some(Front::Busy(tag, first)) => self.busy.remove(&(tag, first)),
                None => false,
            };
            match front {
                Some(Front::Quiet(first)) => self.quiet.insert(first),
                Some(Front::Busy(tag, first)) => self.busy.insert((tag, first)),
                None => false,
            };
        }
        self.forget_emptied();
    }

    fn forget_emptied(&mut self) {
        let retained = if self.items.is_empty() { 0 } else { self.items.len().max(EMPTIED_MIN) };
        while self.emptied.first().is_some_and(|(tag, _)| *tag <= self.virtual_time || self.emptied.len() > retained) {
            if let Some((_, flow)) = self.emptied.pop_first() {
                self.flows.remove(&flow);
            }
        }
        if self.items.is_empty() {
            self.virtual_time = 0;
            self.quiet_run = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backlog(flows: &[(u32, u64)], each: u32) -> FairQueue<u32, u32> {
        let mut queue = FairQueue::default();
        for (flow, cost) in flows {
            for item in 0..each {
                queue.push(*flow, *cost, item);
            }
        }
        queue
    }

    fn serve(queue: &mut FairQueue<u32, u32>, count: usize) -> Vec<u32> {
        (0..count).map(|_| queue.pop().unwrap().0).collect()
    }

    fn count(served: &[u32], flow: u32) -> usize {
        served.iter().filter(|served| **served == flow).count()
    }

    #[test]
    fn flows_alternate_and_each_is_in_order() {
        let mut queue = backlog(&[(1, 1), (2, 1)], 3);
        let served: Vec<_> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(served, [(1, 0), (2, 0), (1, 1), (2, 1), (1, 2), (2, 2)]);
        assert!(queue.flows.is_empty() && queue.emptied.is_empty());
    }

    #[test]
    fn shares_are_equal_in_cost() {
        let served = serve(&mut backlog(&[(1, 1), (2, 10)], 200), 110);
        assert_eq!((count(&served, 1), count(&served, 2)), (100, 10));
    }

    #[test]
    fn quiet_flow_goes_before_fifty_busy_ones() {
        let flows: Vec<_> = (0..50).map(|flow| (flow, 1)).collect();
        let mut queue = backlog(&flows, 100);
        serve(&mut queue, 60);
        for _ in 0..10 {
            queue.push(99, 1, 0);
            assert_eq!(queue.pop(), Some((99, 0)));
            serve(&mut queue, 107);
        }
    }

    #[test]
    fn one_item_at_a_time_earns_no_extra_share() {
        let mut queue = backlog(&[(1, 1)], 200);
        queue.push(2, 1, 0);
        let mut served = Vec::new();
        for _ in 0..100 {
            served.extend(serve(&mut queue, 1));
            if queue.len_of(&2) == 0 {
                queue.push(2, 1, 0);
            }
        }
        assert!((49..=51).contains(&count(&served, 2)), "{served:?}");
    }

    #[test]
    fn endless_new_flows_neither_starve_nor_accumulate() {
        let mut queue = backlog(&[(0, 1)], 100);
        let mut served = Vec::new();
        for flow in 1..=450 {
            queue.push(flow, 1_000, 0);
            served.extend(serve(&mut queue, 1));
        }
        assert!(count(&served, 0) >= 49);
        assert!(queue.flows.len() <= queue.flows() + queue.len().max(EMPTIED_MIN));
    }

    #[test]
    fn removed_item_is_never_served() {
        let mut queue = FairQueue::default();
        let first = queue.push(1, 5, 'a');
        queue.push(1, 2, 'b');
        assert_eq!(queue.remove(first), Some((1, 'a')));
        assert_eq!(queue.remove(first), None);
        queue.push(1, 1, 'c');
        assert_eq!(queue.pop_newest(&1), Some((1, 'c')));
        assert_eq!((queue.len(), queue.flows()), (1, 1));
        assert_eq!(queue.pop(), Some((1, 'b')));
        assert_eq!(queue.pop(), None);
    }

    #[test]
    fn charged_flow_waits_for_the_others() {
        let mut queue = backlog(&[(1, 1), (2, 1)], 20);
        queue.charge(&1, 10);
        assert_eq!(serve(&mut queue, 10), [2; 10]);
    }

    #[test]
    fn skipped_flow_earns_no_credit() {
        let mut queue = backlog(&[(1, 1), (2, 1)], 40);
        serve(&mut queue, 2);
        for _ in 0..20 {
            assert_eq!(queue.pop_where(|flow, _| *flow == 2).unwrap().0, 2);
        }
        assert_eq!(queue.pop_where(|_, _| false), None);
        assert!(count(&serve(&mut queue, 10), 1) <= 6);
    }
}
