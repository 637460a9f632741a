//! When to compact the log.

/// A log below this size is never rewritten: it is fast enough to read.
const REWRITE_BYTES_MIN: u64 = 1024 * 1024;
/// The factor by which a log may grow over its last live size. With two, a rewrite costs as much as the appends did,
/// and opening a log costs at most twice the minimum.
const REWRITE_FACTOR: u64 = 2;

/// Whether a log of `log_bytes` should be rewritten. `live_bytes` is its size after the last rewrite; 0: none since it
/// was opened.
pub fn rewrite_due(log_bytes: u64, live_bytes: u64) -> bool {
    log_bytes > REWRITE_BYTES_MIN.max(live_bytes.saturating_mul(REWRITE_FACTOR))
}
