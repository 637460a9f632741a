//! The resource use of a node and its guests, as a driver measures it. Rates are computed by the readers.

use std::collections::BTreeMap;
use std::time::Duration;

use node_spec::{GuestId, PortId, Run};

/// The resource use of a host. Counters start at its boot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeStats {
    /// The number of CPUs.
    pub cpus: u32,
    /// The busy time of all CPUs.
    pub cpu_time: Duration,
    /// The size of the memory.
    pub memory_bytes: u64,
    /// The memory that is not available to new processes.
    pub memory_used_bytes: u64,
    /// The size of the file system that holds the guests' disks.
    pub storage_bytes: u64,
    /// Its free space.
    pub storage_free_bytes: u64,
    /// Bytes read from all disks.
    pub read_bytes: u64,
    /// Bytes written to all disks.
    pub written_bytes: u64,
    /// Bytes received by all physical NICs.
    pub received_bytes: u64,
    /// Bytes transmitted by all physical NICs.
    pub transmitted_bytes: u64,
}

/// The resource use of a guest. Counters start with its process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestStats {
    /// The guest.
    pub guest: GuestId,
    /// Its run.
    pub run: Run,
    /// The age of its process.
    pub uptime: Duration,
    /// The CPU time of its process: vCPUs, devices and I/O.
    pub cpu_time: Duration,
    /// The CPU time of each vCPU; empty if it is unresponsive.
    pub vcpu_times: Vec<Duration>,
    /// The host memory that its process occupies.
    pub resident_bytes: u64,
    /// Its disks; empty if it is unresponsive.
    pub disks: Vec<DiskStats>,
    /// Its NICs that have a tap.
    pub nics: Vec<NicStats>,
    /// Whether its hypervisor process did not respond in time.
    pub is_unresponsive: bool,
    /// Whether it has a config drive.
    pub has_config_drive: bool,
}

/// The I/O of a guest's disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskStats {
    /// `root`, `rescue`, `cd`, `config-drive`, or the id of a volume.
    pub name: String,
    /// Bytes read.
    pub read_bytes: u64,
    /// Read requests.
    pub reads: u64,
    /// Bytes written.
    pub written_bytes: u64,
    /// Write requests.
    pub writes: u64,
    /// Failed requests.
    pub errors: u64,
}

/// The traffic of a guest's NIC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NicStats {
    /// Its port.
    pub port: PortId,
    /// Its MAC address.
    pub mac: String,
    /// Traffic to the guest.
    pub received: TrafficStats,
    /// Traffic from the guest.
    pub transmitted: TrafficStats,
}

/// Traffic in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrafficStats {
    /// Bytes.
    pub bytes: u64,
    /// Packets.
    pub packets: u64,
    /// Packets with errors.
    pub errors: u64,
    /// Dropped packets.
    pub dropped: u64,
}

/// The received and transmitted traffic of each device in Linux's `/proc/net/dev`.
pub fn parse_net_dev(text: &str) -> BTreeMap<&str, (TrafficStats, TrafficStats)> {
    let devices = text.lines().filter_map(|line| {
        let (name, numbers) = line.split_once(':')?;
        let numbers: Vec<u64> = numbers.split_whitespace().map_while(|number| number.parse().ok()).collect();
        let from = |first: usize| {
            let [bytes, packets, errors, dropped] = *numbers.get(first..)?.first_chunk::<4>()?;
            Some(TrafficStats { bytes, packets, errors, dropped })
        };
        Some((name.trim(), (from(0)?, from(8)?)))
    });
    devices.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn net_dev_is_parsed_by_device_and_direction() {
        let text = "Inter-|   Receive |  Transmit\n face |bytes packets|bytes packets\n  \
                    eth0:1234567890 2 3 4 0 0 0 0 5 6 7 8 0 0 0 0\n short: 1 2\n";
        let received = TrafficStats { bytes: 1_234_567_890, packets: 2, errors: 3, dropped: 4 };
        let transmitted = TrafficStats { bytes: 5, packets: 6, errors: 7, dropped: 8 };
        assert_eq!(parse_net_dev(text), BTreeMap::from([("eth0", (received, transmitted))]));
    }
}
