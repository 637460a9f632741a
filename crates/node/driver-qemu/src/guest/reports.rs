//! Reports to the watcher: guests that ended or stalled without a command.

use std::collections::BTreeMap;
use std::sync::Arc;

use driver::{Failure, GuestId, Run, StopCause, Watcher};

/// Unexpected ends of guests: sent to the watcher, or queued until there is one.
#[derive(Default)]
pub(crate) struct Reports {
    pub(crate) watcher: Option<Arc<dyn Watcher>>,
    waiting: Vec<(GuestId, Run, StopCause)>,
    /// Stalled guests, with the reasons.
    stalled: BTreeMap<GuestId, (Run, BTreeMap<Stall, Failure>)>,
}

/// The location of the cause of a stall.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stall {
    /// On the disk of a host.
    Disk,
    /// In a pool, or on the way to another node.
    RemoteStorage,
    /// In its QEMU.
    Process,
    /// In the guest, whose watchdog has expired.
    Watchdog,
}

impl Reports {
    pub(crate) fn watch(&mut self, watcher: Arc<dyn Watcher>) {
        for (guest, run, cause) in std::mem::take(&mut self.waiting) {
            watcher.ended(guest, run, cause);
        }
        for (guest, (run, why)) in &self.stalled {
            watcher.stalled(*guest, *run, why.values().next().cloned());
        }
        self.watcher = Some(watcher);
    }

    pub(crate) fn report_stall(&mut self, guest: GuestId, run: Run, stall: Stall, why: Option<Failure>) {
        let before = self.stalled.remove(&guest).filter(|(of, _)| *of == run);
        let mut all = before.map(|(_, all)| all).unwrap_or_default();
        all.remove(&stall);
        all.extend(why.map(|why| (stall, why)));
        let why = all.values().next().cloned();
        if why.is_some() {
            self.stalled.insert(guest, (run, all));
        }
        if let Some(watcher) = &self.watcher {
            watcher.stalled(guest, run, why);
        }
    }

    pub(crate) fn report(&mut self, guest: GuestId, run: Run, cause: StopCause) {
        self.stalled.remove(&guest);
        match &self.watcher {
            Some(watcher) => watcher.ended(guest, run, cause),
            None => self.waiting.push((guest, run, cause)),
        }
    }
}
