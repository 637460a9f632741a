//! Shows the cell that a command still runs. Heartbeats only inform `mainstay status`: they fence nothing, and are not stored.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use parking_lot::Mutex;
use world::Mono;

use crate::cell::{Cell, Run};

/// The time between two heartbeats, and the timeout of each.
pub(crate) const INTERVAL: Duration = Duration::from_secs(3);
/// The silence after which a command counts as ended. It allows for a change to another API process.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// Sends the heartbeats of a run until it is dropped.
pub(crate) struct Heartbeat {
    _running: mpsc::Sender<()>,
}

impl Heartbeat {
    pub(crate) fn start(cell: &Arc<dyn Cell>, run: Run) -> Heartbeat {
        let cell = Arc::downgrade(cell);
        let (running, ended) = mpsc::channel();
        std::thread::spawn(move || {
            while ended.recv_timeout(INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout)
                && let Some(cell) = cell.upgrade()
            {
                cell.send_heartbeat(&run);
            }
        });
        Heartbeat { _running: running }
    }
}

/// The time of the last heartbeat that this process has received, for each journal.
#[derive(Clone, Default)]
pub(crate) struct ReceivedHeartbeats(Arc<Mutex<BTreeMap<String, Mono>>>);

impl ReceivedHeartbeats {
    pub(crate) fn record(&self, journal: &str, now: Mono) {
        self.0.lock().insert(journal.to_owned(), now);
    }

    /// The ids of the journals whose commands run.
    pub(crate) fn list_running(&self, now: Mono) -> Vec<String> {
        let mut received = self.0.lock();
        received.retain(|_, last| now.since(*last) <= SILENCE_MAX);
        received.keys().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_command_no_longer_counts_as_running() {
        let start = Mono::START;
        let received = ReceivedHeartbeats::default();
        received.record("killed", start);
        received.record("copying", start);
        received.record("copying", start + SILENCE_MAX);
        assert_eq!(received.list_running(start + SILENCE_MAX), ["copying", "killed"]);
        assert_eq!(received.list_running(start + SILENCE_MAX + INTERVAL), ["copying"]);
    }
}
