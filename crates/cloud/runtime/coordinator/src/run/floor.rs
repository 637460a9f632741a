//! The floor: a revision before which all operations have ended. Nodes forget the operations below it.

use std::sync::Arc;

use parking_lot::Mutex;
use store::{Entry, Reader, Record, Revision, View};
use store_format::Mark;

use crate::record::Operation;
use crate::workflow::FloorSource;

/// A scan serves one command for each this many operations, so a command's cost does not depend on the backlog.
const SCANNED_PER_COMMAND: usize = 4;

#[derive(Clone, Copy, Default)]
struct Scan {
    oldest: Option<Revision>,
    uses_left: usize,
}

/// Returns the floor as of the latest scan of `view`. An outdated one is lower, which only delays the nodes' cleanup.
pub(super) fn source(view: &Arc<View>) -> FloorSource {
    let (view, latest) = (Arc::clone(view), Mutex::new(Scan::default()));
    Arc::new(move || {
        let mut latest = latest.lock();
        match latest.uses_left.checked_sub(1) {
            Some(left) => latest.uses_left = left,
            None => *latest = view.peek(scan),
        }
        latest.oldest
    })
}

/// Finds the age of the oldest unfinished operation. Only records that came with a copy of the store are decoded for it: an
/// operation that was created here is as old as its entry.
fn scan(reader: &Reader<'_>) -> Scan {
    let copied_at = reader.entry(&Mark::KEY).map_or(Revision::ZERO, |mark| mark.modified);
    let age = |entry: &Entry| match Operation::decode_entry(entry) {
        Ok((operation, _)) => operation.began_at(entry),
        // Written by another release, which has to cope with nodes forgetting its operation.
        Err(_) => entry.created,
    };
    let mut count = 0;
    let operations = reader.range(Operation::all()).map(|(_, entry)| entry).inspect(|_| count += 1);
    let oldest = operations.map(|entry| if entry.created < copied_at { age(entry) } else { entry.created }).min();
    Scan { oldest, uses_left: count / SCANNED_PER_COMMAND }
}
