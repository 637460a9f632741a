//! Counts a process's sync calls with kernel tracepoints, without slowing it down.
//!
//! A dedicated tracing instance filters on the process's threads and their children. The count comes from its
//! statistics, and the events are never read. Needs root and tracefs; without them only this count is missing.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use crate::probe;

const CALLS: [&str; 4] = ["sys_enter_fsync", "sys_enter_fdatasync", "sys_enter_sync_file_range", "sys_enter_syncfs"];

/// Counts until it is dropped.
pub struct Syncs {
    instance: PathBuf,
}

impl Syncs {
    /// Starts counting for a process. `None` if tracing is unavailable.
    pub fn of(pid: u32) -> Option<Syncs> {
        let tracing = ["/sys/kernel/tracing", "/sys/kernel/debug/tracing"].map(Path::new);
        let tracing = tracing.into_iter().find(|path| path.join("instances").is_dir())?;
        let instance = tracing.join("instances").join(format!("mainstay-bench-{pid}"));
        std::fs::create_dir(&instance).ok()?;
        let syncs = Syncs { instance };
        syncs.watch(pid).ok()?;
        Some(syncs)
    }

    fn watch(&self, pid: u32) -> std::io::Result<()> {
        let mut threads = String::new();
        for thread in probe::threads(pid) {
            let _infallible = write!(threads, "{thread} ");
        }
        std::fs::write(self.instance.join("set_event_pid"), threads)?;
        std::fs::write(self.instance.join("options/event-fork"), "1")?;
        for call in CALLS {
            std::fs::write(self.instance.join("events/syscalls").join(call).join("enable"), "1")?;
        }
        Ok(())
    }

    /// The number of syncs since the start.
    pub fn count(&self) -> u64 {
        let per_cpu = std::fs::read_dir(self.instance.join("per_cpu")).into_iter().flatten().flatten();
        let stats = per_cpu.filter_map(|cpu| std::fs::read_to_string(cpu.path().join("stats")).ok());
        stats.map(|text| events(&text)).sum()
    }
}

/// Events in a CPU's buffer, plus those that were overwritten or dropped.
fn events(stats: &str) -> u64 {
    let line = |name: &str| stats.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")?.parse().ok());
    ["entries", "overrun", "dropped events"].into_iter().map(|name| line(name).unwrap_or(0)).sum()
}

impl Drop for Syncs {
    fn drop(&mut self) {
        for call in CALLS {
            let _gone = std::fs::write(self.instance.join("events/syscalls").join(call).join("enable"), "0");
        }
        if let Err(error) = std::fs::remove_dir(&self.instance) {
            eprintln!("{} is left behind: {error}", self.instance.display());
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn events_that_were_overwritten_count_too() {
        let stats = "entries: 12\noverrun: 30\ncommit overrun: 0\nbytes: 1\ndropped events: 1\nread events: 0\n";
        assert_eq!(super::events(stats), 43);
    }
}
