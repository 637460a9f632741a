//! A node's ability to start guests, as its agent reports it in the node's facts.
//!
//! A healthy node has none of these facts, so a passing self-check writes nothing. The previous release stores and ignores them.

use std::collections::BTreeMap;

use world::Wall;

use crate::ids::GuestId;

/// The error of a self-check that keeps failing.
const SELF_CHECK_FAILURE: &str = "self_check_failure";
/// Sent by an agent that has just started, and has no result yet. The cell retains the previous result.
const SELF_CHECK_PENDING: &str = "self_check_pending";
const FAILED_BUILDS: &str = "failed_builds";
const FAILED_BUILDS_AT: &str = "failed_builds_at";
const FAILED_BUILDS_ERROR: &str = "failed_builds_error";
const FAILED_BUILDS_WORKED_BEFORE: &str = "failed_builds_worked_before";

/// The fact that lists the fast I/O paths which a node lacks, each with its fallback. Absent if it has all.
pub const IO_FALLBACKS: &str = "io_fallbacks";

/// The maximum number of characters of a reported error.
const ERROR_CHARS_MAX: usize = 400;

/// A node's ability to start guests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeHealth {
    /// Why its self-check keeps failing. Such a node is excluded from scheduling.
    pub self_check_failure: Option<String>,
    /// Whether its agent has no result of a self-check yet.
    pub is_pending: bool,
    /// Its latest builds, if all of them have failed.
    pub failing_builds: Option<FailingBuilds>,
}

/// Builds that have failed on a node, with no successful one since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailingBuilds {
    /// The guests of the last [`FailingBuilds::GUESTS_MAX`] builds, oldest first.
    pub guests: Vec<GuestId>,
    /// The error of the last one.
    pub error: String,
    /// The time of the last one.
    pub at: Wall,
    /// Whether the node has built a guest with the same image and size as one of them.
    pub worked_before: bool,
}

impl FailingBuilds {
    /// The maximum number of guests that are listed.
    pub const GUESTS_MAX: usize = 5;
    /// The number of guests from which builds count as failing repeatedly.
    pub const GUESTS_MIN: usize = 3;
}

impl NodeHealth {
    /// Reads it from a node's facts, which are untrusted.
    pub fn from_facts(facts: &BTreeMap<String, String>) -> NodeHealth {
        let failing_builds = facts.get(FAILED_BUILDS).map(|guests| FailingBuilds {
            guests: guests.split(',').take(FailingBuilds::GUESTS_MAX).filter_map(|id| id.parse().ok()).collect(),
            error: facts.get(FAILED_BUILDS_ERROR).map(|error| one_line(error)).unwrap_or_default(),
            at: Wall::from_micros(facts.get(FAILED_BUILDS_AT).and_then(|at| at.parse().ok()).unwrap_or(0)),
            worked_before: facts.contains_key(FAILED_BUILDS_WORKED_BEFORE),
        });
        NodeHealth {
            self_check_failure: facts.get(SELF_CHECK_FAILURE).map(|error| one_line(error)),
            is_pending: facts.contains_key(SELF_CHECK_PENDING),
            failing_builds,
        }
    }

    /// Its facts.
    pub fn to_facts(&self) -> BTreeMap<String, String> {
        let builds = self.failing_builds.as_ref();
        let ids = |builds: &FailingBuilds| builds.guests.iter().map(GuestId::to_string).collect::<Vec<_>>().join(",");
        let facts = [
            (SELF_CHECK_FAILURE, self.self_check_failure.as_deref().map(one_line)),
            (SELF_CHECK_PENDING, self.is_pending.then(|| true.to_string())),
            (FAILED_BUILDS, builds.map(ids)),
            (FAILED_BUILDS_AT, builds.map(|builds| builds.at.as_micros().to_string())),
            (FAILED_BUILDS_ERROR, builds.map(|builds| one_line(&builds.error))),
            (FAILED_BUILDS_WORKED_BEFORE, builds.filter(|builds| builds.worked_before).map(|_| true.to_string())),
        ];
        facts.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
    }
}

/// The facts to store for a node that has `reported` these. A restart of its agent does not end an exclusion: only a
/// passing self-check does.
pub fn facts_to_store(
    reported: &BTreeMap<String, String>,
    stored: Option<&BTreeMap<String, String>>,
) -> BTreeMap<String, String> {
    let mut facts = reported.clone();
    if facts.remove(SELF_CHECK_PENDING).is_some() {
        let failure = stored.and_then(|stored| stored.get(SELF_CHECK_FAILURE));
        facts.extend(failure.map(|failure| (SELF_CHECK_FAILURE.to_owned(), failure.clone())));
    }
    facts
}

/// The fast I/O paths that a node with these facts lacks, if any.
pub fn io_fallbacks(facts: &BTreeMap<String, String>) -> Option<String> {
    facts.get(IO_FALLBACKS).map(|text| one_line(text))
}

/// The start of `text`, without characters that control a terminal or the direction of text.
pub(crate) fn one_line(text: &str) -> String {
    let is_hidden = |char: char| char.is_control() || matches!(char, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.trim().chars().take(ERROR_CHARS_MAX).map(|char| if is_hidden(char) { ' ' } else { char }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_survives_its_facts() {
        assert_eq!(NodeHealth::default().to_facts(), BTreeMap::new());
        let guests = vec!["6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f".parse().unwrap()];
        let builds = FailingBuilds { guests, error: "no tap".into(), at: Wall::from_micros(7), worked_before: true };
        let health =
            NodeHealth { self_check_failure: Some("no QEMU".into()), is_pending: false, failing_builds: Some(builds) };
        assert_eq!(NodeHealth::from_facts(&health.to_facts()), health);
    }

    #[test]
    fn reported_error_is_one_bounded_line() {
        let facts = BTreeMap::from([(SELF_CHECK_FAILURE.to_owned(), format!("a\n\x1b[2J{}", "é".repeat(9000)))]);
        let error = NodeHealth::from_facts(&facts).self_check_failure.unwrap();
        assert!(error.starts_with("a  [2J") && error.chars().count() == ERROR_CHARS_MAX, "{error}");
    }

    #[test]
    fn pending_self_check_retains_the_stored_result() {
        let failed = NodeHealth { self_check_failure: Some("no QEMU".into()), ..NodeHealth::default() }.to_facts();
        let pending = NodeHealth { is_pending: true, ..NodeHealth::default() }.to_facts();
        let passed = BTreeMap::new();
        assert_eq!(facts_to_store(&pending, Some(&failed)), failed);
        assert_eq!(facts_to_store(&pending, None), passed);
        assert_eq!(facts_to_store(&passed, Some(&failed)), passed);
    }
}
