//! Rates from two measurements of a node, and the order of rows.

use std::collections::BTreeMap;

use proto::agent::v1::{GetStatsResponse, GuestStats, TrafficStats};
use proto::operator::v1::{GetTopResponse, ResourceUse, TopOrder};

const NANOS_PER_SECOND: f64 = 1e9;

/// The seconds between two measurements; 0 if the agent has restarted between them.
#[derive(Clone, Copy)]
struct Interval(f64);

impl Interval {
    fn between(before: &GetStatsResponse, after: &GetStatsResponse) -> Interval {
        Interval(after.clock_us.saturating_sub(before.clock_us) as f64 / 1e6)
    }

    /// The increase of a counter per second; 0 if the counter was reset.
    fn rate(self, before: u64, after: u64) -> f64 {
        if self.0 > 0.0 { after.saturating_sub(before) as f64 / self.0 } else { 0.0 }
    }
}

pub(super) fn of_node(before: &GetStatsResponse, after: &GetStatsResponse) -> ResourceUse {
    let interval = Interval::between(before, after);
    let (before, after) = (before.node.unwrap_or_default(), after.node.unwrap_or_default());
    ResourceUse {
        cpus: after.cpus,
        cpus_used: interval.rate(before.cpu_ns, after.cpu_ns) / NANOS_PER_SECOND,
        memory_bytes: after.memory_bytes,
        memory_used_bytes: after.memory_used_bytes,
        read_rate: interval.rate(before.read_bytes, after.read_bytes),
        write_rate: interval.rate(before.written_bytes, after.written_bytes),
        receive_rate: interval.rate(before.received_bytes, after.received_bytes),
        transmit_rate: interval.rate(before.transmitted_bytes, after.transmitted_bytes),
    }
}

/// Each guest of `after` once, with its use but not its size. A guest or device that `before` lacks has no rates.
pub(super) fn of_guests<'a>(
    before: &GetStatsResponse,
    after: &'a GetStatsResponse,
) -> Vec<(&'a GuestStats, ResourceUse)> {
    let interval = Interval::between(before, after);
    let earlier: BTreeMap<_, _> = before.guests.iter().map(|stats| ((&stats.guest[..], stats.run), stats)).collect();
    let latest: BTreeMap<_, _> = after.guests.iter().map(|stats| (&stats.guest[..], stats)).collect();
    let rows = latest.into_values().map(|stats| {
        let before = earlier.get(&(&stats.guest[..], stats.run)).copied().unwrap_or(stats);
        (stats, of_guest(interval, before, stats))
    });
    rows.collect()
}

fn of_guest(interval: Interval, before: &GuestStats, after: &GuestStats) -> ResourceUse {
    let mut used = ResourceUse {
        cpus_used: interval.rate(before.cpu_ns, after.cpu_ns) / NANOS_PER_SECOND,
        memory_used_bytes: after.resident_bytes,
        ..ResourceUse::default()
    };
    let disks: BTreeMap<_, _> = before.disks.iter().map(|disk| (&disk.name, disk)).collect();
    for (before, after) in after.disks.iter().filter_map(|disk| Some((disks.get(&disk.name)?, disk))) {
        used.read_rate += interval.rate(before.read_bytes, after.read_bytes);
        used.write_rate += interval.rate(before.written_bytes, after.written_bytes);
    }
    let nics: BTreeMap<_, _> = before.nics.iter().map(|nic| (&nic.port[..], nic)).collect();
    let bytes = |traffic: Option<TrafficStats>| traffic.unwrap_or_default().bytes;
    for (before, after) in after.nics.iter().filter_map(|nic| Some((nics.get(&nic.port[..])?, nic))) {
        used.receive_rate += interval.rate(bytes(before.received), bytes(after.received));
        used.transmit_rate += interval.rate(bytes(before.transmitted), bytes(after.transmitted));
    }
    used
}

/// Sorts the nodes and the servers, heaviest first, and retains `limit` of each.
pub(super) fn retain_heaviest(top: &mut GetTopResponse, order: TopOrder, limit: usize) {
    let weight = |resources: Option<ResourceUse>| {
        let used = resources.unwrap_or_default();
        match order {
            TopOrder::Unspecified => used.cpus_used,
            TopOrder::Memory => used.memory_used_bytes as f64,
            TopOrder::Disk => used.read_rate + used.write_rate,
            TopOrder::Network => used.receive_rate + used.transmit_rate,
        }
    };
    let heavier = |one, other| weight(other).total_cmp(&weight(one));
    top.nodes.sort_by(|one, other| heavier(one.resources, other.resources).then(one.name.cmp(&other.name)));
    top.servers.sort_by(|one, other| {
        heavier(one.resources, other.resources).then_with(|| (&one.name, &one.id).cmp(&(&other.name, &other.id)))
    });
    top.nodes.truncate(limit);
    top.servers.truncate(limit);
}

#[cfg(test)]
mod tests {
    use proto::agent::v1::DiskStats;
    use proto::operator::v1::TopServer;

    use super::*;

    fn guest(id: u8, run: u64, cpu_seconds: u64, disks: &[(&str, u64)]) -> GuestStats {
        let disk =
            |&(name, read_bytes): &(&str, u64)| DiskStats { name: name.into(), read_bytes, ..Default::default() };
        let (cpu_ns, disks) = (cpu_seconds * 1_000_000_000, disks.iter().map(disk).collect());
        GuestStats { guest: vec![id].into(), run, cpu_ns, disks, ..GuestStats::default() }
    }

    #[test]
    fn rates_ignore_restarts_and_new_devices() {
        let at = |seconds: u64, guests| GetStatsResponse { node: None, guests, clock_us: seconds * 1_000_000 };
        let before = at(10, vec![guest(1, 1, 5, &[("root", 100)]), guest(2, 1, 0, &[])]);
        let steady = guest(1, 1, 6, &[("new", 9000), ("root", 300)]);
        let after = at(12, vec![steady.clone(), steady, guest(2, 2, 50, &[]), guest(3, 1, 50, &[("root", 7)])]);
        let rates = |before: &GetStatsResponse| -> Vec<(f64, f64)> {
            of_guests(before, &after).iter().map(|(_, used)| (used.cpus_used, used.read_rate)).collect()
        };
        assert_eq!(rates(&before), [(0.5, 100.0), (0.0, 0.0), (0.0, 0.0)]);
        assert_eq!(rates(&GetStatsResponse { clock_us: u64::MAX, ..before }), [(0.0, 0.0); 3], "a new agent");
    }

    #[test]
    fn heaviest_servers_are_retained_in_order() {
        let server = |(name, cpus_used, memory_used_bytes): (&str, f64, u64)| TopServer {
            name: name.into(),
            resources: Some(ResourceUse { cpus_used, memory_used_bytes, ..ResourceUse::default() }),
            ..TopServer::default()
        };
        let names = |order| {
            let servers = [("a", 0.1, 3), ("b", 2.0, 1), ("c", 0.5, 2)].map(server).to_vec();
            let mut top = GetTopResponse { servers, ..GetTopResponse::default() };
            retain_heaviest(&mut top, order, 2);
            top.servers.into_iter().map(|server| server.name).collect::<String>()
        };
        assert_eq!([TopOrder::Unspecified, TopOrder::Memory, TopOrder::Disk].map(names), ["bc", "ac", "ab"]);
    }
}
