//! Evaluates one of our transactions: it can join the current commit, is refused, needs keys to be read, or must wait
//! for the next commit.

use std::collections::BTreeMap;

use store::core::bounded_add;
use store::{CommitError, Key, Op, Precondition, Txn, TxnError};

use super::facts::{Facts, KeyState, ValueKind, ViewState};
use super::plan::{Change, Comparison, Part, Plan};
use crate::revision::Generation;

/// The next action for a transaction.
#[derive(Debug)]
pub(super) enum Verdict {
    /// It may be merged: it holds for the cached state, and etcd compares the rest.
    Join(Part),
    /// It does not hold, as confirmed by a read made after it arrived.
    Refuse(CommitError),
    /// These keys must be read first, those marked with their values.
    Ask(BTreeMap<Key, bool>),
    /// It touches keys that the current commit changes, so it is decided after that commit.
    Later,
}

/// Decides `txn`, which arrived after request number `arrived_at` was sent, for the commit planned so far.
pub(super) fn decide(
    txn: &Txn,
    arrived_at: u64,
    (facts, view): (&Facts, Option<ViewState<'_>>),
    plan: &Plan,
    generation: Generation,
) -> Verdict {
    let evaluate = |view| {
        let (part, obstacle) = (Part::default(), Obstacle::Nothing);
        let mut evaluator = Evaluator { txn, facts, view, plan, generation, part, obstacle };
        evaluator.evaluate();
        (evaluator.obstacle, evaluator.part)
    };
    // Only a read can refuse a transaction: the view may be older than its arrival.
    if facts.read_together(deciding(txn), arrived_at)
        && let (Obstacle::Against(error), _) = evaluate(None)
    {
        return Verdict::Refuse(error);
    }
    match evaluate(view) {
        (Obstacle::Nothing, part) => Verdict::Join(part),
        (Obstacle::Later, _) => Verdict::Later,
        (Obstacle::Against(_) | Obstacle::Unknown, _) => Verdict::Ask(keys_to_read(txn)),
    }
}

/// The keys that a decision on `txn` depends on. A deletion succeeds in any state.
fn deciding(txn: &Txn) -> impl Iterator<Item = &Key> {
    let changed = txn.ops.iter().filter(|op| !matches!(op, Op::Delete(_))).map(Op::key);
    txn.preconditions.iter().map(Precondition::key).chain(changed)
}

fn keys_to_read(txn: &Txn) -> BTreeMap<Key, bool> {
    let mut keys: BTreeMap<Key, bool> = deciding(txn).map(|key| (key.clone(), false)).collect();
    for op in &txn.ops {
        if let Some(value) = keys.get_mut(op.key()) {
            *value = true;
        }
    }
    for precondition in &txn.preconditions {
        if let Precondition::CounterIs(key, _) = precondition {
            keys.insert(key.clone(), true);
        }
    }
    keys
}

/// Obstacles, the most serious first.
enum Obstacle {
    Nothing,
    Unknown,
    Against(CommitError),
    Later,
}

struct Evaluator<'a> {
    txn: &'a Txn,
    facts: &'a Facts,
    view: Option<ViewState<'a>>,
    plan: &'a Plan,
    generation: Generation,
    part: Part,
    obstacle: Obstacle,
}

impl Evaluator<'_> {
    /// Preconditions come first: a bound that does not hold may be outdated for the same reason.
    fn evaluate(&mut self) {
        let txn = self.txn;
        for (index, precondition) in txn.preconditions.iter().enumerate() {
            if self.plan.change(precondition.key()).is_some() {
                return self.obstacle = Obstacle::Later;
            }
            if !self.require(precondition) {
                let key = precondition.key().clone();
                return self.obstacle = Obstacle::Against(CommitError::Conflict { index, key });
            }
        }
        for op in &txn.ops {
            let changed = match op {
                Op::Put(key, value) => self.put(key).map(|()| Change::Put(value.clone())),
                Op::Delete(key) => self.untouched(key).map(|()| Change::Delete),
                Op::Add { key, delta, limit } => self.add(key, *delta, *limit).map(Change::Sum),
            };
            match changed {
                Ok(change) => self.part.changes.push((op.key().clone(), change)),
                // An unknown key may hide a precondition that does not hold, so the key is read first.
                Err(obstacle) => {
                    if matches!(self.obstacle, Obstacle::Nothing) {
                        self.obstacle = obstacle;
                    }
                    return;
                }
            }
        }
    }

    /// Whether it can hold.
    fn require(&mut self, precondition: &Precondition) -> bool {
        let seen = self.facts.of(precondition.key(), self.view);
        let comparison = match precondition {
            Precondition::Absent(_) => (!matches!(seen, Some(KeyState::Present { .. }))).then_some(Comparison::Absent),
            Precondition::Exists(_) => (seen != Some(KeyState::Absent)).then_some(Comparison::Exist),
            Precondition::RevisionIs(_, revision) => self
                .generation
                .of_etcd(*revision)
                .filter(|wanted| match seen {
                    None => true,
                    Some(KeyState::Absent) => false,
                    Some(KeyState::Present { modified, .. }) => modified == *wanted,
                })
                .map(Comparison::Modified),
            Precondition::CounterIs(_, number) => match seen {
                None | Some(KeyState::Present { kind: ValueKind::NotRead, .. }) => {
                    self.obstacle = Obstacle::Unknown;
                    return true;
                }
                Some(KeyState::Absent) => (*number == 0).then_some(Comparison::Absent),
                Some(KeyState::Present { kind: ValueKind::Counter(there), .. }) => {
                    (there == *number).then_some(Comparison::Counter(there))
                }
                Some(KeyState::Present { kind: ValueKind::Record, .. }) => None,
            },
        };
        comparison.map(|comparison| self.compare(precondition.key(), comparison)).is_some()
    }

    fn compare(&mut self, key: &Key, comparison: Comparison) {
        if !self.plan.agrees(key, comparison) {
            self.obstacle = Obstacle::Later;
        }
        self.part.comparisons.push((key.clone(), comparison));
    }

    fn requires(&self, wanted: fn(&Precondition) -> bool, key: &Key) -> bool {
        self.txn.preconditions.iter().any(|precondition| precondition.key() == key && wanted(precondition))
    }

    fn untouched(&self, key: &Key) -> Result<(), Obstacle> {
        if self.plan.change(key).is_some() { Err(Obstacle::Later) } else { Ok(()) }
    }

    fn wrong_kind(key: &Key) -> Obstacle {
        Obstacle::Against(CommitError::Invalid(TxnError::WrongKind { key: key.clone() }))
    }

    /// A record may be put on an absent key, or over another record.
    fn put(&mut self, key: &Key) -> Result<(), Obstacle> {
        self.untouched(key)?;
        if self.requires(|precondition| matches!(precondition, Precondition::Absent(_)), key) {
            return Ok(());
        }
        let there = |precondition: &Precondition| {
            matches!(precondition, Precondition::Exists(_) | Precondition::RevisionIs(..))
        };
        let unchanged = |precondition: &Precondition| matches!(precondition, Precondition::RevisionIs(..));
        match self.facts.of(key, self.view) {
            Some(KeyState::Absent) => self.compare(key, Comparison::Absent),
            // etcd compares the revision, at which the value was a record.
            Some(KeyState::Present { kind: ValueKind::Record, .. }) if self.requires(unchanged, key) => {}
            Some(KeyState::Present { kind: ValueKind::Record, .. }) => self.compare(key, Comparison::Record),
            Some(KeyState::Present { kind: ValueKind::Counter(_), .. }) => return Err(Self::wrong_kind(key)),
            None | Some(KeyState::Present { kind: ValueKind::NotRead, .. }) if self.requires(there, key) => {
                self.compare(key, Comparison::Record);
            }
            None | Some(KeyState::Present { kind: ValueKind::NotRead, .. }) => return Err(Obstacle::Unknown),
        }
        Ok(())
    }

    /// The counter's new value.
    fn add(&mut self, key: &Key, delta: i64, limit: Option<u64>) -> Result<u64, Obstacle> {
        if let Some(change) = self.plan.change(key) {
            let Change::Sum(sum) = change else { return Err(Obstacle::Later) };
            // The limit is exceeded only because of uncommitted adds, so decide later.
            return bounded_add(key, *sum, delta, limit).map_err(|_| Obstacle::Later);
        }
        let absent = self.requires(|precondition| matches!(precondition, Precondition::Absent(_)), key);
        let (current, comparison) = match self.facts.of(key, self.view) {
            None if absent => (0, Comparison::Absent),
            None | Some(KeyState::Present { kind: ValueKind::NotRead, .. }) => return Err(Obstacle::Unknown),
            Some(KeyState::Absent) => (0, Comparison::Absent),
            Some(KeyState::Present { kind: ValueKind::Counter(number), .. }) => (number, Comparison::Counter(number)),
            Some(KeyState::Present { kind: ValueKind::Record, .. }) => return Err(Self::wrong_kind(key)),
        };
        let sum = bounded_add(key, current, delta, limit).map_err(Obstacle::Against)?;
        self.compare(key, comparison);
        Ok(sum)
    }
}
