//! The real clock. No other module of this crate reads it.

use std::time::{Duration, Instant};

/// The current time.
#[expect(clippy::disallowed_methods, reason = "an interactive command measures real time")]
pub fn now() -> Instant {
    Instant::now()
}

/// Polls `probe` until it returns a value, for at most `bound`.
///
/// # Errors
/// If `probe` fails, or on timeout, with the last problem that it reported.
pub fn wait_for<T>(
    condition: &str,
    bound: Duration,
    mut probe: impl FnMut() -> anyhow::Result<Result<T, String>>,
) -> anyhow::Result<T> {
    let start = now();
    loop {
        match probe()? {
            Ok(found) => return Ok(found),
            Err(instead) if start.elapsed() >= bound => {
                anyhow::bail!("waited {} s for {condition}; last result: {instead}", bound.as_secs())
            }
            Err(_) => pause(Duration::from_millis(200)),
        }
    }
}

/// Blocks this thread.
#[expect(clippy::disallowed_methods, reason = "polling another process offers no event to wait on")]
pub fn pause(time: Duration) {
    std::thread::sleep(time);
}
