//! The facts in which an agent states the commands that it supports.

use std::collections::BTreeMap;

/// Coordinators of release 0.3.0 migrate no server to or from a node without this fact and value.
const MIGRATIONS_FACT: [&str; 2] = ["orders", "2"]; // Released name, for compatibility.

/// The fact with the newest format level that the node's agent supports.
const FORMAT_FACT: &str = "format";

/// The facts that describe this release's agent.
pub fn own_facts() -> [(String, String); 2] {
    [MIGRATIONS_FACT.map(str::to_owned).into(), (FORMAT_FACT.to_owned(), proto::release::Format::CURRENT.to_string())]
}

/// The newest format level that the agent of a node with these facts supports.
pub fn format_in(facts: &BTreeMap<String, String>) -> proto::release::Format {
    proto::release::Format::from_text(facts.get(FORMAT_FACT).map(String::as_str))
}
