//! Fills one transaction with as many changes as fit, for claims and providers that may need several.
//!
//! Out of scope: the record that tracks the progress across transactions. Its owner reserves operations for it.

use store::port::LIMITS;
use store::{Op, Txn};

/// The size of a batch's values. The other half of a transaction is left for keys and for the caller's records.
const VALUE_BYTES_MAX: usize = LIMITS.bytes / 2;

/// The longest prefix of a sequence of changes that fits in one transaction.
pub struct BatchBuilder {
    txn: Txn,
    operations_max: usize,
    is_full: bool,
}

impl BatchBuilder {
    /// An empty batch, to which the caller will add at most `reserved` preconditions and operations of its own.
    pub fn new(reserved: usize) -> BatchBuilder {
        BatchBuilder { txn: Txn::new(), operations_max: LIMITS.operations.saturating_sub(reserved), is_full: false }
    }

    /// Adds all of `change` and returns `true`, or adds nothing from now on.
    ///
    /// The first change is always added, so that a loop over batches ends: with the store's refusal if it is too large.
    pub fn add(&mut self, change: Txn) -> bool {
        if self.is_full {
            return false;
        }
        let mut merged = self.txn.clone();
        merged.merge(change);
        let fits = merged.operations() <= self.operations_max && value_bytes(&merged) <= VALUE_BYTES_MAX;
        self.is_full = !fits && !self.txn.ops.is_empty();
        if !self.is_full {
            self.txn = merged;
        }
        !self.is_full
    }

    /// Whether a change did not fit, so that another batch must follow.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// The changes that were added.
    pub fn finish(self) -> Txn {
        self.txn
    }
}

fn value_bytes(txn: &Txn) -> usize {
    txn.ops.iter().map(|op| if let Op::Put(_, value) = op { value.len() } else { 0 }).sum()
}

#[cfg(test)]
mod tests {
    use store::Key;

    use super::*;

    fn change(number: usize, bytes: usize) -> Txn {
        let mut txn = Txn::new();
        txn.create(Key::from(format!("record/{number}")), vec![0; bytes]);
        txn.add(Key::from("counter".to_owned()), 1, None);
        txn
    }

    #[test]
    fn batch_ends_at_the_first_change_that_does_not_fit() {
        for (reserved, bytes, expected) in [(0, 1, 49), (9, 1, 45), (0, 100_000, 2), (100, 1, 1)] {
            let mut batch = BatchBuilder::new(reserved);
            assert_eq!((0..200).take_while(|number| batch.add(change(*number, bytes))).count(), expected);
            assert!(batch.is_full() && !batch.add(Txn::new()));
            assert_eq!(batch.finish().check(), Ok(()));
        }
    }
}
