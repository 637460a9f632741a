//! The latest signatures that are known to be valid.
//!
//! Each verifier has its own set, so the nodes of one process share no verification.

use std::collections::HashSet;

use parking_lot::Mutex;

use crate::scheme::sha256_of;

/// A hash of a public key, a payload and the value of its signature.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct SignatureId([u8; 32]);

impl SignatureId {
    pub(crate) fn of(public_key: &[u8; 32], payload: &[u8], value: &[u8]) -> SignatureId {
        SignatureId(sha256_of(&[public_key, &(payload.len() as u64).to_be_bytes(), payload, value]))
    }
}

/// Contains at least the latest `capacity` signatures, and at most twice as many.
pub(crate) struct RecentSignatures {
    capacity: usize,
    /// The newer and the older half.
    halves: Mutex<[HashSet<SignatureId>; 2]>,
}

impl RecentSignatures {
    pub(crate) fn new(capacity: usize) -> RecentSignatures {
        RecentSignatures { capacity, halves: Mutex::default() }
    }

    pub(crate) fn insert(&self, id: SignatureId) {
        let mut halves = self.halves.lock();
        if halves[0].len() >= self.capacity {
            halves.swap(0, 1);
            halves[0].clear();
        }
        halves[0].insert(id);
    }

    pub(crate) fn contains(&self, id: &SignatureId) -> bool {
        self.halves.lock().iter().any(|half| half.contains(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_signatures_are_retained() {
        let (recent, id) = (RecentSignatures::new(4), |number: u8| SignatureId::of(&[0; 32], b"payload", &[number]));
        (0..10).for_each(|number| recent.insert(id(number)));
        let retained: Vec<u8> = (0..12).filter(|number| recent.contains(&id(*number))).collect();
        assert_eq!(retained, [4, 5, 6, 7, 8, 9]);
    }
}
