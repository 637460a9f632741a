//! The signatures in the agent's log: which records are still to be written, and which survive a compaction.
//!
//! A certified key is much larger than a signature. So each is written once, and commands refer to it by an id.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use agent_core::Entry;
use bytes::Bytes;
use prost::Message;
use signing::Signature;
use signing::command::SignedCommand;

/// The newest commands that a compaction retains.
const RETAINED: usize = 256;
/// Signatures wait for another append until there are this many.
const UNWRITTEN_MAX: usize = 64;
const KEY_ID_BYTES: usize = 16;

type KeyId = [u8; KEY_ID_BYTES];

/// The newest signed commands of a process, with their keys.
#[derive(Default)]
pub(crate) struct SignatureLog {
    commands: VecDeque<LoggedCommand>,
    /// How many of the newest commands are not in the log yet.
    unwritten: usize,
    keys: BTreeMap<KeyId, Bytes>,
    /// The id of the key that was used last.
    latest_key: KeyId,
    /// The ids of the keys that are in the log.
    written_keys: BTreeSet<KeyId>,
}

struct LoggedCommand {
    record: Bytes,
    key_ids: [Option<KeyId>; 2],
}

fn key_id(key: &[u8]) -> KeyId {
    let hash = signing::sha256(key);
    std::array::from_fn(|index| hash[index])
}

/// The signatures that have a key of their own.
fn signatures_in(signed: &mut SignedCommand) -> impl Iterator<Item = &mut Signature> {
    let of_operation = signed.operation.as_mut().and_then(|operation| operation.signature.as_mut());
    signed.signature.as_mut().into_iter().chain(of_operation).filter(|signature| !signature.key.is_empty())
}

impl SignatureLog {
    /// Adds a key that was read from the log.
    pub(crate) fn restore_key(&mut self, key: &[u8]) {
        self.written_keys.insert(key_id(key));
        self.keys.insert(key_id(key), Bytes::copy_from_slice(key));
    }

    /// Adds a command that was read from the log.
    pub(crate) fn restore_command(&mut self, node: &str, encoded: &[u8]) {
        let mut signed = SignedCommand::decode(encoded).unwrap_or_default();
        self.push(node, &mut signed);
    }

    /// Adds a command that is to be written.
    pub(crate) fn add(&mut self, node: &str, mut signed: SignedCommand) {
        for signature in signatures_in(&mut signed) {
            if self.keys.get(&self.latest_key) != Some(&signature.key) {
                self.latest_key = key_id(&signature.key);
                // A copy, since the key is a slice of the whole request.
                self.keys.entry(self.latest_key).or_insert_with(|| Bytes::copy_from_slice(&signature.key));
            }
            signature.key = Bytes::copy_from_slice(&self.latest_key);
        }
        self.unwritten += 1;
        self.push(node, &mut signed);
    }

    fn push(&mut self, node: &str, signed: &mut SignedCommand) {
        let mut key_ids = [None; 2];
        for (id, signature) in key_ids.iter_mut().zip(signatures_in(signed)) {
            *id = KeyId::try_from(&signature.key[..]).ok();
        }
        let record = agent_core::encode(node, &Entry::SignedCommand(signed.encode_to_vec().into()));
        self.commands.push_back(LoggedCommand { record, key_ids });
        self.commands.drain(..self.commands.len().saturating_sub(RETAINED.max(self.unwritten)));
    }

    /// Whether the unwritten commands need an append of their own.
    pub(crate) fn is_due(&self) -> bool {
        self.unwritten >= UNWRITTEN_MAX
    }

    /// The records to append.
    pub(crate) fn take_unwritten(&mut self) -> Vec<Bytes> {
        let mut records = Vec::new();
        let first = self.commands.len() - std::mem::take(&mut self.unwritten);
        for command in self.commands.range(first..) {
            let new = command.key_ids.iter().flatten().filter(|id| self.written_keys.insert(**id));
            let keys = new.filter_map(|id| self.keys.get(id));
            records.extend(keys.map(|key| agent_core::encode("", &Entry::SigningKey(key.clone()))));
            records.push(command.record.clone());
        }
        records
    }

    /// The records for a compacted log.
    pub(crate) fn take_retained(&mut self) -> Vec<Bytes> {
        self.written_keys.clear();
        self.unwritten = self.commands.len();
        let records = self.take_unwritten();
        self.keys.retain(|id, _| self.written_keys.contains(id));
        records
    }

    /// Called when the records last taken were not written: later commands must repeat their keys.
    pub(crate) fn write_failed(&mut self) {
        self.written_keys.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_is_written_once_and_retained_while_used() {
        let signed = |key: &'static [u8]| {
            let signature = Some(Signature { key: Bytes::from_static(key), ..Signature::default() });
            SignedCommand { signature, ..SignedCommand::default() }
        };
        let count = |records: Vec<Bytes>| {
            let is_key =
                |record: &&Bytes| matches!(agent_core::decode((*record).clone()), Ok((_, Entry::SigningKey(_))));
            let keys = records.iter().filter(is_key).count();
            (keys, records.len() - keys)
        };
        let mut log = SignatureLog::default();
        log.add("n1", signed(b"old"));
        log.add("n1", signed(b"old"));
        assert_eq!(count(log.take_unwritten()), (1, 2));
        (0..2 * RETAINED).for_each(|_| log.add("n1", signed(b"new")));
        assert!(log.is_due());
        assert_eq!(count(log.take_unwritten()), (1, 2 * RETAINED));
        log.write_failed();
        log.add("n1", signed(b"new"));
        assert_eq!(count(log.take_unwritten()), (1, 1));
        assert_eq!(count(log.take_retained()), (1, RETAINED));
        assert_eq!(log.keys.len(), 1);
    }
}
