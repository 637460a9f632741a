//! Decides when this coordinator pushes network state to a node.
//!
//! A push carries all of its node's pending changes. Prompt changes are due at once. Batched ones are pushed in sweeps
//! over all nodes that have any, and the pause after a sweep grows with its number of calls. So a quiet cell delays
//! nothing, and a busy one makes a bounded number of calls per second, however fast servers are created. Its coordinators
//! share that number.
//!
//! Nodes that reconnect with their state are resynchronized one after another, because all of them do so when a
//! coordinator restarts. The members of their groups are checked at once: the coordinator does not know which ports were
//! deleted before, and a port outside their groups may get their addresses at any time.
//!
//! All coordinators watch the same records, and one push is enough. The first in the node's rendezvous order pushes,
//! along with the revision that the node is then current to. Each further one waits longer than the previous, then queries
//! the node, and pushes only if it has made no progress.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinator::{OperationId, rendezvous};
use networks::affected::{ChangeMark, NodeChanges, NodeName, Topic, Urgency};
use world::Mono;
use world::ids::uuid::Uuid;

/// The extra delay of each further coordinator: enough for a busy node to apply its networks.
const STAGGER: Duration = Duration::from_secs(5);
/// Batched calls per second in a small cell.
const CALLS_PER_SECOND: u32 = 100;
/// A larger cell makes more, so that a sweep over all nodes causes a pause of less than this.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The part of a pause that is waived, so that occasional changes never wait.
const CREDIT: Duration = Duration::from_secs(2);
/// The part of a resynchronization's delay that is waived, so that a small cell never waits.
const RESYNC_CREDIT: Duration = Duration::from_millis(200);
/// The longest such delay. 5,000 nodes with 100 networks each stay below it.
const RESYNC_DELAY_MAX: Duration = Duration::from_secs(60);
/// A resynchronization delays the next by the pause of one call, and of another for this many networks.
const RESYNC_NETWORKS_PER_CALL: u32 = 50;
/// How often pending changes are left to another coordinator that makes progress. This bounds their size.
const DEFERRALS_MAX: u32 = 12;

/// A revision that no node ever reports, which forces the push.
pub(crate) const FORCE_PUSH: u64 = u64::MAX;

/// The rank of `own` among `coordinators` in the rendezvous order of `node`.
fn rank(node: &str, own: &str, coordinators: &[String]) -> u32 {
    // The operation id is constant; the names make the order differ per node.
    let named = |coordinator: &str| format!("{coordinator} {node}");
    let names: Vec<String> = coordinators.iter().map(|name| named(name)).collect();
    rendezvous::rank(OperationId::from_uuid(Uuid::nil()), &named(own), names.iter().map(String::as_str))
}

/// The pending changes of one node.
#[derive(Debug)]
pub(crate) struct Backlog {
    pub(crate) parts: NodeChanges,
    /// The revision from which its differences start.
    pub(crate) after: u64,
    /// The start of the wait. It is in the future while a resynchronization is delayed.
    since: Mono,
    /// Whether it is not left to other coordinators.
    is_own: bool,
    deferrals: u32,
    /// Whether it has only the groups of a delayed resynchronization. Its push does not make the node current.
    pub(crate) is_member_check: bool,
}

impl Backlog {
    fn new(since: Mono, after: u64) -> Backlog {
        Backlog { parts: NodeChanges::default(), after, since, is_own: false, deferrals: 0, is_member_check: false }
    }
}

/// A call that is due.
#[derive(Debug)]
pub(crate) struct DueCall {
    pub(crate) node: NodeName,
    pub(crate) backlog: Backlog,
    /// Whether it only queries the node's sync position.
    pub(crate) is_query: bool,
}

#[derive(Default)]
struct NodeQueue {
    rank: u32,
    backlog: Option<Backlog>,
    /// Its entry in the lanes.
    slot: Option<(Urgency, Mono)>,
    /// Whether a call is in progress. Further changes wait for its end.
    is_busy: bool,
    /// The earliest time of a retry.
    not_before: Mono,
    /// Since when the groups in its backlog are due, ahead of the rest.
    member_check: Option<Mono>,
}

/// The nodes that wait for a call, by the time at which it is due.
#[derive(Default)]
struct Lanes {
    prompt: BTreeSet<(Mono, NodeName)>,
    batched: BTreeSet<(Mono, NodeName)>,
}

impl Lanes {
    fn lane(&mut self, urgency: Urgency) -> &mut BTreeSet<(Mono, NodeName)> {
        match urgency {
            Urgency::Prompt => &mut self.prompt,
            Urgency::Batched => &mut self.batched,
        }
    }

    /// Updates the entry of `node`. `sweep` is the longest pause between sweeps.
    fn place(&mut self, node: &NodeName, queue: &mut NodeQueue, sweep: Duration) {
        let slot = queue.backlog.as_ref().filter(|_| !queue.is_busy).map(|backlog| {
            // It is not staggered: it is small, and the first coordinator may have no session with this node.
            if let Some(since) = queue.member_check {
                return (Urgency::Prompt, since);
            }
            let urgency = backlog.parts.mark.urgency;
            let stagger = if urgency == Urgency::Batched { STAGGER + sweep } else { STAGGER };
            let wait = stagger.saturating_mul(if backlog.is_own { 0 } else { queue.rank });
            (urgency, queue.not_before.max(backlog.since + wait))
        });
        if slot == queue.slot {
            return;
        }
        if let Some((urgency, due)) = std::mem::replace(&mut queue.slot, slot) {
            self.lane(urgency).remove(&(due, Arc::clone(node)));
        }
        if let Some((urgency, due)) = slot {
            self.lane(urgency).insert((due, Arc::clone(node)));
        }
    }
}

/// The connected nodes and their pending changes.
#[derive(Default)]
pub(crate) struct PushSchedule {
    own: String,
    coordinators: Vec<String>,
    nodes: BTreeMap<NodeName, NodeQueue>,
    lanes: Lanes,
    /// The start of the last sweep, which includes the batched calls that were due by then.
    swept: Option<Mono>,
    /// The end of the pause that the batched calls so far have earned.
    paid_until: Mono,
    /// The same for resynchronizations.
    resyncs_paid_until: Mono,
}

impl PushSchedule {
    /// The schedule of the coordinator `own`.
    pub(crate) fn new(own: &str) -> PushSchedule {
        PushSchedule { own: own.to_owned(), ..PushSchedule::default() }
    }

    /// Sets the live coordinators.
    pub(crate) fn set_coordinators(&mut self, coordinators: Vec<String>) {
        if coordinators == self.coordinators {
            return;
        }
        self.coordinators = coordinators;
        let sweep = self.sweep();
        for (node, queue) in &mut self.nodes {
            queue.rank = rank(node, &self.own, &self.coordinators);
            self.lanes.place(node, queue, sweep);
        }
    }

    /// Starts a session of `node`, and forgets the changes of an earlier one.
    pub(crate) fn connect(&mut self, node: &NodeName) {
        self.disconnect(node);
        let rank = rank(node, &self.own, &self.coordinators);
        self.nodes.insert(Arc::clone(node), NodeQueue { rank, ..NodeQueue::default() });
    }

    /// Forgets `node`, which is resynchronized when it returns.
    pub(crate) fn disconnect(&mut self, node: &NodeName) {
        if let Some((urgency, due)) = self.nodes.remove(node).and_then(|queue| queue.slot) {
            self.lanes.lane(urgency).remove(&(due, Arc::clone(node)));
        }
    }

    /// Whether no node waits for a call.
    pub(crate) fn is_empty(&self) -> bool {
        self.lanes.prompt.is_empty() && self.lanes.batched.is_empty()
    }

    /// The oldest revision from which a pending difference starts.
    pub(crate) fn oldest(&self) -> Option<u64> {
        self.nodes.values().filter_map(|queue| Some(queue.backlog.as_ref()?.after)).min()
    }

    /// Adds changes that are newer than revision `after`, if `node` is connected.
    pub(crate) fn add(&mut self, node: &NodeName, now: Mono, after: u64, change: impl FnOnce(&mut NodeChanges)) {
        self.update(node, |queue| {
            let backlog = queue.backlog.get_or_insert_with(|| Backlog::new(now, after));
            // The mark is set aside, to see the urgency of this change alone.
            let earlier = std::mem::take(&mut backlog.parts.mark);
            change(&mut backlog.parts);
            if backlog.parts.mark.urgency == Urgency::Prompt {
                backlog.since = backlog.since.min(now);
            }
            backlog.parts.mark.merge(earlier);
        });
    }

    /// The same for state that only this coordinator knows the node to lack. It is due at once.
    pub(crate) fn force(&mut self, node: &NodeName, now: Mono, after: u64, change: impl FnOnce(&mut NodeChanges)) {
        self.update(node, |queue| {
            let backlog = queue.backlog.get_or_insert_with(|| Backlog::new(now, after));
            change(&mut backlog.parts);
            backlog.parts.mark = ChangeMark { revision: FORCE_PUSH, urgency: Urgency::Prompt };
            backlog.since = backlog.since.min(now);
            backlog.is_own = true;
        });
    }

    /// Adds the first push of a session to a node that probably lacks nothing. A prompt change ends its delay.
    pub(crate) fn add_resync(&mut self, node: &NodeName, now: Mono, after: u64, parts: NodeChanges) {
        // The limit applies if sessions flap: those that have ended retain their share of the delay.
        let delay = self.resyncs_paid_until.max(now).since(now).min(RESYNC_DELAY_MAX);
        let pause = self.pause_after(1) + self.pause_after(parts.networks.len()) / RESYNC_NETWORKS_PER_CALL;
        self.resyncs_paid_until = now + delay + pause;
        let since = now + delay.saturating_sub(RESYNC_CREDIT);
        self.update(node, |queue| {
            queue.backlog = Some(Backlog { parts, ..Backlog::new(since, after) });
            // Also without groups: the answer names the routers whose dedicated gateway node it still considers itself.
            queue.member_check = (since > now).then_some(now);
        });
    }

    /// Adds the groups that have failed a member check. They are due at once, and the resynchronization stays delayed.
    pub(crate) fn add_outdated_groups(&mut self, node: &NodeName, now: Mono, groups: BTreeSet<Topic>) {
        self.update(node, |queue| {
            if let Some(backlog) = &mut queue.backlog {
                backlog.parts.complete.extend(groups);
                queue.member_check = Some(now);
            }
        });
    }

    /// Ends the delay of a node's resynchronization.
    pub(crate) fn expedite(&mut self, node: &NodeName, now: Mono) {
        self.update(node, |queue| {
            if let Some(backlog) = &mut queue.backlog {
                backlog.since = backlog.since.min(now);
            }
        });
    }

    /// Removes the next call that is due. Its node gets no other until this one has ended.
    pub(crate) fn take(&mut self, now: Mono) -> Option<DueCall> {
        let first = |lane: &BTreeSet<(Mono, NodeName)>, until: Option<Mono>| {
            lane.first().filter(|(due, _)| Some(*due) <= until).cloned()
        };
        if first(&self.lanes.batched, self.swept).is_none() && self.paid_until <= now + CREDIT {
            self.swept = Some(now);
        }
        let node = match (first(&self.lanes.prompt, Some(now)), first(&self.lanes.batched, self.swept)) {
            (Some((_, node)), None) => node,
            // A stream of prompt changes must not starve the other nodes.
            (Some((due, node)), Some((batched, _))) if due <= batched + PAUSE_MAX => node,
            (_, Some((_, node))) => {
                self.charge(now);
                node
            }
            (None, None) => return None,
        };
        let mut call = None;
        self.update(&node, |queue| {
            queue.is_busy = true;
            if let Some(since) = queue.member_check.take()
                && let Some(rest) = &mut queue.backlog
            {
                let parts = rest.parts.split_off_groups();
                let backlog = Backlog { parts, is_member_check: true, ..Backlog::new(since, rest.after) };
                call = Some(DueCall { node: Arc::clone(&node), backlog, is_query: false });
                return;
            }
            call = queue.backlog.take().map(|backlog| {
                let is_query = queue.rank > 0 && !backlog.is_own && backlog.parts.mark.revision != FORCE_PUSH;
                DueCall { node: Arc::clone(&node), backlog, is_query }
            });
        });
        call
    }

    /// Extends the pause before the next sweep for one call.
    fn charge(&mut self, now: Mono) {
        // Each of the other coordinators makes a call in the same time, to another node.
        let calls = self.coordinators.len().max(1);
        let paid_until = self.paid_until.max(now) + self.pause_after(calls);
        self.paid_until = paid_until.min(now + CREDIT + PAUSE_MAX);
    }

    /// Ends a call after which the node has its backlog.
    pub(crate) fn succeeded(&mut self, node: &NodeName) {
        self.update(node, |queue| queue.is_busy = false);
    }

    /// Ends a call that is to be repeated, not before `retry`.
    pub(crate) fn failed(&mut self, node: &NodeName, backlog: Backlog, now: Mono, retry: Mono) {
        // A member check is merged with its resynchronization, and the retry has both.
        self.restore(node, Backlog { since: now, is_own: false, is_member_check: false, ..backlog }, retry);
    }

    /// Ends a query that found the node current to `known`, which does not include all of its backlog.
    pub(crate) fn behind(&mut self, node: &NodeName, backlog: Backlog, now: Mono, known: u64) {
        let after = known.max(backlog.after);
        let backlog = if known > backlog.after && backlog.deferrals < DEFERRALS_MAX {
            Backlog { after, since: now, deferrals: backlog.deferrals + 1, ..backlog }
        } else {
            Backlog { after, is_own: true, ..backlog }
        };
        self.restore(node, backlog, Mono::START);
    }

    /// Makes the changes of a call pending again, ahead of those that were added while it ran.
    fn restore(&mut self, node: &NodeName, mut backlog: Backlog, not_before: Mono) {
        self.update(node, |queue| {
            if let Some(later) = queue.backlog.take() {
                backlog.parts.merge(later.parts);
                backlog.after = backlog.after.min(later.after);
                backlog.is_own |= later.is_own;
            }
            (queue.backlog, queue.is_busy, queue.not_before) = (Some(backlog), false, not_before);
        });
    }

    fn update(&mut self, node: &NodeName, change: impl FnOnce(&mut NodeQueue)) {
        let sweep = self.sweep();
        if let Some(queue) = self.nodes.get_mut(node) {
            change(queue);
            self.lanes.place(node, queue, sweep);
        }
    }

    /// The pause after a sweep over all nodes.
    fn sweep(&self) -> Duration {
        self.pause_after(self.nodes.len())
    }

    fn pause_after(&self, calls: usize) -> Duration {
        let [calls, nodes] = [calls, self.nodes.len()].map(|count| u64::try_from(count).unwrap_or(u64::MAX));
        let per_second = u64::from(CALLS_PER_SECOND) + nodes / PAUSE_MAX.as_secs();
        Duration::from_micros(calls.saturating_mul(1_000_000) / per_second)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND: Duration = Duration::from_millis(200);

    fn coordinators() -> Vec<String> {
        ["c1", "c2", "c3"].map(String::from).to_vec()
    }

    fn with_nodes(count: usize) -> (PushSchedule, Vec<NodeName>) {
        let mut schedule = PushSchedule::new("c1");
        let nodes: Vec<NodeName> = (0..count).map(|number| format!("n{number}").into()).collect();
        nodes.iter().for_each(|node| schedule.connect(node));
        (schedule, nodes)
    }

    fn change(schedule: &mut PushSchedule, node: &NodeName, now: Mono, revision: u64, urgency: Urgency) {
        schedule.add(node, now, revision - 1, |parts| parts.mark.merge(ChangeMark { revision, urgency }));
    }

    /// Makes all calls that are due, and returns their number.
    fn drain(schedule: &mut PushSchedule, now: Mono) -> usize {
        std::iter::from_fn(|| schedule.take(now).map(|call| schedule.succeeded(&call.node))).count()
    }

    #[test]
    fn each_node_has_one_first_coordinator_and_all_have_some() {
        let all = coordinators();
        let mut firsts = BTreeMap::new();
        for node in (0..60).map(|number| format!("n{number}")) {
            let mut ranks: Vec<u32> = all.iter().map(|own| rank(&node, own, &all)).collect();
            let first = ranks.iter().position(|rank| *rank == 0).expect("one is the first");
            *firsts.entry(first).or_insert(0) += 1;
            ranks.sort_unstable();
            assert_eq!(ranks, [0, 1, 2]);
        }
        assert!(firsts.len() == 3 && firsts.values().all(|nodes| *nodes >= 10), "{firsts:?}");
    }

    #[test]
    fn busy_cell_makes_few_calls_and_bounds_their_delay() {
        for (count, per_second) in [(50, 110), (1000, 220), (5000, 700)] {
            let (mut schedule, nodes) = with_nodes(count);
            let (mut calls, mut last) = (0, Mono::START);
            for round in 0..300 {
                let now = Mono::START + ROUND * round;
                nodes.iter().for_each(|node| change(&mut schedule, node, now, 1, Urgency::Batched));
                let swept = drain(&mut schedule, now);
                assert!(swept == count || (swept == 0 && round > 0), "all nodes get the same difference");
                (calls, last) = (calls + swept, if swept > 0 { now } else { last });
                assert!(now.since(last) < PAUSE_MAX);
            }
            assert!(calls <= 60 * per_second, "{calls} calls to {count} nodes in a minute");
        }
    }

    #[test]
    fn coordinators_share_the_calls_and_still_bound_the_delay() {
        for (count, per_second) in [(50, 120), (500, 180), (5000, 1100)] {
            let mut schedules = Vec::from_iter(coordinators().iter().map(|own| PushSchedule::new(own)));
            let nodes = Vec::from_iter((0..count).map(|number| NodeName::from(format!("n{number}"))));
            for schedule in &mut schedules {
                schedule.set_coordinators(coordinators());
                nodes.iter().for_each(|node| schedule.connect(node));
            }
            let mut calls = 0;
            let mut last_push = [Mono::START; 3];
            for second in 0..60 {
                let now = Mono::START + Duration::from_secs(second);
                for (schedule, last) in schedules.iter_mut().zip(&mut last_push) {
                    nodes.iter().for_each(|node| change(schedule, node, now, 1, Urgency::Batched));
                    while let Some(call) = schedule.take(now) {
                        schedule.succeeded(&call.node);
                        calls += 1;
                        if !call.is_query {
                            *last = now;
                        }
                    }
                    assert!(now.since(*last) < PAUSE_MAX, "{count} nodes, after {second} s");
                }
            }
            assert!(calls <= 60 * per_second, "{calls} calls to {count} nodes in a minute");
        }
    }

    #[test]
    fn prompt_change_does_not_wait_for_a_sweep() {
        let (mut schedule, nodes) = with_nodes(1000);
        let (start, next) = (Mono::START, Mono::START + ROUND);
        nodes.iter().for_each(|node| change(&mut schedule, node, start, 5, Urgency::Batched));
        assert_eq!(drain(&mut schedule, start), 1000);
        nodes.iter().for_each(|node| change(&mut schedule, node, next, 6, Urgency::Batched));
        change(&mut schedule, &nodes[7], next, 9, Urgency::Prompt);
        let call = schedule.take(next).unwrap();
        assert_eq!((&call.node, call.backlog.after), (&nodes[7], 5), "it carries the batched changes");
        assert!(schedule.take(next).is_none());
    }

    #[test]
    fn resyncs_are_spread_and_yield_to_prompt_changes() {
        let (mut schedule, nodes) = with_nodes(1000);
        let start = Mono::START;
        for node in &nodes {
            let mark = ChangeMark { revision: 4, urgency: Urgency::Prompt };
            schedule.add_resync(node, start, 4, NodeChanges { mark, ..NodeChanges::default() });
            change(&mut schedule, node, start, 5, Urgency::Batched);
        }
        let calls = Vec::from_iter(std::iter::from_fn(|| schedule.take(start)));
        calls.iter().for_each(|call| schedule.succeeded(&call.node));
        assert_eq!(calls.len(), nodes.len());
        assert_eq!(calls.iter().filter(|call| !call.backlog.is_member_check).count(), 41);
        change(&mut schedule, &nodes[998], start, 6, Urgency::Prompt);
        schedule.expedite(&nodes[999], start);
        assert_eq!(drain(&mut schedule, start), 2);
        for round in 1..25 {
            assert!(drain(&mut schedule, start + ROUND * round) <= 40);
        }
        assert!(schedule.is_empty());
    }

    #[test]
    fn failed_member_check_is_repeated_with_its_resync() {
        let (mut schedule, nodes) = with_nodes(100);
        let group = Topic::Group(networks::GroupId::from_uuid(Uuid::nil()));
        let mark = ChangeMark { revision: 4, urgency: Urgency::Prompt };
        let parts = NodeChanges { mark, underlay: true, summarized: [group].into(), ..NodeChanges::default() };
        for node in &nodes {
            schedule.add_resync(node, Mono::START, 4, parts.clone());
        }
        let calls = Vec::from_iter(std::iter::from_fn(|| schedule.take(Mono::START)));
        assert_eq!(calls.len(), nodes.len());
        let check = calls.into_iter().find(|call| call.node == nodes[99]).unwrap().backlog;
        assert!(check.is_member_check && check.parts.summarized == parts.summarized && !check.parts.underlay);

        schedule.failed(&nodes[99], check, Mono::START, Mono::START + ROUND);
        assert!(schedule.take(Mono::START).is_none());
        let retry = schedule.take(Mono::START + ROUND).unwrap().backlog;
        assert!(!retry.is_member_check);
        assert_eq!(retry.parts, parts);
    }

    #[test]
    fn later_rank_pushes_only_without_progress() {
        let (mut schedule, nodes) = with_nodes(20);
        schedule.set_coordinators(coordinators());
        let node = nodes.iter().find(|node| rank(node, "c1", &coordinators()) == 1).unwrap();
        let at = |staggers: u32| Mono::START + STAGGER * staggers;
        change(&mut schedule, node, at(0), 7, Urgency::Prompt);
        change(&mut schedule, node, at(0), 20, Urgency::Prompt);
        assert!(schedule.take(at(0) + ROUND).is_none());
        for stagger in [1, 2] {
            assert!(schedule.take(at(stagger - 1)).is_none());
            let call = schedule.take(at(stagger)).unwrap();
            assert!(call.is_query);
            schedule.behind(node, call.backlog, at(stagger), 12);
        }
        let call = schedule.take(at(2)).unwrap();
        assert_eq!((call.is_query, call.backlog.after), (false, 12));
        schedule.succeeded(node);

        change(&mut schedule, node, at(3), 30, Urgency::Prompt);
        schedule.set_coordinators(vec!["c1".to_owned()]);
        assert!(!schedule.take(at(3)).unwrap().is_query, "the first coordinator is gone");
    }
}
