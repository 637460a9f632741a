//! Simulated resource use: every counter rises at a fixed rate with the machine's monotonic clock.

use std::time::Duration;

use driver::stats::{DiskStats, GuestStats, NicStats, NodeStats, TrafficStats};
use driver::{Capacity, GuestSpec, Nic, Run};

const MIB: u64 = 1 << 20;
/// Bytes per second that each disk reads; it writes half as many.
const READ_RATE: u64 = 2 * MIB;
/// Bytes per second that each NIC receives; it transmits half as many.
const RECEIVE_RATE: u64 = MIB;
const REQUEST_BYTES: u64 = 4096;
const PACKET_BYTES: u64 = 1024;

fn counter(elapsed: Duration, per_second: u64) -> u64 {
    u64::try_from(elapsed.as_micros() * u128::from(per_second) / 1_000_000).unwrap_or(u64::MAX)
}

/// A host that uses a tenth of its CPUs, memory and storage.
pub(crate) fn of_node(capacity: &Capacity, elapsed: Duration) -> NodeStats {
    let (memory_bytes, storage_bytes) = (capacity.memory_mib * MIB, capacity.disk_gib << 30);
    NodeStats {
        cpus: capacity.vcpus,
        cpu_time: elapsed * capacity.vcpus / 10,
        memory_bytes,
        memory_used_bytes: memory_bytes / 10,
        storage_bytes,
        storage_free_bytes: storage_bytes - storage_bytes / 10,
        read_bytes: counter(elapsed, 10 * READ_RATE),
        written_bytes: counter(elapsed, 5 * READ_RATE),
        received_bytes: counter(elapsed, 10 * RECEIVE_RATE),
        transmitted_bytes: counter(elapsed, 5 * RECEIVE_RATE),
    }
}

/// A guest that uses a quarter of each vCPU, and half of its memory.
pub(crate) fn of_guest(spec: &GuestSpec, run: Run, elapsed: Duration) -> GuestStats {
    let (read_bytes, received) = (counter(elapsed, READ_RATE), counter(elapsed, RECEIVE_RATE));
    let disk = |name: String| DiskStats {
        name,
        read_bytes,
        reads: read_bytes / REQUEST_BYTES,
        written_bytes: read_bytes / 2,
        writes: read_bytes / 2 / REQUEST_BYTES,
        errors: 0,
    };
    let traffic = |bytes: u64| TrafficStats { bytes, packets: bytes / PACKET_BYTES, errors: 0, dropped: 0 };
    let nic = |nic: &Nic| NicStats {
        port: nic.port,
        mac: nic.mac.clone(),
        received: traffic(received),
        transmitted: traffic(received / 2),
    };
    let root = spec.has_disk().then(|| "root".to_owned());
    GuestStats {
        guest: spec.id,
        run,
        uptime: elapsed,
        cpu_time: elapsed * spec.vcpus / 4,
        vcpu_times: (0..spec.vcpus).map(|_| elapsed / 4).collect(),
        resident_bytes: spec.memory_mib * MIB / 2,
        disks: root.into_iter().chain(spec.volumes.iter().map(|volume| volume.id.to_string())).map(disk).collect(),
        nics: spec.nics.iter().map(nic).collect(),
        is_unresponsive: false,
        has_config_drive: spec.config_drive,
    }
}
