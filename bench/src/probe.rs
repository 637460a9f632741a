//! Kernel statistics: CPU time, disk writes and memory of processes, and bytes on `lo`.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context;

/// A process's resource usage since its start.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    /// CPU time in milliseconds, user and system.
    pub cpu_ms: f64,
    /// Bytes that it caused to be written to storage (whole pages, as the kernel counts them).
    pub written_bytes: u64,
}

impl Usage {
    /// The usage since `before`.
    #[must_use]
    pub fn since(self, before: Usage) -> Usage {
        Usage { cpu_ms: self.cpu_ms - before.cpu_ms, written_bytes: self.written_bytes - before.written_bytes }
    }
}

/// A process's usage, including its exited threads and excluding its children.
pub fn used(pid: u32) -> anyhow::Result<Usage> {
    let stat = read(pid, "stat")?;
    // The name in parentheses may contain any character, so fields are counted after it.
    let fields: Vec<&str> =
        stat.rsplit_once(')').map(|(_, rest)| rest.split_whitespace().collect()).unwrap_or_default();
    let ticks = |at: usize| fields.get(at).and_then(|field| field.parse::<f64>().ok()).unwrap_or_default();
    let per_second = rustix::param::clock_ticks_per_second() as f64;
    let cpu_ms = (ticks(11) + ticks(12)) * 1000.0 / per_second;
    let io = read(pid, "io")?;
    let line = io.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    let written_bytes = line.and_then(|bytes| bytes.parse().ok()).context("the kernel counts no bytes written")?;
    Ok(Usage { cpu_ms, written_bytes })
}

/// The process's PSS in bytes: shared pages are divided among their users.
pub fn memory(pid: u32) -> anyhow::Result<u64> {
    bytes_of(&read(pid, "smaps_rollup")?, "Pss:")
}

/// The process's RSS in bytes. Unlike its PSS, the kernel reports it without walking the page tables.
pub fn resident(pid: u32) -> anyhow::Result<u64> {
    bytes_of(&read(pid, "status")?, "VmRSS:")
}

/// The process's highest RSS in bytes, since its start or [`reset_peak`].
pub fn peak(pid: u32) -> anyhow::Result<u64> {
    bytes_of(&read(pid, "status")?, "VmHWM:")
}

/// Sets the process's highest RSS to its current one.
pub fn reset_peak(pid: u32) -> anyhow::Result<()> {
    std::fs::write(format!("/proc/{pid}/clear_refs"), "5").context("cannot reset the peak memory")
}

/// The child processes of `parent` that have this name.
pub fn children(parent: u32, name: &str) -> Vec<u32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let is_named = |pid: &u32| read(*pid, "comm").is_ok_and(|comm| comm.trim() == name);
    let line = format!("\nPPid:\t{parent}\n");
    pids.filter(is_named).filter(|pid| read(*pid, "status").is_ok_and(|status| status.contains(&line))).collect()
}

/// The available and the total memory of this machine, in bytes.
pub fn machine_memory() -> anyhow::Result<(u64, u64)> {
    let text = std::fs::read_to_string("/proc/meminfo").context("cannot read the memory statistics")?;
    Ok((bytes_of(&text, "MemAvailable:")?, bytes_of(&text, "MemTotal:")?))
}

fn bytes_of(text: &str, field: &str) -> anyhow::Result<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(field));
    let kib = line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<u64>().ok());
    Ok(kib.with_context(|| format!("the kernel does not report {field}"))? * 1024)
}

/// Its threads.
pub fn threads(pid: u32) -> BTreeSet<u32> {
    let entries = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// Busy time of all CPUs of this machine, in milliseconds.
pub fn busy_ms() -> anyhow::Result<f64> {
    let text = std::fs::read_to_string("/proc/stat").context("cannot read the CPU statistics")?;
    let line =
        text.lines().next().and_then(|line| line.strip_prefix("cpu")).context("/proc/stat has no line for all CPUs")?;
    let ticks: Vec<f64> = line.split_whitespace().filter_map(|ticks| ticks.parse().ok()).collect();
    // user, nice, system, (idle, iowait,) irq, softirq, steal
    let busy = [0, 1, 2, 5, 6, 7].into_iter().filter_map(|at| ticks.get(at));
    Ok(busy.sum::<f64>() * 1000.0 / rustix::param::clock_ticks_per_second() as f64)
}

/// Bytes that were sent over `lo` in this network namespace, headers included.
pub fn lo_bytes() -> anyhow::Result<u64> {
    let text = std::fs::read_to_string("/proc/self/net/dev").context("cannot read the counters of interfaces")?;
    let line = text.lines().find_map(|line| line.trim_start().strip_prefix("lo:"));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).context("there is no `lo`")
}

/// Bytes and packets received on all interfaces of this network namespace, headers included: both internal and incoming
/// traffic.
pub fn carried() -> anyhow::Result<(u64, u64)> {
    let text = std::fs::read_to_string("/proc/self/net/dev").context("cannot read the counters of interfaces")?;
    let counts = text.lines().filter_map(|line| {
        let mut fields = line.split_once(':')?.1.split_whitespace().map_while(|field| field.parse::<u64>().ok());
        Some((fields.next()?, fields.next()?))
    });
    Ok(counts.fold((0, 0), |(bytes, packets), (more, others)| (bytes + more, packets + others)))
}

/// Bytes of all files under a path.
pub fn size(path: &Path) -> u64 {
    let Ok(found) = path.symlink_metadata() else { return 0 };
    if !found.is_dir() {
        return found.len();
    }
    std::fs::read_dir(path).into_iter().flatten().flatten().map(|entry| size(&entry.path())).sum()
}

fn read(pid: u32, file: &str) -> anyhow::Result<String> {
    let path = format!("/proc/{pid}/{file}");
    std::fs::read_to_string(&path).with_context(|| format!("process {pid} is gone, or its {file} may not be read"))
}
