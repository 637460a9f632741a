//! No operation is ever acted on under a stale epoch: checked at every commit and at every record of a node's log.
//!
//! An epoch only rises, and only its owner writes an operation's journal: an entry with another epoch than the
//! operation has at that revision was written by a former owner. An operation that changes owner gets a new epoch. On a
//! node, no command of an operation is begun under a lower epoch than an earlier one. None of this could be checked at
//! the end, when operations and their journals are gone.

use std::collections::BTreeMap;

use agent_core::Entry;
use bytes::Bytes;
use coordinator::{JournalEntry, Operation, OperationId};
use store::{Batch, Record};

/// The epochs of operations, as the store has them.
#[derive(Debug, Default)]
pub struct StoreEpochs {
    pub(crate) operations: BTreeMap<String, Operation>,
    /// Operations that were taken over from another coordinator.
    pub taken: u64,
    /// The first violation.
    pub first: Option<String>,
}

impl StoreEpochs {
    /// Processes one durable commit.
    pub fn follow(&mut self, batch: &Batch) {
        let changed = batch.events.iter().filter_map(|event| Some((event.key.to_text(), event.entry.as_ref()?)));
        let changed: Vec<_> = changed.collect();
        for (key, entry) in &changed {
            if !key.starts_with(Operation::TABLE) {
                continue;
            }
            let Ok((operation, _)) = Operation::decode_entry(entry) else { continue };
            let Some(before) = self.operations.insert(operation.id.to_string(), operation.clone()) else { continue };
            self.taken += u64::from(operation.owner != before.owner);
            let changed_owner = (&operation.owner, operation.incarnation) != (&before.owner, before.incarnation);
            if operation.epoch < before.epoch || (changed_owner && operation.epoch == before.epoch) {
                let (was, is) = (before.epoch.as_u64(), operation.epoch.as_u64());
                let handover = format!("went from {} to {}", before.owner, operation.owner);
                self.report(
                    batch,
                    &format!("the operation {} {handover}, and its epoch from {was} to {is}", operation.id),
                );
            }
        }
        for (key, entry) in &changed {
            let Some(operation) = key.strip_prefix(JournalEntry::TABLE).and_then(|rest| rest.split('/').next()) else {
                continue;
            };
            let Ok((line, _)) = JournalEntry::decode_entry(entry) else { continue };
            let now = self.operations.get(operation).map_or(0, |operation| operation.epoch.as_u64());
            if line.epoch != now {
                self.report(
                    batch,
                    &format!("epoch {} wrote the journal of the operation {operation}, which is in {now}", line.epoch),
                );
            }
        }
    }

    fn report(&mut self, batch: &Batch, text: &str) {
        self.first.get_or_insert_with(|| format!("at revision {}: {text}", batch.revision));
    }
}

/// The epochs under which the nodes of one log have begun commands.
#[derive(Debug, Default)]
pub struct NodeEpochs {
    pub(crate) begun: BTreeMap<(String, agent_core::OperationId), agent_core::Epoch>,
    /// The first violation.
    pub first: Option<String>,
}

impl NodeEpochs {
    /// Processes the appended records.
    pub fn follow(&mut self, records: &[Bytes]) {
        for record in records {
            let Ok((node, Entry::Begun(begun))) = agent_core::decode(record.clone()) else { continue };
            let before = self.begun.insert((node.clone(), begun.operation), begun.epoch);
            if before.is_some_and(|before| begun.epoch < before) {
                let operation = OperationId::from_uuid(*begun.operation.as_uuid());
                let text = format!(
                    "{node} began a command of the operation {operation} under the stale epoch {}",
                    begun.epoch.0
                );
                self.first.get_or_insert(text);
            }
        }
    }
}
