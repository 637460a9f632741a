//! Simulated resource use. Each rate swings around its mean, as a function of the machine's monotonic clock and of the
//! node's name or the guest's id.

use std::f64::consts::TAU;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use driver::stats::{DiskStats, GuestStats, NicStats, NodeStats, TrafficStats};
use driver::{Capacity, GuestSpec, Nic, Run};

const MIB: u64 = 1 << 20;
/// The mean bytes per second that each disk reads and writes. Even at the extremes it reads more.
const DISK_RATES: [u64; 2] = [2 * MIB, MIB / 4];
/// The same for the bytes that each NIC receives and transmits.
const NIC_RATES: [u64; 2] = [MIB, MIB / 8];
/// A host transfers as much as this many devices.
const HOST_DEVICES: u64 = 10;
const REQUEST_BYTES: u64 = 4096;
const PACKET_BYTES: u64 = 1024;
/// The amplitude, and the period in seconds, of each wave in a rate.
const WAVES: [(f64, f64); 4] = [(0.15, 70.0), (0.25, 260.0), (0.2, 1700.0), (0.15, 30_000.0)];

/// One quantity of a node or guest: a level between 0.25 and 1.75, whose mean is 1.
struct Curve {
    seed: u64,
    seconds: f64,
}

impl Curve {
    fn new(owner: &impl Hash, quantity: &str, elapsed: Duration) -> Curve {
        let mut seed = DefaultHasher::new();
        (owner, quantity).hash(&mut seed);
        Curve { seed: seed.finish(), seconds: elapsed.as_secs_f64() }
    }

    /// A number from 0 to 1 that only depends on the owner, the quantity and `index`, which is below 8.
    fn constant(&self, index: usize) -> f64 {
        f64::from(self.seed.to_le_bytes()[index]) / 255.0
    }

    /// The amplitude, angular frequency and phase of each wave.
    fn waves(&self) -> [(f64, f64, f64); WAVES.len()] {
        std::array::from_fn(|at| (WAVES[at].0, TAU / WAVES[at].1, TAU * self.constant(at)))
    }

    /// The integral of the level since the clock's start, in seconds.
    fn integral(&self) -> f64 {
        let swings = self
            .waves()
            .map(|(size, speed, phase)| size / speed * (phase.cos() - (speed * self.seconds + phase).cos()));
        (self.seconds + swings.iter().sum::<f64>()).max(0.0)
    }

    /// The total of a rate with this mean.
    fn counter(&self, per_second: u64) -> u64 {
        (self.integral() * per_second as f64) as u64
    }

    /// A value within a quarter of `mean`.
    fn gauge(&self, mean: f64) -> u64 {
        let swings = self.waves().map(|(size, speed, phase)| size * (speed * self.seconds + phase).sin());
        (mean * (1.0 + swings.iter().sum::<f64>() / 3.0)) as u64
    }

    /// The owner's mean share of a resource, from 0.1 to 0.5.
    fn share(&self) -> f64 {
        0.1 + 0.4 * self.constant(WAVES.len())
    }
}

/// A host that uses up to half of its CPUs, memory and storage on average.
pub(crate) fn of_node(name: &str, capacity: &Capacity, elapsed: Duration) -> NodeStats {
    let (memory_bytes, storage_bytes) = (capacity.memory_mib * MIB, capacity.disk_gib << 30);
    let curve = |quantity: &str| Curve::new(&name, quantity, elapsed);
    let (cpu, memory) = (curve("cpu"), curve("memory"));
    NodeStats {
        cpus: capacity.vcpus,
        cpu_time: Duration::from_secs_f64(cpu.integral() * cpu.share()) * capacity.vcpus,
        memory_bytes,
        memory_used_bytes: memory.gauge(memory_bytes as f64 * memory.share()),
        storage_bytes,
        storage_free_bytes: (storage_bytes as f64 * (1.0 - curve("storage").share())) as u64,
        read_bytes: curve("read").counter(HOST_DEVICES * DISK_RATES[0]),
        written_bytes: curve("write").counter(HOST_DEVICES * DISK_RATES[1]),
        received_bytes: curve("receive").counter(HOST_DEVICES * NIC_RATES[0]),
        transmitted_bytes: curve("transmit").counter(HOST_DEVICES * NIC_RATES[1]),
    }
}

/// A guest that uses up to half of each vCPU, and half of its memory, on average.
pub(crate) fn of_guest(spec: &GuestSpec, run: Run, elapsed: Duration) -> GuestStats {
    let curve = |quantity: &str| Curve::new(&spec.id, quantity, elapsed);
    let (read_bytes, written_bytes) = (curve("read").counter(DISK_RATES[0]), curve("write").counter(DISK_RATES[1]));
    let disk = |name: String| DiskStats {
        name,
        read_bytes,
        reads: read_bytes / REQUEST_BYTES,
        written_bytes,
        writes: written_bytes / REQUEST_BYTES,
        errors: 0,
    };
    let traffic = |bytes: u64| TrafficStats { bytes, packets: bytes / PACKET_BYTES, errors: 0, dropped: 0 };
    let nic = |nic: &Nic| NicStats {
        port: nic.port,
        mac: nic.mac.clone(),
        received: traffic(curve("receive").counter(NIC_RATES[0])),
        transmitted: traffic(curve("transmit").counter(NIC_RATES[1])),
    };
    let cpu = curve("cpu");
    let vcpu_time = Duration::from_secs_f64(cpu.integral() * cpu.share());
    let root = (spec.has_disk() || spec.find_own_volume(driver::OwnDisk::Root).is_some()).then(|| "root".to_owned());
    GuestStats {
        guest: spec.id,
        run,
        uptime: elapsed,
        cpu_time: vcpu_time * spec.vcpus,
        vcpu_times: vec![vcpu_time; spec.vcpus as usize],
        resident_bytes: curve("memory").gauge((spec.memory_mib * MIB / 2) as f64),
        disks: root.into_iter().chain(spec.volumes.iter().map(|volume| volume.id.to_string())).map(disk).collect(),
        nics: spec.nics.iter().map(nic).collect(),
        is_unresponsive: false,
        has_config_drive: spec.config_drive,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_rise_at_varying_rates() {
        let counter = |seconds: u64| Curve::new(&"node-1", "read", Duration::from_secs(seconds)).counter(1000);
        let rates: Vec<u64> = (0..300).map(|second| counter(second + 1) - counter(second)).collect();
        let (least, most) = (*rates.iter().min().unwrap(), *rates.iter().max().unwrap());
        assert!(least >= 249 && most <= 1751 && most - least > 100, "{least} to {most}");
    }
}
