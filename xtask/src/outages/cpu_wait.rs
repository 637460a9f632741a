//! Measures how long a restarted guest has waited for a CPU of this machine.
//!
//! Three hosts, Ceph and emulated guests saturate two cores, and a boot can then take a minute. That is no outage which `status`
//! could name. A guest that has booted but is unreachable also waits, as far as its own workload keeps it runnable.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use crate::integrity::site::find_qemus;

/// The QEMU processes of some servers on all hosts, by their process ids.
#[derive(Clone, Default)]
pub(super) struct CpuWaits(BTreeMap<u32, Duration>);

impl CpuWaits {
    pub(super) fn read(servers: &[String]) -> CpuWaits {
        let waits = servers.iter().flat_map(|id| find_qemus(id)).map(|pid| (pid, read_longest_wait(pid)));
        CpuWaits(waits.collect())
    }

    /// The longest wait since the reading `explained`, among the processes that the reading `working` lacks.
    pub(super) fn find_longest(&self, working: &CpuWaits, explained: &CpuWaits) -> Duration {
        let restarted = self.0.iter().filter(|(process, _)| !working.0.contains_key(*process));
        let waits = restarted.map(|(process, wait)| wait.saturating_sub(explained.get(*process)));
        waits.max().unwrap_or_default()
    }

    fn get(&self, process: u32) -> Duration {
        self.0.get(&process).copied().unwrap_or_default()
    }
}

/// Threads wait at the same time, so their sum could exceed the process's age.
fn read_longest_wait(process: u32) -> Duration {
    let read_wait = |thread: fs::DirEntry| {
        // The fields are the nanoseconds on a CPU, those on a run queue, and the number of time slices.
        let statistics = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        statistics.split(' ').nth(1)?.parse().ok().map(Duration::from_nanos)
    };
    // The process may have ended meanwhile.
    let threads = fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    threads.filter_map(read_wait).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_restarted_guest_counts() {
        let seconds = Duration::from_secs;
        let earlier = CpuWaits([(7, seconds(5))].into());
        let mut now = CpuWaits([(7, seconds(90))].into());
        assert_eq!(now.find_longest(&earlier, &earlier), Duration::ZERO);
        now.0.insert(8, seconds(20));
        assert_eq!(now.find_longest(&earlier, &earlier), seconds(20));
    }

    #[test]
    fn wait_during_an_explained_failure_does_not_count() {
        let seconds = Duration::from_secs;
        let explained = CpuWaits([(8, seconds(70))].into());
        let now = CpuWaits([(8, seconds(75))].into());
        assert_eq!(now.find_longest(&CpuWaits::default(), &explained), seconds(5));
    }
}
