//! Decides which coordinator pushes network state to a node. All watch the same records, and one push is enough.
//!
//! The first in the node's rendezvous order pushes immediately, along with the revision that the node is then current
//! to. Each further one waits longer than the previous, then queries the node and pushes only if it is still behind.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator::{OperationId, rendezvous};
use networks::affected::NodeName;
use world::Mono;
use world::ids::uuid::Uuid;

/// The extra delay of each further coordinator: enough for a busy node to apply its networks.
const STAGGER: Duration = Duration::from_secs(5);

/// A revision that no node ever reports, which forces the push.
pub(crate) const FORCE_PUSH: u64 = u64::MAX;

/// The rank of `own` among `coordinators` in the rendezvous order of `node`.
pub(crate) fn rank(node: &str, own: &str, coordinators: &[String]) -> u32 {
    // The operation id is constant; the names make the order differ per node.
    let named = |coordinator: &str| format!("{coordinator} {node}");
    let names: Vec<String> = coordinators.iter().map(|name| named(name)).collect();
    rendezvous::rank(OperationId::from_uuid(Uuid::nil()), &named(own), names.iter().map(String::as_str))
}

/// Nodes with pending changes: since when, and the revision of the newest.
#[derive(Default)]
pub(crate) struct PushSchedule(BTreeMap<NodeName, (Mono, u64)>);

impl PushSchedule {
    /// Records a pending change for `node` from `revision`.
    pub(crate) fn note(&mut self, node: &NodeName, now: Mono, revision: u64) {
        let (_, newest) = self.0.entry(NodeName::clone(node)).or_insert((now, revision));
        *newest = revision.max(*newest);
    }

    /// If the coordinator of this `rank` is due to push to `node`: the revision at which the node needs no push.
    pub(crate) fn take(&mut self, node: &NodeName, now: Mono, rank: u32) -> Option<u64> {
        let Some((since, newest)) = self.0.get(node).copied() else { return Some(FORCE_PUSH) };
        if now < since + STAGGER.saturating_mul(rank) {
            return None;
        }
        self.0.remove(node);
        Some(if rank == 0 { FORCE_PUSH } else { newest })
    }

    /// Forgets all nodes except those that match `stays`.
    pub(crate) fn retain(&mut self, stays: impl Fn(&str) -> bool) {
        self.0.retain(|node, _| stays(node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn coordinators() -> Vec<String> {
        ["c1", "c2", "c3"].map(String::from).to_vec()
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
    fn later_ranks_wait_and_query_the_node() {
        let (node, start) = (NodeName::from("n1"), Mono::START);
        let mut schedule = PushSchedule::default();
        schedule.note(&node, start, 7);
        schedule.note(&node, start + STAGGER / 2, 9);
        assert_eq!(schedule.take(&node, start + STAGGER / 2, 1), None);
        assert_eq!(schedule.take(&node, start + STAGGER, 1), Some(9));
        schedule.note(&node, start, 11);
        assert_eq!(schedule.take(&node, start, 0), Some(FORCE_PUSH));
    }
}
