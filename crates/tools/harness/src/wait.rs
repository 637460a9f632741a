//! Polling for conditions, with timeouts.

use std::io;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// The minimum and maximum polling interval: polling takes CPU time from the system under test.
const PAUSE: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The polling interval is the elapsed time divided by this.
const INTERVAL_DIVISOR: u32 = 50;
const REACHED_WITHIN: Duration = Duration::from_secs(20);

static BOUND_FACTOR: AtomicU32 = AtomicU32::new(1);

/// Multiplies the bound of every later [`until`] in this process, for a host that is itself emulated.
pub fn extend_bounds(factor: u32) {
    BOUND_FACTOR.store(factor, Ordering::Relaxed);
}

/// Polls until the result is `Ok`, and returns it.
///
/// # Panics
/// If that takes longer than `bound`. The message has `description` and the last `Err`.
pub fn until<T>(description: &str, bound: Duration, attempt: impl FnMut() -> Result<T, String>) -> T {
    poll(description, bound, attempt).unwrap_or_else(|error| panic!("{error}"))
}

/// The same as [`until`], but a timeout is returned as an error.
pub fn poll<T>(description: &str, bound: Duration, mut attempt: impl FnMut() -> Result<T, String>) -> io::Result<T> {
    let begun = Instant::now();
    loop {
        match attempt() {
            Ok(found) => return Ok(found),
            Err(last) => wait_for_next_attempt(description, begun.elapsed(), bound, &last)?,
        }
    }
}

/// Not generic, because hundreds of callers instantiate [`poll`].
fn wait_for_next_attempt(description: &str, elapsed: Duration, bound: Duration, last: &str) -> io::Result<()> {
    let bound = bound * BOUND_FACTOR.load(Ordering::Relaxed);
    if elapsed > bound {
        let message = format!("{description}: not within {bound:?}; last: {last}");
        return Err(io::Error::new(io::ErrorKind::TimedOut, message));
    }
    std::thread::sleep((elapsed / INTERVAL_DIVISOR).clamp(PAUSE, PAUSE_MAX));
    Ok(())
}

/// Retries while the connection fails: the request had no effect then, and a busy machine may be slow to start.
///
/// # Errors
/// The last error of `attempt`.
pub fn retry_connect<T>(mut attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let begun = Instant::now();
    loop {
        match attempt() {
            Err(error) if error.contains("cannot connect to") && begun.elapsed() < REACHED_WITHIN => {}
            answer => return answer,
        }
    }
}

/// Sleeps, for randomly drawn delays. To wait for an event, poll for a condition instead.
pub fn pause(span: Duration) {
    std::thread::sleep(span);
}

/// How long `action` takes.
pub fn timed(action: impl FnOnce()) -> Duration {
    let begun = Instant::now();
    action();
    begun.elapsed()
}

/// Waits until `sample` has been constant for `span`. If `bound` is barely longer than `span`, it must not change at
/// all.
///
/// # Panics
/// If that takes longer than `bound`.
pub fn unchanged<T: PartialEq + std::fmt::Debug>(
    description: &str,
    span: Duration,
    bound: Duration,
    sample: impl Fn() -> T,
) {
    let mut last = (sample(), Instant::now());
    until(description, bound, || {
        let now = sample();
        if now != last.0 {
            let before = std::mem::replace(&mut last, (now, Instant::now()));
            return Err(format!("it was {:?} and then {:?}", before.0, last.0));
        }
        if last.1.elapsed() >= span { Ok(()) } else { Err(format!("{:?} for {:?}", last.0, last.1.elapsed())) }
    });
}
