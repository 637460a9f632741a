//! Tracks which operations ran and which of their steps were undone, from the durable writes.

use std::collections::{BTreeMap, BTreeSet};

use coordinator::record::Event;
use coordinator::{JournalEntry, Operation};
use store::{Batch, Record};

/// The kind and the version of a workflow.
pub type WorkflowId = (String, u32);

/// The operations seen so far.
#[derive(Clone, Debug, Default)]
pub struct Operations {
    by_operation: BTreeMap<String, WorkflowId>,
    /// Steps that were undone, as workflow and position.
    pub undone: BTreeSet<(WorkflowId, usize)>,
}

impl Operations {
    /// The workflows that ran.
    pub fn workflows(&self) -> BTreeSet<WorkflowId> {
        self.by_operation.values().cloned().collect()
    }

    pub(super) fn follow(&mut self, batch: &Batch) {
        for event in &batch.events {
            let Some(entry) = &event.entry else { continue };
            let key = event.key.to_text();
            if key.starts_with(Operation::TABLE)
                && let Ok((operation, _)) = Operation::decode_entry(entry)
            {
                self.by_operation.insert(operation.id.to_string(), (operation.kind, operation.version));
            } else if let Some(rest) = key.strip_prefix(JournalEntry::TABLE)
                && let Ok((line, _)) = JournalEntry::decode_entry(entry)
                && line.event == Event::Undone
                && let Some(workflow) = rest.split('/').next().and_then(|operation| self.by_operation.get(operation))
            {
                self.undone.insert((workflow.clone(), line.step));
            }
        }
    }
}
