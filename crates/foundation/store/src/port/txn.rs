//! A transaction, and the rules that every engine enforces.

use bytes::Bytes;

use super::{Key, Revision};

/// Limits of a transaction, on every engine.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Preconditions and operations together.
    pub operations: usize,
    /// Bytes of all keys and values together.
    pub bytes: usize,
    /// Bytes of one value.
    pub value_bytes: usize,
    /// Bytes of one key.
    pub key_bytes: usize,
}

/// The limits. They leave space for `head`, the precondition on [`Key::MARK`], one of [`Key::AUDIT_ENTRIES`] and the
/// bookkeeping within etcd's 128 operations.
pub const LIMITS: Limits = Limits { operations: 100, bytes: 512 * 1024, value_bytes: 256 * 1024, key_bytes: 512 };

/// The highest value of a counter: every engine can store it.
pub const COUNTER_MAX: u64 = i64::MAX as u64;

/// A condition that must hold when the transaction is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Precondition {
    /// The key does not exist.
    Absent(Key),
    /// The key exists.
    Exists(Key),
    /// The key was last written by this commit.
    RevisionIs(Key, Revision),
    /// The counter holds this number (an absent counter holds 0).
    CounterIs(Key, u64),
}

impl Precondition {
    /// The key that it refers to.
    pub fn key(&self) -> &Key {
        match self {
            Precondition::Absent(key)
            | Precondition::Exists(key)
            | Precondition::RevisionIs(key, _)
            | Precondition::CounterIs(key, _) => key,
        }
    }
}

/// One change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Writes a record.
    Put(Key, Bytes),
    /// Removes a key, if it is there.
    Delete(Key),
    /// Adds to a counter. An increase is refused if the result would exceed `limit`; a decrease only if it would go
    /// below zero, so that a limit may be set below the current usage.
    Add {
        /// The counter.
        key: Key,
        /// The change.
        delta: i64,
        /// The most that an increase may reach; `None`: [`COUNTER_MAX`].
        limit: Option<u64>,
    },
}

impl Op {
    /// The key that it changes.
    pub fn key(&self) -> &Key {
        match self {
            Op::Put(key, _) | Op::Delete(key) | Op::Add { key, .. } => key,
        }
    }
}

/// Preconditions and changes, applied atomically.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// The conditions that must hold.
    pub preconditions: Vec<Precondition>,
    /// The changes.
    pub ops: Vec<Op>,
}

/// Why every engine refuses a transaction.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TxnError {
    /// More than [`Limits::operations`].
    #[error("{count} preconditions and changes; at most {} are possible", LIMITS.operations)]
    TooManyOperations {
        /// Preconditions and operations.
        count: usize,
    },
    /// More than [`Limits::bytes`].
    #[error("{bytes} bytes; at most {} are possible", LIMITS.bytes)]
    TooLarge {
        /// Bytes of all keys and values.
        bytes: usize,
    },
    /// More than [`Limits::value_bytes`] in one value.
    #[error("the value of {key} has {bytes} bytes; at most {} are possible", LIMITS.value_bytes)]
    ValueTooLarge {
        /// The key.
        key: Key,
        /// Its value's size.
        bytes: usize,
    },
    /// A key that is empty, too long, or reserved.
    #[error("the key {key:?} is empty, longer than {} bytes, or reserved", LIMITS.key_bytes)]
    BadKey {
        /// The key.
        key: Key,
    },
    /// A key is changed more than once.
    #[error("{key} is changed twice")]
    KeyTwice {
        /// The key.
        key: Key,
    },
    /// A record used as a counter, or the other way round.
    #[error("{key} is of the other kind (record or counter)")]
    WrongKind {
        /// The key.
        key: Key,
    },
    /// No precondition becomes false by the transaction's own success, so an unknown outcome could not be resolved.
    #[error("no precondition becomes false when the transaction succeeds, so it cannot be repeated safely")]
    Repeatable,
    /// A record uses a feature that the previous release cannot read, and the upgrade is not finished.
    #[error("{key} needs format {format}, which `mainstay upgrade finish` enables")]
    NeedsFormat {
        /// The record.
        key: Key,
        /// The format level that it needs.
        format: u32,
    },
}

impl TxnError {
    /// The reason, for tenants: without keys, which describe the inside of the cell.
    pub fn tenant_reason(&self) -> String {
        match self {
            TxnError::TooManyOperations { count } => {
                format!("it needs {count} changes at once, and {} are possible", LIMITS.operations)
            }
            TxnError::TooLarge { bytes } => {
                format!("it needs {bytes} bytes at once, and {} are possible", LIMITS.bytes)
            }
            TxnError::ValueTooLarge { bytes, .. } => {
                format!("a record of it would have {bytes} bytes, and {} are possible", LIMITS.value_bytes)
            }
            TxnError::BadKey { .. } => "a name in it is empty or too long".to_owned(),
            TxnError::KeyTwice { .. } => "it changes the same thing twice".to_owned(),
            TxnError::WrongKind { .. } | TxnError::Repeatable => {
                "the store does not accept it; this is a bug in the cell".to_owned()
            }
            TxnError::NeedsFormat { format, .. } => format!(
                "it needs format {format}, and the upgrade of this cell is not finished. Ask the operator to run `mainstay \
                 upgrade finish`"
            ),
        }
    }

    /// The refusal of a request that would need this transaction, for tenants.
    pub fn refusal(&self) -> String {
        let summary = match self {
            TxnError::NeedsFormat { .. } => "This feature is not available yet",
            TxnError::TooManyOperations { .. }
            | TxnError::TooLarge { .. }
            | TxnError::ValueTooLarge { .. }
            | TxnError::BadKey { .. }
            | TxnError::KeyTwice { .. }
            | TxnError::WrongKind { .. }
            | TxnError::Repeatable => "This is too much for one request",
        };
        format!("{summary}: {}.", self.tenant_reason())
    }
}

impl Txn {
    /// An empty transaction.
    pub fn new() -> Txn {
        Txn::default()
    }

    /// Requires that `key` does not exist.
    pub fn absent(&mut self, key: Key) -> &mut Txn {
        self.require(Precondition::Absent(key))
    }

    /// Requires that `key` exists.
    pub fn exists(&mut self, key: Key) -> &mut Txn {
        self.require(Precondition::Exists(key))
    }

    /// Requires that `key` was last written at `revision`.
    pub fn unchanged(&mut self, key: Key, revision: Revision) -> &mut Txn {
        self.require(Precondition::RevisionIs(key, revision))
    }

    /// Requires that `key` is as it was read: at `revision`, or absent.
    pub fn as_read(&mut self, key: Key, revision: Option<Revision>) -> &mut Txn {
        match revision {
            Some(revision) => self.unchanged(key, revision),
            None => self.absent(key),
        }
    }

    /// Requires that the counter `key` holds `number`.
    pub fn counter_is(&mut self, key: Key, number: u64) -> &mut Txn {
        self.require(Precondition::CounterIs(key, number))
    }

    /// Adds a precondition, unless it is a duplicate.
    pub fn require(&mut self, precondition: Precondition) -> &mut Txn {
        if !self.preconditions.contains(&precondition) {
            self.preconditions.push(precondition);
        }
        self
    }

    /// Writes a record.
    pub fn put(&mut self, key: Key, value: impl Into<Bytes>) -> &mut Txn {
        self.ops.push(Op::Put(key, value.into()));
        self
    }

    /// Writes a record under a key that must not exist yet.
    pub fn create(&mut self, key: Key, value: impl Into<Bytes>) -> &mut Txn {
        self.absent(key.clone()).put(key, value)
    }

    /// Writes a record that must still be as it was at `revision`.
    pub fn replace(&mut self, key: Key, revision: Revision, value: impl Into<Bytes>) -> &mut Txn {
        self.unchanged(key.clone(), revision).put(key, value)
    }

    /// Replaces the record that was read at `revision`, or creates it if there was none.
    pub fn upsert(&mut self, key: Key, revision: Option<Revision>, value: impl Into<Bytes>) -> &mut Txn {
        self.as_read(key.clone(), revision).put(key, value)
    }

    /// Removes a key.
    pub fn delete(&mut self, key: Key) -> &mut Txn {
        self.ops.push(Op::Delete(key));
        self
    }

    /// Removes a key that must still be as it was at `revision`.
    pub fn remove(&mut self, key: Key, revision: Revision) -> &mut Txn {
        self.unchanged(key.clone(), revision).delete(key)
    }

    /// Adds to a counter; several adds to one counter are merged. The lowest limit of an increase applies.
    pub fn add(&mut self, key: Key, delta: i64, limit: Option<u64>) -> &mut Txn {
        // A decrease has no limit of its own, so it must not lower the limit of an increase that it is summed with.
        let limit = limit.filter(|_| delta > 0);
        for op in &mut self.ops {
            match op {
                // A sum that overflows is left as two adds, which every engine refuses.
                Op::Add { key: existing, delta: sum, limit: bound } if *existing == key => {
                    let Some(both) = sum.checked_add(delta) else { break };
                    *sum = both;
                    *bound = match (*bound, limit) {
                        (Some(one), Some(other)) => Some(one.min(other)),
                        (one, other) => one.or(other),
                    };
                    return self;
                }
                Op::Add { .. } | Op::Put(..) | Op::Delete(_) => {}
            }
        }
        self.ops.push(Op::Add { key, delta, limit });
        self
    }

    /// The number of preconditions and changes, which [`LIMITS`] restricts.
    pub fn operations(&self) -> usize {
        self.preconditions.len() + self.ops.len()
    }

    /// A copy that takes one more precondition and one more change without growing: the format level and the audit log
    /// entry, which every commit gets on its way to the engine.
    pub fn clone_for_commit(&self) -> Txn {
        fn with_spare<T: Clone>(items: &[T]) -> Vec<T> {
            let mut copy = Vec::with_capacity(items.len() + 1);
            copy.extend_from_slice(items);
            copy
        }
        Txn { preconditions: with_spare(&self.preconditions), ops: with_spare(&self.ops) }
    }

    /// Adds everything in `other`.
    pub fn merge(&mut self, other: Txn) -> &mut Txn {
        for precondition in other.preconditions {
            self.require(precondition);
        }
        for op in other.ops {
            match op {
                Op::Add { key, delta, limit } => {
                    self.add(key, delta, limit);
                }
                Op::Put(..) | Op::Delete(_) => self.ops.push(op),
            }
        }
        self
    }

    /// Whether engines accept it; every engine checks this first.
    pub fn check(&self) -> Result<(), TxnError> {
        self.weigh().map(drop)
    }

    /// [`Txn::check`], and the bytes of all keys and values.
    pub fn weigh(&self) -> Result<usize, TxnError> {
        let is_guarded = self.preconditions.last().is_some_and(|last| *last.key() == Key::MARK);
        let counted = &self.preconditions[..self.preconditions.len() - usize::from(is_guarded)];
        let audit_bytes = self.audit_entry_bytes();
        let count = counted.len() + self.ops.len() - usize::from(audit_bytes.is_some());
        if count > LIMITS.operations {
            return Err(TxnError::TooManyOperations { count });
        }
        let mut bytes = 0;
        let keys = counted.iter().map(Precondition::key).chain(self.ops.iter().map(Op::key));
        for key in keys {
            let length = key.as_bytes().len();
            if length == 0 || length > LIMITS.key_bytes || *key == Key::HEAD {
                return Err(TxnError::BadKey { key: key.clone() });
            }
            bytes += length;
        }
        for op in &self.ops {
            if let Op::Put(key, value) = op {
                if value.len() > LIMITS.value_bytes {
                    return Err(TxnError::ValueTooLarge { key: key.clone(), bytes: value.len() });
                }
                bytes += value.len();
            }
        }
        if bytes - audit_bytes.unwrap_or(0) > LIMITS.bytes {
            return Err(TxnError::TooLarge { bytes });
        }
        if let Some(key) = self.changed_twice() {
            return Err(TxnError::KeyTwice { key: key.clone() });
        }
        if self.preconditions.iter().any(|precondition| self.falsifies(precondition)) {
            Ok(bytes)
        } else {
            Err(TxnError::Repeatable)
        }
    }

    /// The size of the last change, if it writes an audit log entry.
    fn audit_entry_bytes(&self) -> Option<usize> {
        let Op::Put(key, value) = self.ops.last()? else { return None };
        key.as_bytes().starts_with(Key::AUDIT_ENTRIES.as_bytes()).then(|| key.as_bytes().len() + value.len())
    }

    fn changed_twice(&self) -> Option<&Key> {
        // Few keys have the same length, so comparing all pairs of a small transaction is cheaper than sorting.
        const PAIRWISE_OPS_MAX: usize = 24;
        let is_first = |(index, op): (usize, &Op)| self.ops[..index].iter().all(|other| other.key() != op.key());
        if self.ops.len() <= PAIRWISE_OPS_MAX && self.ops.iter().enumerate().all(is_first) {
            return None;
        }
        let mut keys: Vec<&Key> = self.ops.iter().map(Op::key).collect();
        keys.sort_unstable();
        keys.windows(2).find(|pair| pair[0] == pair[1]).map(|pair| pair[0])
    }

    fn falsifies(&self, precondition: &Precondition) -> bool {
        let Some(op) = self.ops.iter().find(|op| op.key() == precondition.key()) else { return false };
        match (precondition, op) {
            (Precondition::Absent(_), Op::Put(..)) => true,
            (Precondition::Absent(_), Op::Add { .. }) => true,
            (Precondition::Absent(_), Op::Delete(_)) => false,
            (Precondition::Exists(_), Op::Delete(_)) => true,
            (Precondition::Exists(_), Op::Put(..) | Op::Add { .. }) => false,
            (Precondition::RevisionIs(..), Op::Put(..) | Op::Delete(_) | Op::Add { .. }) => true,
            (Precondition::CounterIs(..), Op::Add { delta, .. }) => *delta != 0,
            (Precondition::CounterIs(_, number), Op::Delete(_)) => *number != 0,
            (Precondition::CounterIs(..), Op::Put(..)) => false,
        }
    }
}
