//! Measurements as RPC messages.

use std::time::Duration;

use driver::stats::{DiskStats, GuestStats, NicStats, NodeStats, TrafficStats};
use node_spec::message::bytes;
use proto::agent::v1 as wire;
use world::Mono;

use super::sample::GuestSample;

pub(super) fn response(at: Mono, host: Option<&NodeStats>, guests: &[GuestSample]) -> wire::GetStatsResponse {
    let guests = guests.iter().map(|sample| guest(&sample.stats)).collect();
    wire::GetStatsResponse { node: host.map(node), guests, clock_us: at.as_nanos() / 1000 }
}

/// Wraps after 584 years of CPU time, which a host with hundreds of CPUs can reach.
fn nanos(time: Duration) -> u64 {
    time.as_nanos() as u64
}

fn node(stats: &NodeStats) -> wire::NodeStats {
    wire::NodeStats {
        cpus: stats.cpus,
        cpu_ns: nanos(stats.cpu_time),
        memory_bytes: stats.memory_bytes,
        memory_used_bytes: stats.memory_used_bytes,
        storage_bytes: stats.storage_bytes,
        storage_free_bytes: stats.storage_free_bytes,
        read_bytes: stats.read_bytes,
        written_bytes: stats.written_bytes,
        received_bytes: stats.received_bytes,
        transmitted_bytes: stats.transmitted_bytes,
    }
}

fn guest(stats: &GuestStats) -> wire::GuestStats {
    wire::GuestStats {
        guest: bytes(stats.guest.as_uuid()),
        run: stats.run.0,
        uptime_seconds: stats.uptime.as_secs(),
        cpu_ns: nanos(stats.cpu_time),
        vcpu_ns: stats.vcpu_times.iter().copied().map(nanos).collect(),
        resident_bytes: stats.resident_bytes,
        disks: stats.disks.iter().map(disk).collect(),
        nics: stats.nics.iter().map(nic).collect(),
        is_unresponsive: stats.is_unresponsive,
        has_config_drive: stats.has_config_drive,
    }
}

fn disk(stats: &DiskStats) -> wire::DiskStats {
    let DiskStats { name, read_bytes, reads, written_bytes, writes, errors } = stats.clone();
    wire::DiskStats { name, read_bytes, reads, written_bytes, writes, errors }
}

fn nic(stats: &NicStats) -> wire::NicStats {
    wire::NicStats {
        port: bytes(stats.port.as_uuid()),
        mac: stats.mac.clone(),
        received: Some(traffic(stats.received)),
        transmitted: Some(traffic(stats.transmitted)),
    }
}

fn traffic(stats: TrafficStats) -> wire::TrafficStats {
    wire::TrafficStats { bytes: stats.bytes, packets: stats.packets, errors: stats.errors, dropped: stats.dropped }
}
