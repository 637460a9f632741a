//! Which orders an agent understands. One of an earlier release ignores what it does not know of an order, and might do something else.

use std::collections::BTreeMap;

/// The fact in which a node says it.
pub const FACT: &str = "orders";

/// What agents have learnt, in the order in which they did.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Volumes that are read-only, that get the data of a snapshot back, or that become images before they have data.
    Volumes = 1,
    /// Guests that change and move; and that none is started after a boot before a coordinator has said that it is still the node's.
    Moves = 2,
}

impl Level {
    /// That of this release.
    pub const OWN: Level = Level::Moves;

    /// The value of the fact.
    pub fn word(self) -> String {
        (self as u32).to_string()
    }

    /// Whether a node with these facts has come so far.
    pub fn is_in(self, facts: &BTreeMap<String, String>) -> bool {
        facts.get(FACT).and_then(|word| word.parse::<u32>().ok()).is_some_and(|level| level >= self as u32)
    }
}
