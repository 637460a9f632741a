//! The nodes whose agents rule out new placements: those that are not alive, and those without a listing.
//!
//! A liveness instance stores nothing, so after its restart a dead agent has no listing at all. For a moment live agents
//! have none either: a missing listing counts only once the directory is complete.
//!
//! An agent that has left, has died or is unlisted may be restarting. So its absence is doubtful at first, and a request
//! that fits on no other node waits.

use std::collections::BTreeMap;

use names::{Directory, Purpose};
use nodes::RESTART_GRACE;
use pki::Role;
use scheduler_core::Absence;
use world::Mono;

const UNLISTED: &str = "its agent is not connected";

/// Derives the absent nodes from the directory.
#[derive(Default)]
pub(crate) struct AbsenceTracker {
    /// The nodes without a listing, each with the end of the doubt.
    unlisted: BTreeMap<String, Mono>,
    /// The same for the ended sessions of agents. Each restart has its own, even if no update saw the agent in between.
    ended: BTreeMap<(String, u64), Mono>,
    next_change: Option<Mono>,
}

impl AbsenceTracker {
    /// The absent ones among `nodes`.
    pub(crate) fn update(&mut self, now: Mono, directory: &Directory, nodes: &[String]) -> BTreeMap<String, Absence> {
        let complete_from = directory.complete_from();
        let new = complete_from.is_some_and(|from| from <= now).then_some(now + RESTART_GRACE);
        let unlisted = nodes.iter().filter(|node| directory.get(Role::Agent, node).is_none());
        let with_doubt = |node: &String| Some((node.clone(), self.unlisted.get(node).copied().or(new)?));
        self.unlisted = unlisted.filter_map(with_doubt).collect();

        let mut absent = BTreeMap::new();
        for (node, doubt_ends) in &self.unlisted {
            absent.insert(node.clone(), Absence { reason: UNLISTED.to_owned(), doubtful: now < *doubt_ends });
        }
        let ended_before = std::mem::take(&mut self.ended);
        for listing in directory.unavailable(Role::Agent).iter().filter(|it| !it.status.permits(Purpose::Place)) {
            let status = &listing.status;
            let reason = format!("its agent is {status}: {}", status.evidence());
            let mut doubtful = true;
            if status.is_final() {
                // The time in the status is from another host's wall clock.
                let session = (listing.identity.name.clone(), listing.session);
                let doubt_ends = ended_before.get(&session).copied().unwrap_or(now + RESTART_GRACE);
                self.ended.insert(session, doubt_ends);
                doubtful = now < doubt_ends;
            }
            absent.insert(listing.identity.name.clone(), Absence { reason, doubtful });
        }
        let deadlines = self.unlisted.values().chain(self.ended.values()).copied().chain(complete_from);
        self.next_change = deadlines.filter(|when| *when > now).min();
        absent
    }

    /// When the last result becomes outdated without a change of the directory.
    pub(crate) fn next_change(&self) -> Option<Mono> {
        self.next_change
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use names::{Listing, Status, Version};
    use pki::Identity;

    use super::*;

    #[test]
    fn unlisted_node_is_absent_once_the_directory_is_complete() {
        let (directory, mut tracker) = (Directory::new(), AbsenceTracker::default());
        let at = |seconds| Mono::START + Duration::from_secs(seconds);
        let list = |names: &[&str]| {
            let identity = |name: &str| Identity { cell: "c".into(), role: Role::Agent, name: name.into() };
            let listings = names.iter().map(|name| Arc::new(Listing::new(identity(name), [Role::Agent], "at:1")));
            directory.replace(Version::default(), listings);
        };
        let mut update = |seconds| {
            let absent = tracker.update(at(seconds), &directory, &["n1".into(), "n2".into()]);
            (Vec::from_iter(absent.into_iter().map(|(node, it)| (node, it.doubtful))), tracker.next_change())
        };
        list(&["n1"]);
        assert_eq!(update(0), (vec![], None));
        directory.vouch(Some(at(3)));
        assert_eq!(update(1), (vec![], Some(at(3))));
        assert_eq!(update(3), (vec![("n2".into(), true)], Some(at(33))));
        assert_eq!(update(33), (vec![("n2".into(), false)], None));

        // The liveness instance restarts.
        directory.vouch(Some(at(43)));
        list(&[]);
        assert_eq!(update(40), (vec![("n2".into(), false)], Some(at(43))));
        list(&["n1", "n2"]);
        assert_eq!(update(43), (vec![], None));
    }

    #[test]
    fn each_exit_of_an_agent_is_doubted_for_a_limited_time() {
        let directory = Directory::new();
        let mut tracker = AbsenceTracker::default();
        let at = |seconds| Mono::START + Duration::from_secs(seconds);
        let mut update = |seconds, session| {
            let identity = Identity { cell: "c".into(), role: Role::Agent, name: "n1".into() };
            let status = Status::Left { since: world::Wall::default() };
            let listing = Listing { session, status, ..Listing::new(identity, [Role::Agent], "at:1") };
            directory.replace(Version::default(), [Arc::new(listing)]);
            let absent = tracker.update(at(seconds), &directory, &["n1".into()]);
            (absent["n1"].doubtful, tracker.next_change())
        };
        assert_eq!(update(100, 1), (true, Some(at(130))));
        assert_eq!(update(129, 1), (true, Some(at(130))));
        assert_eq!(update(130, 1), (false, None));
        assert_eq!(update(140, 2), (true, Some(at(170))));
    }
}
