//! Tests the simulator itself: it must find every bug planted in the product.

use parking_lot::Mutex;
use planted::Bug;
use sim::mutation::{self, RARE};

/// Number of bugs searched for concurrently: a run is single-threaded, and a planted bug is thread-local.
const HUNTS_AT_ONCE: usize = 2;

#[test]
fn every_planted_bug_is_found() {
    let left = Mutex::new(Bug::ALL.iter().filter(|bug| !RARE.contains(bug)));
    let survivors = Mutex::new(Vec::new());
    let hunt_all = || {
        loop {
            let Some(bug) = left.lock().next() else { return };
            let Some(found) = mutation::hunt(*bug) else {
                println!("{:<28}  SURVIVES", bug.name());
                survivors.lock().push(bug.name());
                continue;
            };
            let complaint: String = found.complaint.lines().next().unwrap_or_default().chars().take(100).collect();
            println!("{:<28}  {complaint}\n    cargo xtask {}", bug.name(), found.by);
        }
    };
    std::thread::scope(|scope| (0..HUNTS_AT_ONCE).for_each(|_| drop(scope.spawn(hunt_all))));
    let survivors = survivors.into_inner();
    assert!(survivors.is_empty(), "not found: {survivors:?}");
}
