//! Resumes a guest without losing a disk interrupt.
//!
//! Since version 8.2, QEMU's I/O thread signals a completed request a moment after it has counted it as finished. A pause
//! in that moment closes the queue's eventfd first. The interrupt is then lost, also across a migration, and the guest
//! waits for its disk indefinitely.
//!
//! So each queue is signalled once after a resume; virtio allows spurious notifications. QEMU creates the queues'
//! eventfds when it resumes, which distinguishes them from those that must not be signalled, such as VFIO's error
//! notifiers. The file [`MARKER`] lists those others, so that the next agent can finish an interrupted resume.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::{AsRawFd, RawFd};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::commands::{Cont, QueryStatus};
use crate::monitor::CommandError;
use crate::process::Process;
use crate::running::Running;

const MARKER: &str = "resuming";

/// The eventfds of a paused guest.
#[derive(Debug, Serialize, Deserialize)]
struct Baseline {
    run: u64,
    pid: u32,
    /// The kernel's ids.
    eventfds: BTreeSet<u32>,
}

impl Running {
    /// Resumes the vCPUs of a guest that may have been paused with disk requests in flight.
    pub async fn resume(&self) -> Result<(), CommandError> {
        self.note_resume();
        let baseline = match self.execute(QueryStatus).await?.running {
            true => None,
            false => eventfds(self.pid()).inspect_err(warn).ok(),
        };
        let baseline =
            baseline.map(|all| Baseline { run: self.run.0, pid: self.pid(), eventfds: all.into_keys().collect() });
        if let Some(baseline) = &baseline {
            // The file only has to outlive the agent, and a full disk must not prevent the resume.
            let _best_effort = std::fs::write(self.dir.join(MARKER), serde_json::to_vec(baseline).unwrap_or_default());
        }
        let resumed = self.execute(Cont).await;
        if let Some(baseline) = &baseline {
            finish(&self.dir, &self.process, baseline);
        }
        resumed.map(drop)
    }

    /// Finishes a resume that an earlier agent has begun.
    pub(crate) fn finish_interrupted_resume(&self) {
        match crate::files::read::<Baseline>(&self.dir.join(MARKER)) {
            Ok(Some(baseline)) if (baseline.run, baseline.pid) == (self.run.0, self.pid()) => {
                finish(&self.dir, &self.process, &baseline);
            }
            Ok(None) => {}
            Ok(Some(_)) | Err(_) => drop(std::fs::remove_file(self.dir.join(MARKER))),
        }
    }
}

fn finish(dir: &Path, process: &Process, baseline: &Baseline) {
    let _logged = signal_new(process, &baseline.eventfds).inspect_err(warn);
    let _may_not_exist = std::fs::remove_file(dir.join(MARKER));
}

fn warn(error: &std::io::Error) {
    tracing::warn!(%error, "cannot signal the queues of a resumed guest, which may miss a disk interrupt");
}

/// The descriptors of a process's eventfds, by their ids.
pub(crate) fn eventfds(pid: u32) -> std::io::Result<BTreeMap<u32, RawFd>> {
    let numbers = crate::files::ids_in::<RawFd>(format!("/proc/{pid}/fd").as_ref())?;
    Ok(numbers.into_iter().filter_map(|number| Some((eventfd_id(pid, number)?, number))).collect())
}

/// `None` if the descriptor is closed, or of another type.
fn eventfd_id(pid: u32, number: RawFd) -> Option<u32> {
    let info = std::fs::read_to_string(format!("/proc/{pid}/fdinfo/{number}")).ok()?;
    info.lines().find_map(|line| line.strip_prefix("eventfd-id:")?.trim().parse().ok())
}

/// Signals the eventfds of a process that are not among `known`.
pub(crate) fn signal_new(process: &Process, known: &BTreeSet<u32>) -> std::io::Result<()> {
    for (id, number) in eventfds(process.pid)?.into_iter().filter(|(id, _)| !known.contains(id)) {
        let Some(copy) = process.duplicate(number)? else { continue };
        // The number may name a disk by now.
        if eventfd_id(std::process::id(), copy.as_raw_fd()) == Some(id) {
            rustix::io::write(copy, &1_u64.to_ne_bytes())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use rustix::event::{EventfdFlags, eventfd};

    use super::*;

    #[test]
    fn only_new_eventfds_are_signalled() {
        let [old, new] = [(); 2].map(|()| eventfd(0, EventfdFlags::NONBLOCK | EventfdFlags::CLOEXEC).unwrap());
        let (pid, file) = (std::process::id(), tempfile::tempfile().unwrap());
        let mut known: BTreeSet<u32> = eventfds(pid).unwrap().into_keys().collect();
        assert!(known.remove(&eventfd_id(pid, new.as_raw_fd()).unwrap()));
        signal_new(&Process::open(pid).unwrap(), &known).unwrap();
        let mut count = [0; 8];
        assert_eq!(rustix::io::read(&old, &mut count), Err(rustix::io::Errno::AGAIN));
        assert_eq!((rustix::io::read(&new, &mut count), u64::from_ne_bytes(count)), (Ok(8), 1));
        assert_eq!(file.metadata().unwrap().len(), 0);
    }
}
