//! The credentials and the timeouts of the source's connections to the destination.

use std::time::Duration;

use qemu::{Result, refused};
use world::Mono;

pub(super) const CREDENTIALS: &str = "departure";
/// A migration is aborted after this long without progress; sooner while the guest is paused.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const STALL_TIMEOUT_PAUSED: Duration = Duration::from_secs(10);
/// The polling intervals while the guest runs, and while it is paused.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Detects a lack of progress.
pub(super) struct StallDetector {
    bytes: u64,
    since: Mono,
}

impl StallDetector {
    pub(super) fn new(now: Mono) -> StallDetector {
        StallDetector { bytes: 0, since: now }
    }

    pub(super) fn check(&mut self, bytes: u64, now: Mono, timeout: Duration) -> Result<()> {
        if bytes != self.bytes {
            *self = StallDetector { bytes, since: now };
        }
        match now.since(self.since) > timeout {
            true => Err(refused!(TransferFailed, "the destination has accepted no data for {} s", timeout.as_secs())),
            false => Ok(()),
        }
    }
}
