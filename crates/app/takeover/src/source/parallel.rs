//! Runs blocking calls on a bounded number of threads.

use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

/// Enough to hide latency, and few enough to leave API workers to the source's tenants.
pub(crate) const THREADS_MAX: usize = 8;

/// Applies `function` to all items, and returns the results in their order. After an error no further item starts,
/// and the running ones finish.
pub fn parallel_map<I: Sync, T: Send, E: Send>(
    items: &[I],
    function: impl Fn(&I) -> Result<T, E> + Sync,
) -> Result<Vec<T>, E> {
    parallel_map_on(THREADS_MAX, items, function)
}

/// The same on at most this number of `threads`.
pub fn parallel_map_on<I: Sync, T: Send, E: Send>(
    threads: usize,
    items: &[I],
    function: impl Fn(&I) -> Result<T, E> + Sync,
) -> Result<Vec<T>, E> {
    let next = AtomicUsize::new(0);
    let results = Mutex::new(std::collections::BTreeMap::new());
    let run = || {
        loop {
            let position = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(position) else { return };
            let result = function(item);
            if result.is_err() {
                next.store(items.len(), Ordering::Relaxed);
            }
            results.lock().insert(position, result);
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..items.len().min(threads) {
            scope.spawn(run);
        }
        run();
    });
    results.into_inner().into_values().collect()
}
