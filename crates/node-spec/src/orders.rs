//! Which orders an agent understands. One of an earlier release ignores what it does not know of an order, and might do something else.

use std::collections::BTreeMap;

/// The fact in which a node says it.
pub const FACT: &str = "orders";

/// The fact with the newest format level that the node's agent supports. An agent of release 0.1.0 removes it.
const FORMAT_FACT: &str = "format";

/// The facts that describe this release's agent.
pub fn own_facts() -> [(String, String); 2] {
    [(FACT.to_owned(), Level::OWN.word()), (FORMAT_FACT.to_owned(), release::Format::CURRENT.to_string())]
}

/// The newest format level that the agent of a node with these facts supports.
pub fn format_in(facts: &BTreeMap<String, String>) -> release::Format {
    release::Format::from_text(facts.get(FORMAT_FACT).map(String::as_str))
}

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
