//! Counters by which a quiesce detects the actions of other parts of the agent on its guest.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::watch;

use crate::running::Running;

#[derive(Default)]
pub(crate) struct Activity {
    resumes: AtomicU64,
    copies: watch::Sender<u64>,
}

impl Running {
    /// How often this agent has resumed the guest.
    pub fn resumes(&self) -> u64 {
        self.activity.resumes.load(Ordering::SeqCst)
    }

    pub(crate) fn note_resume(&self) {
        self.activity.resumes.fetch_add(1, Ordering::SeqCst);
    }

    /// How many point-in-time copies of the guest's disks this agent has started.
    pub fn copies_started(&self) -> watch::Receiver<u64> {
        self.activity.copies.subscribe()
    }

    /// Called when a job has started that copies a disk as it is now.
    pub fn note_copy_started(&self) {
        self.activity.copies.send_modify(|count| *count += 1);
    }
}
