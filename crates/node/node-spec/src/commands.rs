//! The commands that an agent supports. An agent of an earlier release ignores unknown fields of a command, and might
//! do the wrong thing.

use std::collections::BTreeMap;

/// The fact in which a node reports its level.
pub const FACT: &str = "orders"; // Released name, for compatibility.

/// The fact with the newest format level that the node's agent supports. An agent of release 0.1.0 removes it.
const FORMAT_FACT: &str = "format";

/// The facts that describe this release's agent.
pub fn own_facts() -> [(String, String); 2] {
    [
        (FACT.to_owned(), Level::CURRENT.fact_value()),
        (FORMAT_FACT.to_owned(), proto::release::Format::CURRENT.to_string()),
    ]
}

/// The newest format level that the agent of a node with these facts supports.
pub fn format_in(facts: &BTreeMap<String, String>) -> proto::release::Format {
    proto::release::Format::from_text(facts.get(FORMAT_FACT).map(String::as_str))
}

/// Agent capability levels, oldest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Read-only volumes, revert to snapshot, and upload of a volume that has no data yet as an image.
    Volumes = 1,
    /// Reconfiguration and migration of guests. After a host boot, no guest starts until a coordinator confirms that it
    /// still belongs to the node.
    Migrations = 2,
}

impl Level {
    /// The level of this release.
    pub const CURRENT: Level = Level::Migrations;

    /// The value of the fact.
    pub fn fact_value(self) -> String {
        (self as u32).to_string()
    }

    /// Whether a node with these facts supports this level.
    pub fn is_supported_by(self, facts: &BTreeMap<String, String>) -> bool {
        facts.get(FACT).and_then(|word| word.parse::<u32>().ok()).is_some_and(|level| level >= self as u32)
    }
}
