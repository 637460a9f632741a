//! The event log of a storm: elapsed time, source and message.

use std::sync::Mutex;
use std::time::Instant;

/// Lines that are shown again when a storm fails.
const SHOWN_AGAIN: usize = 30;

/// Prints and records each event.
pub(super) struct EventLog {
    begun: Instant,
    lines: Mutex<Vec<String>>,
}

impl EventLog {
    pub(super) fn new() -> EventLog {
        EventLog { begun: Instant::now(), lines: Mutex::default() }
    }

    pub(super) fn note(&self, source: &str, message: &str) {
        let line = format!("{:7.1} s  {source:12} {message}", self.begun.elapsed().as_secs_f64());
        println!("{line}");
        self.lines.lock().expect("the lock is not poisoned").push(line);
    }

    /// The last events.
    pub(super) fn last(&self) -> String {
        let lines = self.lines.lock().expect("the lock is not poisoned");
        lines[lines.len().saturating_sub(SHOWN_AGAIN)..].join("\n")
    }
}
