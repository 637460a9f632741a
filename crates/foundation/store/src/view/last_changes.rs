//! The newest changes outside the audit log. They show whether a cell was idle, also after a deletion, which leaves no entry. Pure.

use crate::port::{Batch, Key, Revision};

/// The prefix of the audit log's entries, and of the positions of its archive and exports.
const AUDIT_LOG: &[u8] = b"audit/";

/// Two keys suffice for a question that excepts one.
pub(super) struct LastChanges {
    /// Earlier changes are unknown.
    known_since: Revision,
    /// Their keys differ. The newest comes first.
    changes: [Option<(Key, Revision)>; 2],
}

impl LastChanges {
    pub(super) fn new(known_since: Revision) -> LastChanges {
        LastChanges { known_since, changes: [None, None] }
    }

    pub(super) fn record(&mut self, batch: &Batch) {
        let events = batch.events.iter().filter(|event| !event.key.as_bytes().starts_with(AUDIT_LOG));
        for event in events.take(self.changes.len()) {
            if self.changes[0].as_ref().is_none_or(|(newest, _)| *newest != event.key) {
                self.changes.swap(0, 1);
            }
            self.changes[0] = Some((event.key.clone(), batch.revision));
        }
    }

    pub(super) fn has_any_after(&self, revision: Revision, except: &Key) -> bool {
        let mut changes = self.changes.iter().flatten();
        self.known_since > revision || changes.any(|(key, changed)| *changed > revision && key != except)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::port::Event;

    #[test]
    fn only_the_audit_log_and_the_exception_are_ignored() {
        let has_changed = |commits: &[&[&str]], revision: u64| {
            let mut last = LastChanges::new(Revision::from_u64(10));
            for (keys, number) in commits.iter().zip(11..) {
                let events = keys.iter().map(|key| Event { key: Key::from(*key), entry: None }).collect();
                last.record(&Batch { revision: Revision::from_u64(number), events });
            }
            last.has_any_after(Revision::from_u64(revision), &Key::from("report"))
        };
        assert!(!has_changed(&[], 10) && has_changed(&[], 9));
        assert!(!has_changed(&[&["server"], &["audit/entry/1"], &["report"], &["audit/head/"]], 11));
        assert!(has_changed(&[&["server"], &["report"], &["report"]], 10));
        assert!(has_changed(&[&["audit/entry/1", "audit/entry/2", "report", "server"]], 10));
    }
}
