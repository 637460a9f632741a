//! The async runtime of a process that serves requests.

use tokio::runtime::{Builder, Runtime};

/// The number of tasks that a busy worker polls between two checks of sockets and timers.
///
/// Under overload no worker is idle, so a new request is noticed only at such a check. With tokio's default of 61, a short
/// read waits for dozens of unrelated tasks before admission control sees it.
const EVENT_INTERVAL: u32 = 4;

/// Starts one worker for each CPU.
pub fn start() -> std::io::Result<Runtime> {
    Builder::new_multi_thread().event_interval(EVENT_INTERVAL).enable_all().build()
}
