//! Measurements as Prometheus metrics. Labels are node names and ids, never tenants' text.

use std::sync::Arc;

use driver::stats::{DiskStats, NodeStats, TrafficStats};
use parking_lot::Mutex;
use telemetry::metrics::{Metric, Metrics, Sample as Series, table};

use super::sample::{GuestSample, Sample};

/// The series of a host or a guest in one metric, without the labels that name the host or guest.
type SeriesOf<T> = fn(&T) -> Vec<Series>;

/// Registers the metrics. They show the samples in the returned list.
pub(super) fn register(metrics: &Metrics) -> Arc<Mutex<Vec<Arc<Sample>>>> {
    let latest: Arc<Mutex<Vec<Arc<Sample>>>> = Arc::default();
    for (metric, series_of) in host_metrics() {
        let latest = Arc::clone(&latest);
        metrics.read(metric, move || {
            let samples = latest.lock().clone();
            samples.iter().flat_map(|sample| labelled(vec![sample.node.clone()], series_of(&sample.host))).collect()
        });
    }
    for (metric, series_of) in guest_metrics() {
        let latest = Arc::clone(&latest);
        metrics.read(metric, move || {
            let (samples, mut series) = (latest.lock().clone(), Vec::new());
            for sample in &samples {
                for guest in &sample.guests {
                    let labels = vec![sample.node.clone(), guest.stats.guest.to_string(), guest.project.clone()];
                    series.extend(labelled(labels, series_of(guest)));
                }
            }
            series
        });
    }
    latest
}

fn host_metrics() -> [(&'static Metric, SeriesOf<NodeStats>); 8] {
    [
        (&table::HOST_CPU, |host| single(host.cpu_time.as_secs_f64())),
        (&table::HOST_CPUS, |host| single(host.cpus.into())),
        (&table::HOST_MEMORY, |host| single(host.memory_bytes as f64)),
        (&table::HOST_MEMORY_USED, |host| single(host.memory_used_bytes as f64)),
        (&table::HOST_STORAGE, |host| single(host.storage_bytes as f64)),
        (&table::HOST_STORAGE_FREE, |host| single(host.storage_free_bytes as f64)),
        (&table::HOST_DISK_BYTES, |host| directions(DISK_DIRECTIONS, [host.read_bytes, host.written_bytes])),
        (&table::HOST_NETWORK_BYTES, |host| directions(NIC_DIRECTIONS, [host.received_bytes, host.transmitted_bytes])),
    ]
}

fn guest_metrics() -> [(&'static Metric, SeriesOf<GuestSample>); 11] {
    [
        (&table::GUEST_CPU, |guest| single(guest.stats.cpu_time.as_secs_f64())),
        (&table::GUEST_VCPUS, |guest| single(guest.vcpus.into())),
        (&table::GUEST_MEMORY, |guest| single(guest.memory_bytes as f64)),
        (&table::GUEST_MEMORY_RESIDENT, |guest| single(guest.stats.resident_bytes as f64)),
        (&table::GUEST_UNRESPONSIVE, |guest| single(u8::from(guest.stats.is_unresponsive).into())),
        (&table::GUEST_DISK_BYTES, |guest| {
            disks(guest, |disk| directions(DISK_DIRECTIONS, [disk.read_bytes, disk.written_bytes]))
        }),
        (&table::GUEST_DISK_REQUESTS, |guest| {
            disks(guest, |disk| directions(DISK_DIRECTIONS, [disk.reads, disk.writes]))
        }),
        (&table::GUEST_DISK_ERRORS, |guest| disks(guest, |disk| single(disk.errors as f64))),
        (&table::GUEST_NETWORK_BYTES, |guest| nics(guest, |traffic| traffic.bytes)),
        (&table::GUEST_NETWORK_PACKETS, |guest| nics(guest, |traffic| traffic.packets)),
        (&table::GUEST_NETWORK_DROPS, |guest| nics(guest, |traffic| traffic.dropped)),
    ]
}

const DISK_DIRECTIONS: [&str; 2] = ["read", "write"];
const NIC_DIRECTIONS: [&str; 2] = ["receive", "transmit"];

fn single(value: f64) -> Vec<Series> {
    vec![(Vec::new(), value)]
}

fn directions(names: [&str; 2], values: [u64; 2]) -> Vec<Series> {
    names.into_iter().zip(values).map(|(name, value)| (vec![name.to_owned()], value as f64)).collect()
}

fn disks(guest: &GuestSample, series_of: SeriesOf<DiskStats>) -> Vec<Series> {
    guest.stats.disks.iter().flat_map(|disk| labelled(vec![disk.name.clone()], series_of(disk))).collect()
}

fn nics(guest: &GuestSample, value: fn(&TrafficStats) -> u64) -> Vec<Series> {
    let series = guest.stats.nics.iter().flat_map(|nic| {
        let values = [value(&nic.received), value(&nic.transmitted)];
        labelled(vec![nic.port.to_string()], directions(NIC_DIRECTIONS, values))
    });
    series.collect()
}

/// `series`, each with the labels `first` before its own.
fn labelled(first: Vec<String>, series: Vec<Series>) -> impl Iterator<Item = Series> {
    series.into_iter().map(move |(own, value)| (first.iter().cloned().chain(own).collect(), value))
}
