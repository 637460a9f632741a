//! The resources of the node: CPUs, memory, disk.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::LazyLock;

/// Memory reserved by default for the host and the overhead of QEMU, in MiB: this much or a tenth, whichever is larger.
const RESERVED_MIB_MIN: u64 = 512;

/// The host's CPUs. The cell sets the overcommit ratio (`compute.vcpu_ratio`).
pub fn cpus() -> u32 {
    std::thread::available_parallelism().map_or(1, |count| u32::try_from(count.get()).unwrap_or(u32::MAX))
}

/// Ordinary memory for guests, in MiB: without huge pages and the reserve, which `reserved_mib` overrides.
pub fn guest_memory_mib(reserved_mib: Option<u64>) -> u64 {
    let text = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    guest_memory_of(&text, reserved_mib)
}

fn guest_memory_of(meminfo: &str, reserved_mib: Option<u64>) -> u64 {
    let mib = |name: &str| {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        line.split_whitespace().next().and_then(|word| word.parse::<u64>().ok()).unwrap_or(0) / 1024
    };
    let total = mib("MemTotal:");
    total.saturating_sub(mib("Hugetlb:")).saturating_sub(reserved_mib.unwrap_or((total / 10).max(RESERVED_MIB_MIN)))
}

/// Bytes that are free at `path`.
pub fn free_bytes(path: &Path) -> std::io::Result<u64> {
    let stat = rustix::fs::statvfs(path)?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// The host's boot time, in seconds since 1970, for display. Read once: the kernel shifts it with each clock
/// correction.
pub fn booted() -> Option<u64> {
    static BOOTED: LazyLock<Option<u64>> = LazyLock::new(|| booted_of(&std::fs::read_to_string("/proc/stat").ok()?));
    *BOOTED
}

fn booted_of(stat: &str) -> Option<u64> {
    stat.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()
}

/// Adds human-readable facts about the CPU.
pub fn cpu_facts(facts: &mut BTreeMap<String, String>) {
    let text = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    if let Some((_, model)) =
        text.lines().find(|line| line.starts_with("model name")).and_then(|line| line.split_once(':'))
    {
        facts.insert("cpu_model".into(), model.trim().to_owned());
    }
    facts.insert("cpu_arch".into(), std::env::consts::ARCH.to_owned());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_keeps_memory_for_itself() {
        assert_eq!(guest_memory_of("MemTotal:       24684200 kB\nMemFree: 1 kB", None), 24105 - 2410);
        assert_eq!(guest_memory_of("MemTotal:       1048576 kB", None), 512);
        assert_eq!(guest_memory_of("MemTotal:        262144 kB", None), 0);
        assert_eq!(guest_memory_of("", None), 0);
        assert_eq!(guest_memory_of("MemTotal: 4194304 kB\nHugetlb: 1048576 kB", Some(72)), 3000);
    }

    #[test]
    fn boot_time_is_read_from_proc_stat() {
        assert_eq!(booted_of("cpu  1 2 3\nbtime 1766396704\nprocesses 7\n"), Some(1_766_396_704));
        assert_eq!(booted_of("cpu  1 2 3\n"), None);
        assert!(booted().is_some());
    }
}
