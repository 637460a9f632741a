//! The counters of a node or a guest at one moment, and the load between two such moments.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use driver::stats::{GuestStats, NodeStats};
use driver::{GuestSpec, Run};
use world::Mono;

/// The number of values in a point.
pub(super) const SERIES: usize = 7;
/// A value that was not measured.
pub(super) const GAP: f32 = f32::NAN;

/// The load in an interval: CPU in percent, used memory, bytes per second read, written, received and transmitted, and
/// used storage.
pub(super) type Point = [f32; SERIES];

/// The capacity of a node or a guest.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    pub(super) cpus: u32,
    pub(super) memory_bytes: u64,
    /// 0 for a guest.
    pub(super) storage_bytes: u64,
}

impl Size {
    pub(super) fn of_guest(spec: &GuestSpec) -> Size {
        Size { cpus: spec.vcpus, memory_bytes: spec.memory_mib.saturating_mul(1 << 20), storage_bytes: 0 }
    }
}

/// The bytes that a set of devices has transferred in each direction.
#[derive(Clone, Copy, Debug)]
struct Transfers {
    /// A hash of the devices' names: the sums of different sets cannot be subtracted.
    devices: u64,
    bytes: [u64; 2],
}

impl Transfers {
    /// `None` without devices: a hypervisor that does not respond lists no disks.
    fn sum<Name: Hash>(devices: impl Iterator<Item = (Name, [u64; 2])>) -> Option<Transfers> {
        let (mut names, mut sum) = (DefaultHasher::new(), None::<[u64; 2]>);
        for (name, bytes) in devices {
            name.hash(&mut names);
            let before = sum.unwrap_or_default();
            sum = Some([before[0].saturating_add(bytes[0]), before[1].saturating_add(bytes[1])]);
        }
        sum.map(|bytes| Transfers { devices: names.finish(), bytes })
    }

    /// `None` if the devices have changed, or a counter was reset.
    fn rates(before: Option<Transfers>, after: Option<Transfers>, seconds: f32) -> Option<[f32; 2]> {
        let (before, after) = before.zip(after).filter(|(before, after)| before.devices == after.devices)?;
        let rate = |at: usize| after.bytes[at].checked_sub(before.bytes[at]).map(|bytes| bytes as f32 / seconds);
        Some([rate(0)?, rate(1)?])
    }
}

/// One measurement of a node or a guest.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) taken: Mono,
    pub(super) size: Size,
    run: Run,
    cpu_time: Duration,
    memory_used_bytes: u64,
    storage_used_bytes: Option<u64>,
    disks: Option<Transfers>,
    nics: Option<Transfers>,
}

impl Reading {
    pub(super) fn of_node(taken: Mono, stats: &NodeStats) -> Reading {
        Reading {
            taken,
            size: Size { cpus: stats.cpus, memory_bytes: stats.memory_bytes, storage_bytes: stats.storage_bytes },
            run: Run::default(),
            cpu_time: stats.cpu_time,
            memory_used_bytes: stats.memory_used_bytes,
            storage_used_bytes: Some(stats.storage_bytes.saturating_sub(stats.storage_free_bytes)),
            disks: Some(Transfers { devices: 0, bytes: [stats.read_bytes, stats.written_bytes] }),
            nics: Some(Transfers { devices: 0, bytes: [stats.received_bytes, stats.transmitted_bytes] }),
        }
    }

    pub(super) fn of_guest(taken: Mono, size: Size, stats: &GuestStats) -> Reading {
        let disks = stats.disks.iter().map(|disk| (&disk.name, [disk.read_bytes, disk.written_bytes]));
        let nics = stats.nics.iter().map(|nic| (nic.port, [nic.received.bytes, nic.transmitted.bytes]));
        Reading {
            taken,
            size,
            run: stats.run,
            cpu_time: stats.cpu_time,
            // The process also holds the hypervisor's own memory.
            memory_used_bytes: stats.resident_bytes.min(size.memory_bytes),
            storage_used_bytes: None,
            disks: Transfers::sum(disks),
            nics: Transfers::sum(nics),
        }
    }

    /// The load since `earlier`; `None` if that is no earlier reading of the same process.
    pub(super) fn load_since(&self, earlier: &Reading) -> Option<Point> {
        let seconds = self.taken.since(earlier.taken).as_secs_f32();
        let busy = self.cpu_time.checked_sub(earlier.cpu_time).filter(|_| self.run == earlier.run && seconds > 0.0)?;
        // A guest's process also emulates devices, so it can use more than its vCPUs.
        let cpu = (100.0 * busy.as_secs_f32() / seconds / self.size.cpus.max(1) as f32).min(100.0);
        let [read, write] = Transfers::rates(earlier.disks, self.disks, seconds).unwrap_or([GAP; 2]);
        let [receive, transmit] = Transfers::rates(earlier.nics, self.nics, seconds).unwrap_or([GAP; 2]);
        let storage = self.storage_used_bytes.map_or(GAP, |bytes| bytes as f32);
        Some([cpu, self.memory_used_bytes as f32, read, write, receive, transmit, storage])
    }
}
