//! The resource use of the host and of QEMU processes, from `/proc` and QMP.
//!
//! The functions that read files block, and belong on a thread of their own.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use driver::local_disk::LocalDisk;
use driver::stats::{DiskStats, NodeStats, parse_net_dev};

use crate::commands::{BlockStats, QueryBlockstats, QueryCpusFast};
use crate::drive::Drive;
use crate::running::Running;

/// The unit of times in `/proc`, on every architecture that QEMU runs guests on here.
const TICK_MILLIS: u64 = 10;
const SECTOR_BYTES: u64 = 512;
/// How long an unanswered query prevents further ones. They would pile up before the agent's other commands.
const UNANSWERED_MAX: Duration = Duration::from_secs(24 * 3600);
/// Bounds of the lists that a QEMU process, which its guest may have compromised, reports.
const DISKS_MAX: usize = 256;
const VCPUS_MAX: usize = 1024;
/// The device ids of a guest's disks, other than volumes.
const OWN_DISKS: [&str; 4] = ["root", "rescue", "cd", "config-drive"];

/// The counters that only QEMU has.
#[derive(Clone, Debug, Default)]
pub struct MonitorStats {
    /// The guest's disks, by name.
    pub disks: Vec<DiskStats>,
    /// The thread of each vCPU.
    pub vcpu_threads: Vec<u32>,
}

/// The resource use of a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcessStats {
    /// Its age.
    pub uptime: Duration,
    /// The CPU time of all its threads.
    pub cpu_time: Duration,
    /// The CPU time of each requested thread.
    pub thread_times: Vec<Duration>,
    /// Its resident memory.
    pub resident_bytes: u64,
}

/// Queries QEMU; `None` if it does not respond `within` this time. At most one such query per process is unanswered.
pub async fn of_monitor(running: &Running, within: Duration) -> Option<MonitorStats> {
    let query = async {
        let only_query = Arc::clone(&running.measuring).lock_owned().await;
        let (monitor, (sender, answer)) = (running.monitor.clone(), tokio::sync::oneshot::channel());
        running.world.spawn("guest's counters", async move {
            let Ok(disks) = monitor.execute(QueryBlockstats, UNANSWERED_MAX).await else { return };
            let Ok(vcpus) = monitor.execute(QueryCpusFast, UNANSWERED_MAX).await else { return };
            drop(only_query);
            let mut disks: Vec<DiskStats> = disks.iter().take(DISKS_MAX).filter_map(disk).collect();
            disks.sort_by(|one, other| one.name.cmp(&other.name));
            disks.dedup_by(|one, other| one.name == other.name);
            let vcpu_threads = vcpus.iter().take(VCPUS_MAX).map(|vcpu| vcpu.thread_id).collect();
            let _caller_left = sender.send(MonitorStats { disks, vcpu_threads });
        });
        answer.await.ok()
    };
    running.world.timeout(within, query).await.ok().flatten()
}

fn disk(block: &BlockStats) -> Option<DiskStats> {
    // The device's id, or a path below it.
    let path = block.qdev.as_deref()?;
    let device = path.strip_prefix("/machine/peripheral/").unwrap_or(path).split('/').next()?;
    let name = match Drive::of_device(device) {
        // A CD drive may have another medium by now, or none.
        Some(drive) if device == drive.boot_cd_drive() && block.node_name != Some(drive.top()) => return None,
        Some(drive) => drive.0.to_string(),
        None if LocalDisk::is_name(device) => device.to_owned(),
        None => OWN_DISKS.into_iter().find(|name| *name == device)?.to_owned(),
    };
    let stats = &block.stats;
    Some(DiskStats {
        name,
        read_bytes: stats.rd_bytes,
        reads: stats.rd_operations,
        written_bytes: stats.wr_bytes,
        writes: stats.wr_operations,
        errors: stats.failed_rd_operations.saturating_add(stats.failed_wr_operations),
    })
}

/// Measures a process and some of its `threads`; `None` if it has ended.
pub fn of_process(pid: u32, threads: &[u32]) -> Option<ProcessStats> {
    let (cpu_time, started) = times_in(&read(&format!("/proc/{pid}/stat")))?;
    let thread = |thread: &u32| times_in(&read(&format!("/proc/{pid}/task/{thread}/stat"))).unwrap_or_default().0;
    let since_boot = read("/proc/uptime").split('.').next()?.parse().ok().map(Duration::from_secs)?;
    Some(ProcessStats {
        uptime: since_boot.saturating_sub(started),
        cpu_time,
        thread_times: threads.iter().map(thread).collect(),
        resident_bytes: bytes_in(&read(&format!("/proc/{pid}/status")), "VmRSS:")?,
    })
}

/// Measures the host, and the file system of `storage`.
pub fn of_host(storage: &Path) -> std::io::Result<NodeStats> {
    let (cpus, cpu_time) = cpus_in(&std::fs::read_to_string("/proc/stat")?);
    let memory = std::fs::read_to_string("/proc/meminfo")?;
    let memory_bytes = bytes_in(&memory, "MemTotal:").unwrap_or(0);
    let space = rustix::fs::statvfs(storage)?;
    // Partitions, RAID arrays, bridges and bonds would count the same bytes again.
    let is_physical = |class: &str, name: &str| Path::new(class).join(name).join("device").exists();
    let (read_bytes, written_bytes) = disks_in(&read("/proc/diskstats"), |name| is_physical("/sys/block", name));
    let net_dev = read("/proc/net/dev");
    let mut nics = parse_net_dev(&net_dev);
    // A container has only virtual ones.
    let has_physical = nics.keys().any(|name| is_physical("/sys/class/net", name));
    nics.retain(|name, _| if has_physical { is_physical("/sys/class/net", name) } else { *name != "lo" });
    Ok(NodeStats {
        cpus,
        cpu_time,
        memory_bytes,
        memory_used_bytes: memory_bytes.saturating_sub(bytes_in(&memory, "MemAvailable:").unwrap_or(0)),
        storage_bytes: space.f_blocks.saturating_mul(space.f_frsize),
        storage_free_bytes: space.f_bavail.saturating_mul(space.f_frsize),
        read_bytes,
        written_bytes,
        received_bytes: nics.values().map(|(received, _)| received.bytes).sum(),
        transmitted_bytes: nics.values().map(|(_, transmitted)| transmitted.bytes).sum(),
    })
}

/// The text of a file; empty if it cannot be read. A process chooses its own name, which need not be UTF-8.
fn read(path: &str) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

fn ticks(count: u64) -> Duration {
    Duration::from_millis(count.saturating_mul(TICK_MILLIS))
}

/// The CPU time in the `stat` of a process or thread, and its start after the host's boot.
fn times_in(stat: &str) -> Option<(Duration, Duration)> {
    // The name in parentheses may contain anything. The fields after it are numbered from 3.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let field = |number: usize| fields.get(number - 3)?.parse().ok().map(ticks);
    Some((field(14)? + field(15)?, field(22)?))
}

/// The value of a line such as `MemTotal: 16 kB`.
fn bytes_in(text: &str, label: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(label))?;
    value.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

/// The number of CPUs in `/proc/stat`, and their busy time.
fn cpus_in(stat: &str) -> (u32, Duration) {
    let count = stat.lines().filter(|line| line.starts_with("cpu") && !line.starts_with("cpu ")).count();
    let total = stat.lines().find_map(|line| line.strip_prefix("cpu ")).unwrap_or_default();
    let fields: Vec<u64> = total.split_whitespace().map_while(|field| field.parse().ok()).collect();
    // User (which includes guests), nice, system, interrupts and soft interrupts.
    let busy = [0, 1, 2, 5, 6].into_iter().filter_map(|at: usize| fields.get(at)).sum();
    (u32::try_from(count).unwrap_or(u32::MAX), ticks(busy))
}

/// The bytes that the counted disks in `/proc/diskstats` have read and written.
fn disks_in(diskstats: &str, is_counted: impl Fn(&str) -> bool) -> (u64, u64) {
    let disks = diskstats.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let bytes = |at: usize| fields.get(at)?.parse::<u64>().ok()?.checked_mul(SECTOR_BYTES);
        fields.get(2).filter(|name| is_counted(name))?;
        Some((bytes(5)?, bytes(9)?))
    });
    disks.fold((0, 0), |sum, disk| (sum.0 + disk.0, sum.1 + disk.1))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn proc_files_are_parsed() {
        let stat = "7 (a) 1 2) S 1 7 7 0 -1 4194304 9 0 0 0 150 50 3 4 20 0 5 0 1200 1000 77";
        assert_eq!(times_in(stat), Some((Duration::from_secs(2), Duration::from_secs(12))));
        assert_eq!(times_in(""), None);
        let cpus = "cpu  100 20 30 9000 800 40 10 700 60 0\ncpu0 1\ncpu1 1\nintr 5\n";
        assert_eq!(cpus_in(cpus), (2, Duration::from_secs(2)));
        assert_eq!(bytes_in("Name:\tx\nVmRSS:\t    12 kB\n", "VmRSS:"), Some(12 << 10));
        let disks = " 8 0 sda 9 9 2 9 9 9 4 9 0 0 0\n 8 1 sda1 9 9 2 9 9 9 4 9 0 0 0\n";
        assert_eq!(disks_in(disks, |name| name == "sda"), (1024, 2048));
    }

    #[test]
    fn this_host_and_process_are_measured() {
        let host = of_host(Path::new("/")).unwrap();
        assert!(host.cpus > 0 && (1..host.memory_bytes).contains(&host.memory_used_bytes), "{host:?}");
        let own = of_process(std::process::id(), &[std::process::id(), 0]).unwrap();
        assert!(own.resident_bytes > 0 && own.thread_times.len() == 2, "{own:?}");
        assert_eq!(of_process(u32::MAX, &[]), None);
    }

    #[test]
    fn only_known_disk_names_are_reported() {
        let name = |qdev: &str| {
            let stats = json!({
                "rd_bytes": 1, "wr_bytes": 2, "rd_operations": 3, "wr_operations": 4,
                "failed_rd_operations": 0, "failed_wr_operations": 0,
            });
            disk(&serde_json::from_value(json!({ "qdev": qdev, "stats": stats })).unwrap()).map(|disk| disk.name)
        };
        let volume = "6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f";
        assert_eq!(name("/machine/peripheral/root/virtio-backend").as_deref(), Some("root"));
        assert_eq!(name(&format!("/machine/peripheral/volume-{volume}/virtio-backend")).as_deref(), Some(volume));
        assert_eq!(name("config-drive").as_deref(), Some("config-drive"));
        assert_eq!((name("/machine/system.flash0"), name("a\"b")), (None, None));
    }
}
