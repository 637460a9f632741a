//! Shows the cell that a command still runs. Heartbeats only inform `mainstay status`: they fence nothing, and are not stored.
//!
//! The cell holds each call until the next is due. The kernel closes the connection of a command that dies, which cancels it.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use parking_lot::Mutex;
use world::Mono;

use crate::cell::{Cell, Run};

/// The time between two heartbeats.
pub(crate) const INTERVAL: Duration = Duration::from_secs(3);
/// The silence after which a command counts as ended, as when its host is off. It allows for a change to another API process.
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
            let mut pause = Duration::ZERO;
            while ended.recv_timeout(pause) == Err(mpsc::RecvTimeoutError::Timeout)
                && let Some(cell) = cell.upgrade()
            {
                let sent = steps::now();
                cell.send_heartbeat(&run);
                // A failure, or a process of an earlier release, answers at once.
                pause = INTERVAL.saturating_sub(sent.elapsed());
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

    /// Waits for `pause`. If the call is cancelled meanwhile, the command of `journal` counts as ended.
    pub(crate) async fn hold(&self, journal: &str, pause: impl Future<Output = ()>) {
        let mut call = HeldCall { received: self, journal, is_answered: false };
        pause.await;
        call.is_answered = true;
    }

    /// The ids of the journals whose commands run.
    pub(crate) fn list_running(&self, now: Mono) -> Vec<String> {
        let mut received = self.0.lock();
        received.retain(|_, last| now.since(*last) <= SILENCE_MAX);
        received.keys().cloned().collect()
    }
}

struct HeldCall<'a> {
    received: &'a ReceivedHeartbeats,
    journal: &'a str,
    is_answered: bool,
}

impl Drop for HeldCall<'_> {
    fn drop(&mut self) {
        if !self.is_answered {
            self.received.0.lock().remove(self.journal);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn cancelled_heartbeat_ends_its_command_at_once() {
        let received = ReceivedHeartbeats::default();
        received.record("killed", Mono::START);
        received.record("copying", Mono::START);
        assert_eq!(received.hold("killed", std::future::pending()).now_or_never(), None);
        assert_eq!(received.hold("copying", std::future::ready(())).now_or_never(), Some(()));
        assert_eq!(received.list_running(Mono::START), ["copying"]);
    }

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
