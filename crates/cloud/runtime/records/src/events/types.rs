//! All event types, as the manual lists them: from the tables that declare events, and from the server actions.

use store::Table;

use crate::events::servers;

/// A type of events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventType {
    /// Its name: `network.create.end`.
    pub name: String,
    /// When such an event is published.
    pub when: String,
    /// The members of its data.
    pub data: Vec<&'static str>,
}

/// Every type that is published.
pub fn types() -> Vec<EventType> {
    servers::types().into_iter().chain(crate::tables().flat_map(of_table)).collect()
}

fn of_table(table: &Table) -> Vec<EventType> {
    let Some((kind, words)) = table.events else { return Vec::new() };
    let event = |(word, happened): (&str, &str)| EventType {
        name: format!("{kind}.{word}"),
        when: format!("The {} was {happened}.", table.name),
        data: (table.members)(),
    };
    words.into_iter().zip(["created", "changed", "removed"]).map(event).collect()
}
