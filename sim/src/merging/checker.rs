//! Checks every commit, response and read against the history of etcd. Pure, and independent of the engine's logic.
//!
//! Each transaction also creates a key of its own, its *marker*, so a revision shows which transactions it has merged.

use std::collections::BTreeMap;

use store::{Batch, CommitError, Entry, Key, KeyRange, Op, Precondition, Revision, Txn, Value};

/// A transaction that a client has sent.
struct Submission {
    txn: Txn,
    /// The newest commit at that time.
    sent_at: Revision,
    is_refused: bool,
}

/// The result of a read through a view.
pub(super) struct Listing {
    pub(super) revision: Revision,
    pub(super) entries: Vec<(Key, Entry)>,
}

/// The history of a run.
#[derive(Default)]
pub(super) struct Checker {
    /// The newest commit.
    pub(super) revision: Revision,
    versions: BTreeMap<Key, BTreeMap<Revision, Option<Entry>>>,
    /// By marker.
    submissions: BTreeMap<Key, Submission>,
    pub(super) violations: Vec<String>,
}

impl Checker {
    /// The newest entry of `key`.
    pub(super) fn get(&self, key: &Key) -> Option<&Entry> {
        self.get_at(key, self.revision)
    }

    fn get_at(&self, key: &Key, revision: Revision) -> Option<&Entry> {
        self.versions.get(key)?.range(..=revision).next_back()?.1.as_ref()
    }

    /// Whether `key` has met `condition` at any revision from `since` on.
    fn was_ever(&self, key: &Key, since: Revision, condition: impl Fn(Option<&Entry>) -> bool) -> bool {
        let mut later = self.versions.get(key).into_iter().flat_map(|versions| versions.range(since..));
        condition(self.get_at(key, since)) || later.any(|(_, entry)| condition(entry.as_ref()))
    }

    /// Adds a marker to `txn`, which is about to be sent, and returns it.
    pub(super) fn submit(&mut self, txn: &mut Txn) -> Key {
        let marker = Key::from(format!("txn/{}", self.submissions.len()));
        txn.create(marker.clone(), "");
        let submission = Submission { txn: txn.clone(), sent_at: self.revision, is_refused: false };
        self.submissions.insert(marker.clone(), submission);
        marker
    }

    /// The transactions with these markers must not be applied from now on.
    pub(super) fn forbid(&mut self, markers: &[Key]) {
        for marker in markers {
            self.submissions.entry(marker.clone()).and_modify(|submission| submission.is_refused = true);
        }
    }

    /// Processes one commit.
    pub(super) fn follow(&mut self, batch: &Batch) {
        let violation = self.find_violation(batch);
        self.violations.extend(violation.map(|text| format!("revision {} {text}", batch.revision)));
        for event in &batch.events {
            self.versions.entry(event.key.clone()).or_default().insert(batch.revision, event.entry.clone());
        }
        self.revision = batch.revision;
    }

    fn find_violation(&self, batch: &Batch) -> Option<String> {
        let mut merged = Vec::new();
        for (marker, submission) in batch.events.iter().filter_map(|event| self.submissions.get_key_value(&event.key)) {
            if submission.is_refused {
                return Some(format!("applies {marker}, which was refused or abandoned"));
            }
            // The marker's own precondition reveals a second application.
            if let Some(failed) = submission.txn.preconditions.iter().find(|it| !holds(it, self.get(it.key()))) {
                return Some(format!("applies {marker}, although {failed:?} does not hold"));
            }
            merged.push(&submission.txn);
        }
        let written = batch.events.iter().map(|event| (&event.key, event.entry.as_ref().map(|it| it.value.clone())));
        if self.compute_changes(&merged) != Some(written.collect()) {
            return Some("exceeds a bound, or differs from the changes of its transactions".into());
        }
        (!has_serial_order(merged)).then(|| "merges transactions that exclude each other".into())
    }

    /// The combined effect of `merged`; `None`: a counter ends outside its bounds.
    fn compute_changes<'a>(&self, merged: &[&'a Txn]) -> Option<BTreeMap<&'a Key, Option<Value>>> {
        let ops = || merged.iter().copied().flat_map(|txn| &txn.ops);
        let mut deltas: BTreeMap<&Key, i64> = BTreeMap::new();
        for op in ops() {
            if let Op::Add { key, delta, .. } = op {
                *deltas.entry(key).or_default() += delta;
            }
        }
        let mut changes = BTreeMap::new();
        for op in ops() {
            let value = match op {
                Op::Put(_, value) => Some(Value::Record(value.clone())),
                Op::Delete(key) if self.get(key).is_none() => continue,
                Op::Delete(_) => None,
                Op::Add { key, limit, .. } => {
                    let sum = self.get(key).map_or(0, Entry::counter).checked_add_signed(deltas[key]);
                    Some(Value::Counter(sum.filter(|sum| limit.is_none_or(|limit| *sum <= limit))?))
                }
            };
            changes.insert(op.key(), value);
        }
        Some(changes)
    }

    /// Checks the response to the transaction with `marker`. A refusal must have been true at some time during the call.
    pub(super) fn check_response(&mut self, marker: &Key, response: &Result<Revision, CommitError>) {
        let applied = self.get(marker).map(|entry| entry.modified);
        let Submission { txn, sent_at, .. } = &self.submissions[marker];
        let is_justified = match response {
            Err(CommitError::Unknown { .. }) => return,
            Ok(_) | Err(CommitError::NotNow { .. }) => true,
            Err(CommitError::Conflict { index, key }) => {
                self.was_ever(key, *sent_at, |entry| !holds(&txn.preconditions[*index], entry))
            }
            Err(CommitError::OverLimit { key, current, .. }) => {
                self.was_ever(key, *sent_at, |entry| entry.map_or(0, Entry::counter) == *current)
            }
            Err(CommitError::Invalid(_)) => false,
        };
        if !is_justified || applied.as_ref() != response.as_ref().ok() {
            self.violations.push(format!("{marker} was wrongly answered with {response:?}; its commit is {applied:?}"));
        }
        self.submissions.entry(marker.clone()).and_modify(|submission| submission.is_refused = response.is_err());
    }

    /// Checks a read of `range` that began when `begun` was the newest commit.
    pub(super) fn check_read(&mut self, range: &KeyRange, begun: Revision, Listing { revision, entries }: Listing) {
        if revision < begun {
            self.violations.push(format!("a read after revision {begun} returned the stale revision {revision}"));
        }
        let keys = self.versions.range::<Key, _>(&range.start..).map(|(key, _)| key);
        let keys = keys.take_while(|key| range.contains(key));
        let stored = Vec::from_iter(keys.filter_map(|key| Some((key.clone(), self.get_at(key, revision)?.clone()))));
        if entries != stored {
            let extra = entries.iter().find(|entry| !stored.contains(entry));
            let missing = stored.iter().find(|entry| !entries.contains(entry));
            self.violations
                .push(format!("a view differs at revision {revision}: it has {extra:?}, and lacks {missing:?}"));
        }
    }
}

fn holds(precondition: &Precondition, entry: Option<&Entry>) -> bool {
    match precondition {
        Precondition::Absent(_) => entry.is_none(),
        Precondition::Exists(_) => entry.is_some(),
        Precondition::RevisionIs(_, revision) => entry.is_some_and(|entry| entry.modified == *revision),
        Precondition::CounterIs(_, number) => entry.map_or(0, Entry::counter) == *number,
    }
}

/// Whether the transactions have an order in which none changes a key that a later one requires.
fn has_serial_order(mut rest: Vec<&Txn>) -> bool {
    while rest.len() > 1 {
        let mut writers: BTreeMap<&Key, usize> = BTreeMap::new();
        for op in rest.iter().copied().flat_map(|txn| &txn.ops) {
            *writers.entry(op.key()).or_default() += 1;
        }
        let before = rest.len();
        // A transaction can be last if no other one changes the keys that it requires.
        rest.retain(|txn| {
            txn.preconditions.iter().map(Precondition::key).any(|key| {
                let own = txn.ops.iter().filter(|op| op.key() == key).count();
                writers.get(key).is_some_and(|all| *all > own)
            })
        });
        if rest.len() == before {
            return false;
        }
    }
    true
}
