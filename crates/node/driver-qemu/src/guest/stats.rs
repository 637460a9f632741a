//! Measures guests: their processes, their disks through QMP, and their taps.

use std::sync::Arc;
use std::time::Duration;

use driver::stats::{GuestStats, NodeStats};
use driver::{GuestSpec, Nic};
use futures_util::future::{join, join_all};
use qemu::files::off_thread;
use qemu::{Context, Result, stats};

use crate::guest::guests::Guests;

/// A QEMU that takes longer is reported as unresponsive, with the counters that the kernel has.
const MONITOR_WAIT_MAX: Duration = Duration::from_secs(1);

/// Measures the host.
pub(crate) async fn of_node(guests: &Guests) -> Result<NodeStats> {
    let storage = guests.layout.root().to_path_buf();
    off_thread("measure the host", move || stats::of_host(&storage).context("cannot measure the host")).await
}

/// Measures those of `specs` that have a process.
pub(crate) async fn of_guests(guests: &Guests, specs: &[Arc<GuestSpec>]) -> Result<Vec<GuestStats>> {
    let tracked: Vec<_> = specs.iter().filter_map(|spec| Some((Arc::clone(spec), guests.tracked(spec.id)?))).collect();
    let nics: Vec<Nic> = tracked.iter().flat_map(|(spec, _)| spec.nics.iter().cloned()).collect();
    let queries: Vec<_> = tracked.iter().map(|(_, running)| stats::of_monitor(running, MONITOR_WAIT_MAX)).collect();
    let (monitors, taps) = join(join_all(queries), guests.net.traffic(nics)).await;
    let mut taps = taps?;
    let config_drives: Vec<bool> = tracked.iter().map(|(spec, _)| guests.wants_config_drive(spec)).collect();
    off_thread("measure guests", move || {
        let mut measured = Vec::new();
        for (((spec, running), monitor), has_config_drive) in tracked.into_iter().zip(monitors).zip(config_drives) {
            let is_unresponsive = monitor.is_none();
            let monitor = monitor.unwrap_or_default();
            let process = stats::of_process(running.pid(), &monitor.vcpu_threads);
            let Some(process) = process.filter(|_| !running.is_over()) else { continue };
            measured.push(GuestStats {
                guest: spec.id,
                run: running.run,
                uptime: process.uptime,
                cpu_time: process.cpu_time,
                vcpu_times: process.thread_times,
                resident_bytes: process.resident_bytes,
                disks: monitor.disks,
                nics: spec.nics.iter().filter_map(|nic| taps.remove(&nic.port)).collect(),
                is_unresponsive,
                has_config_drive,
            });
        }
        Ok(measured)
    })
    .await
}
