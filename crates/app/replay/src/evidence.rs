//! The recordings of a bundle, by operation. Pure.

use std::collections::BTreeMap;

use proto::agent::recording::v1 as node;
use proto::recording::v1::event::Kind;
use proto::recording::v1::{self as wire, Outcome};
use recording::Query;
use servers::Server;
use store::Record;

/// The shortest prefix that selects an operation by its id.
const PREFIX_MIN: usize = 6;

/// The recordings of coordinators and nodes.
#[derive(Clone, Default)]
pub struct Evidence {
    /// The operations, oldest first.
    pub operations: Vec<RecordedOperation>,
    /// The agents' recordings of commands.
    pub commands: Vec<node::Recording>,
    /// The starts of QEMU that failed.
    pub failed_starts: Vec<node::GuestStart>,
}

/// The recordings of one operation: one for each coordinator process that ran it and is in the bundle.
#[derive(Clone)]
pub struct RecordedOperation {
    /// The summary of the latest recording, with the name and the error of an earlier one if it has none.
    pub summary: wire::Summary,
    /// The recordings, in the order of their epochs.
    pub recordings: Vec<wire::Recording>,
}

impl Evidence {
    /// Groups `recordings` by operation.
    pub fn new(recordings: Vec<wire::Recording>, nodes: Vec<node::NodeReport>) -> Evidence {
        let mut by_operation = BTreeMap::<_, BTreeMap<_, _>>::new();
        for recording in recordings {
            let Some(summary) = recording.summary.clone() else { continue };
            by_operation.entry(summary.operation).or_default().insert((summary.epoch, summary.began_us), recording);
        }
        let mut operations: Vec<_> =
            by_operation.into_values().map(|parts| RecordedOperation::new(parts.into_values().collect())).collect();
        operations.sort_by_key(|operation| operation.summary.began_us);
        let mut evidence = Evidence { operations, ..Evidence::default() };
        for report in nodes {
            evidence.commands.extend(report.recordings);
            evidence.failed_starts.extend(report.starts.into_iter().filter(|start| !start.error.is_empty()));
        }
        evidence
    }

    /// The operations that `text` names: by their id or its start, or by their subject, request or trace. A server's name is
    /// matched in any letter case if no operation matches it exactly.
    pub fn select(&self, text: &str) -> Vec<&RecordedOperation> {
        let query = Query { text: Some(text.to_owned()), since: None };
        // A name such as `db:a@eu` looks like credentials, so it was recorded in redacted form.
        let lower = redact::text(text.trim()).to_lowercase();
        let digits = lower.replace('-', "");
        let is_similar = |summary: &wire::Summary| {
            let begins = |id: &String| digits.len() >= PREFIX_MIN && id.replace('-', "").starts_with(&digits);
            let has_name = !lower.is_empty() && summary.subject_name.to_lowercase() == lower;
            has_name || begins(&summary.operation) || begins(&summary.subject)
        };
        let matching = |matches: &dyn Fn(&wire::Summary) -> bool| -> Vec<&RecordedOperation> {
            self.operations.iter().filter(|operation| matches(&operation.summary)).collect()
        };
        let exact = matching(&|summary| !text.is_empty() && query.matches(summary));
        if exact.is_empty() { matching(&is_similar) } else { exact }
    }
}

impl RecordedOperation {
    fn new(recordings: Vec<wire::Recording>) -> RecordedOperation {
        let summaries = recordings.iter().filter_map(|recording| recording.summary.clone());
        let or = |newer: String, older: String| if newer.is_empty() { older } else { newer };
        let summary = summaries.reduce(|older, newer| wire::Summary {
            began_us: older.began_us,
            subject_name: or(newer.subject_name.clone(), older.subject_name),
            error: or(newer.error.clone(), older.error),
            ..newer
        });
        RecordedOperation { summary: summary.unwrap_or_default(), recordings }
    }

    /// Its state at the end of the recordings.
    pub fn outcome(&self) -> &'static str {
        match self.summary.outcome() {
            Outcome::Succeeded => "succeeded",
            Outcome::Failed => "failed",
            Outcome::Running | Outcome::TakenOver | Outcome::Unspecified => "unfinished",
        }
    }

    /// Whether it failed, or had not ended.
    pub fn is_unsuccessful(&self) -> bool {
        self.summary.outcome() != Outcome::Succeeded
    }
}

/// The name of the server `subject`, if `transition` has read its record.
pub fn subject_name(subject: &str, transition: &wire::Transition) -> Option<String> {
    let key = Server::key_of_text(&subject);
    transition.events.iter().find_map(|event| {
        let Some(Kind::Read(read)) = &event.kind else { return None };
        let entry = read.entries.iter().find(|entry| entry.key == key.as_bytes())?;
        Server::decode(&entry.record).ok().map(|server| server.name)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_that_redaction_changes_selects_its_operation() {
        let names = ["db:a@eu", "http://host/a?b", "web"];
        let recordings = names.map(|name| {
            let summary =
                wire::Summary { operation: name.len().to_string(), subject_name: name.into(), ..<_>::default() };
            records::REDACTOR.typed(&wire::Recording { summary: Some(summary), ..<_>::default() })
        });
        let evidence = Evidence::new(recordings.into(), Vec::new());
        for name in names {
            let selected: Vec<_> = evidence.select(name).into_iter().map(|it| it.summary.operation.clone()).collect();
            assert_eq!(selected, [name.len().to_string()], "{name}");
        }
    }
}
