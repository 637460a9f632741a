//! The nodes whose agents rule out new placements: those that are not alive, and those without a listing.
//!
//! A liveness instance stores nothing, so after its restart a dead agent has no listing at all. For a moment live agents
//! have none either: a missing listing counts only once the directory is complete.

use std::collections::BTreeMap;
use std::time::Duration;

use names::{Directory, Purpose};
use pki::Role;
use scheduler_core::Absence;
use world::Mono;

/// For this long an unlisted agent may merely be slow to reconnect, so a request that needs its node waits.
const DOUBT_SPAN: Duration = Duration::from_secs(10);
const UNLISTED: &str = "its agent is not connected";

/// Derives the absent nodes from the directory.
#[derive(Default)]
pub(crate) struct AbsenceTracker {
    /// The nodes without a listing, each with the end of the doubt.
    unlisted: BTreeMap<String, Mono>,
    next_change: Option<Mono>,
}

impl AbsenceTracker {
    /// The absent ones among `nodes`.
    pub(crate) fn update(&mut self, now: Mono, directory: &Directory, nodes: &[String]) -> BTreeMap<String, Absence> {
        let complete_from = directory.complete_from();
        let new = complete_from.is_some_and(|from| from <= now).then_some(now + DOUBT_SPAN);
        let unlisted = nodes.iter().filter(|node| directory.get(Role::Agent, node).is_none());
        let with_doubt = |node: &String| Some((node.clone(), self.unlisted.get(node).copied().or(new)?));
        self.unlisted = unlisted.filter_map(with_doubt).collect();
        self.next_change = self.unlisted.values().copied().chain(complete_from).filter(|when| *when > now).min();

        let mut absent = BTreeMap::new();
        for (node, doubt_ends) in &self.unlisted {
            absent.insert(node.clone(), Absence { reason: UNLISTED.to_owned(), doubtful: now < *doubt_ends });
        }
        for listing in directory.unavailable(Role::Agent).iter().filter(|it| !it.status.permits(Purpose::Place)) {
            let status = &listing.status;
            let reason = format!("its agent is {status}: {}", status.evidence());
            absent.insert(listing.identity.name.clone(), Absence { reason, doubtful: !status.is_final() });
        }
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

    use names::{Listing, Version};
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
        assert_eq!(update(3), (vec![("n2".into(), true)], Some(at(13))));
        assert_eq!(update(13), (vec![("n2".into(), false)], None));

        // The liveness instance restarts.
        directory.vouch(Some(at(23)));
        list(&[]);
        assert_eq!(update(20), (vec![("n2".into(), false)], Some(at(23))));
        list(&["n1", "n2"]);
        assert_eq!(update(23), (vec![], None));
    }
}
