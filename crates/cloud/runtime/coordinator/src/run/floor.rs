//! Finds the [ended operations](crate::floor) in the view.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use store::{CompleteView, Entry, Reader, Record, Revision};
use store_format::Mark;

use crate::floor::{EndedOperations, FloorSource};
use crate::record::Operation;

/// A scan serves one command for each this many operations, so a command's cost does not depend on the backlog.
const SCANNED_PER_COMMAND: usize = 4;
/// A gap of fewer revisions is not worth its bytes in every command.
const GAP_REVISIONS_MIN: u64 = 64;
/// The most gaps in a command. The longest are chosen, so a gap that continues to grow is reported eventually.
const GAPS_MAX: usize = 32;

#[derive(Default)]
struct Scan {
    ended: Option<EndedOperations>,
    uses_left: usize,
}

/// Returns the ended operations as of the latest scan of `view`.
pub(super) fn source(view: &CompleteView) -> FloorSource {
    let view = view.clone();
    let latest = Mutex::new(Scan::default());
    Arc::new(move || {
        let mut latest = latest.lock();
        match latest.uses_left.checked_sub(1) {
            Some(left) => latest.uses_left = left,
            None => *latest = view.peek(scan),
        }
        latest.ended.clone()
    })
}

/// Reads the ages of all unfinished operations. Only records that came with a copy of the store are decoded for it: an
/// operation that was created here is as old as its entry.
fn scan(reader: &Reader<'_>) -> Scan {
    let copied_at = reader.entry(&Mark::KEY).map_or(Revision::ZERO, |mark| mark.modified);
    let decode_age = |entry: &Entry| match Operation::decode_entry(entry) {
        Ok((operation, _)) => operation.began_at(entry),
        // Written by another release, which has to cope with nodes forgetting its operation.
        Err(_) => entry.created,
    };
    let mut ages: Vec<u64> = reader
        .range(Operation::all())
        .map(|(_, entry)| if entry.created < copied_at { decode_age(entry) } else { entry.created })
        .map(Revision::as_u64)
        .collect();
    ages.sort_unstable();
    let gaps = find_gaps(&ages);
    let ended = ages.first().map(|floor| EndedOperations { floor: *floor, gaps });
    Scan { ended, uses_left: ages.len() / SCANNED_PER_COMMAND }
}

/// The longest ranges between the sorted `ages`.
fn find_gaps(ages: &[u64]) -> Vec<Range<u64>> {
    let distant = ages.windows(2).filter(|pair| pair[1] - pair[0] > GAP_REVISIONS_MIN);
    let mut gaps: Vec<Range<u64>> = distant.map(|pair| pair[0] + 1..pair[1]).collect();
    gaps.sort_by_key(|gap| Reverse(gap.end - gap.start));
    gaps.truncate(GAPS_MAX);
    gaps
}

#[cfg(test)]
mod tests {
    use store::{Key, Txn, View};
    use world::inputs::Value;

    use super::*;

    #[test]
    fn gaps_are_bounded_and_omit_unfinished_operations() {
        assert_eq!(find_gaps(&[5, 5, 6, 100, 110, 900]), [111..900, 7..100]);
        let ages: Vec<u64> = (0..1000).map(|number| number * 100).chain([1_000_000]).collect();
        let gaps = find_gaps(&ages);
        assert_eq!((gaps.len(), &gaps[0]), (GAPS_MAX, &(99_901..1_000_000)));
        assert!(ages.iter().all(|age| gaps.iter().all(|gap| !gap.contains(age))));
    }

    #[test]
    fn recordings_with_and_without_gaps_are_read() {
        let ended = EndedOperations { floor: 5, gaps: vec![111..900, 7..100] };
        assert_eq!(EndedOperations::from_texts(ended.to_texts()), ended);
        assert_eq!(EndedOperations::from_texts(5_u64.to_texts()), EndedOperations { floor: 5, gaps: Vec::new() });
    }

    #[test]
    fn gaps_are_reported_only_after_the_upgrade() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), Vec::new()).await.unwrap();
            for number in 0..=100 {
                let table = if number % 100 == 0 { Operation::TABLE } else { "other/" };
                let mut txn = Txn::new();
                txn.create(Key::from(format!("{table}{number}")), "");
                view.store().commit(txn).await.unwrap();
            }
            let ended = view.read(scan).await.unwrap().ended.unwrap();
            assert_eq!(ended.gaps.first(), Some(&(ended.floor + 1..ended.floor + 100)));
        });
    }
}
