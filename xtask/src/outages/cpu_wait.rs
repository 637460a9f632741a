//! Measures how long a restarted guest has waited for a CPU of this machine.
//!
//! Three hosts, Ceph and emulated guests saturate two cores, and a boot can then take a minute. That is no outage which `status`
//! could name. A guest that has booted but is unreachable also waits, as far as its own workload keeps it runnable.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The QEMU processes of some servers on all hosts, by their directories in `/proc`.
#[derive(Clone, Default)]
pub(super) struct CpuWaits(BTreeMap<PathBuf, Duration>);

impl CpuWaits {
    pub(super) fn read(servers: &[String]) -> CpuWaits {
        let is_guest = |process: &PathBuf| {
            let command = fs::read_to_string(process.join("cmdline")).unwrap_or_default();
            servers.iter().any(|id| command.contains(&format!("\0-name\0guest={id}-")))
        };
        let waits = list_entries(Path::new("/proc")).filter(is_guest).map(|process| {
            let wait = read_longest_wait(&process);
            (process, wait)
        });
        CpuWaits(waits.collect())
    }

    /// The longest wait since the reading `explained`, among the processes that the reading `working` lacks.
    pub(super) fn find_longest(&self, working: &CpuWaits, explained: &CpuWaits) -> Duration {
        let restarted = self.0.iter().filter(|(process, _)| !working.0.contains_key(*process));
        let waits = restarted.map(|(process, wait)| wait.saturating_sub(explained.get(process)));
        waits.max().unwrap_or_default()
    }

    fn get(&self, process: &Path) -> Duration {
        self.0.get(process).copied().unwrap_or_default()
    }
}

/// Threads wait at the same time, so their sum could exceed the process's age.
fn read_longest_wait(process: &Path) -> Duration {
    let read_wait = |thread: PathBuf| {
        // The fields are the nanoseconds on a CPU, those on a run queue, and the number of time slices.
        let statistics = fs::read_to_string(thread.join("schedstat")).ok()?;
        statistics.split(' ').nth(1)?.parse().ok().map(Duration::from_nanos)
    };
    list_entries(&process.join("task")).filter_map(read_wait).max().unwrap_or_default()
}

/// A process can end at any time, and then has no entries.
fn list_entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_restarted_guest_counts() {
        let seconds = Duration::from_secs;
        let earlier = CpuWaits([("/proc/7".into(), seconds(5))].into());
        let mut now = CpuWaits([("/proc/7".into(), seconds(90))].into());
        assert_eq!(now.find_longest(&earlier, &earlier), Duration::ZERO);
        now.0.insert("/proc/8".into(), seconds(20));
        assert_eq!(now.find_longest(&earlier, &earlier), seconds(20));
    }

    #[test]
    fn wait_during_an_explained_failure_does_not_count() {
        let seconds = Duration::from_secs;
        let explained = CpuWaits([("/proc/8".into(), seconds(70))].into());
        let now = CpuWaits([("/proc/8".into(), seconds(75))].into());
        assert_eq!(now.find_longest(&CpuWaits::default(), &explained), seconds(5));
    }
}
