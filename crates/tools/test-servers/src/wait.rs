//! Waiting for conditions, within bounds.

use std::time::{Duration, Instant};

/// The polling interval.
const PAUSE: Duration = Duration::from_millis(10);

/// Polls until there is a result.
///
/// # Panics
/// If that takes longer than `bound`.
pub(crate) fn until<T>(what: &str, bound: Duration, mut ask: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = ask() {
            return found;
        }
        assert!(begun.elapsed() < bound, "{what}: not within {bound:?}");
        std::thread::sleep(PAUSE);
    }
}
