//! Which coordinator is to run an operation: rendezvous hashing of the operation's id over the coordinators' names.
//!
//! All processes that know the same names compute the same order, without communication. When a name is added or
//! removed, only its own share of operations is reassigned. The order decides which coordinator gets a new operation,
//! and which takes over one without a live owner. Running operations are never reassigned because of it.
//!
//! Deliberately absent: weights, zones, and any check of which coordinators are alive.

use crate::record::OperationId;

const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0000_0100_0000_01b3;

/// The weight of `name` for `operation`; the highest comes first.
pub fn weight(operation: OperationId, name: &str) -> u64 {
    let (high, low) = operation.as_uuid().as_u64_pair();
    let hash = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME);
    let hashed = name.bytes().fold(FNV_OFFSET ^ high ^ low.rotate_left(32), hash);
    // Up to here, names that differ in their last byte differ in few bits; the SplitMix64 finalizer mixes them.
    let mixed = (hashed ^ (hashed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// The first of `names` in the order of `operation`; `None` if there are no names.
pub fn choice(operation: OperationId, names: impl IntoIterator<Item = String>) -> Option<String> {
    names.into_iter().max_by_key(|name| (weight(operation, name), name.clone()))
}

/// How many of `names` come before `own` in the order of `operation`.
pub fn rank<'a>(operation: OperationId, own: &str, names: impl IntoIterator<Item = &'a str>) -> u32 {
    let own = (weight(operation, own), own);
    let before = names.into_iter().filter(|name| (weight(operation, name), *name) > own).count();
    u32::try_from(before).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use world::ids::uuid::Uuid;

    use super::*;

    const NAMES: [&str; 4] = ["coord0", "coord1", "coord2", "coord3"];
    const OPERATIONS: u128 = 4000;

    fn operations() -> impl Iterator<Item = OperationId> {
        (1..=OPERATIONS).map(|number| OperationId::from_uuid(Uuid::from_u128(number)))
    }

    fn of(operation: OperationId, names: &[&str]) -> String {
        choice(operation, names.iter().map(|name| (*name).to_owned())).unwrap()
    }

    #[test]
    fn shares_are_even_and_removal_moves_only_its_share() {
        let mut shares: BTreeMap<String, u128> = BTreeMap::new();
        for operation in operations() {
            let (all, fewer) = (of(operation, &NAMES), of(operation, &NAMES[..3]));
            assert_eq!(rank(operation, &all, NAMES), 0);
            if all == "coord3" {
                assert_eq!(rank(operation, &fewer, NAMES), 1, "the next in order");
            } else {
                assert_eq!(all, fewer);
            }
            *shares.entry(all).or_default() += 1;
        }
        let even = OPERATIONS / 4;
        assert!(shares.values().all(|share| share.abs_diff(even) < even / 5), "{shares:?}");
        assert_eq!(shares.len(), NAMES.len());
    }
}
