//! Attaching and detaching volumes and NICs, also while a guest runs.

pub(crate) mod adoption;
pub(crate) mod cds;
pub(crate) mod holders;
#[cfg(test)]
mod nfs_tests;
mod nics;
mod ownership;
pub(crate) mod relocation;
mod volumes;

use std::time::Duration;

use driver::{GuestSpec, Volume};
use qemu::commands::RunState;
use qemu::{Context, Result, Running, qmp_error, refused};

use crate::guest::guests::Guests;
use crate::guest::hardware::{BRIDGE, HardwareRecord};
use crate::guest::io::limits;
use crate::layout::GuestDir;

/// How long a guest OS may take to release a failed device before that device is attached again.
pub(crate) const FAILED_DEVICE_TIMEOUT: Duration = Duration::from_secs(10);

/// The hardware record of a running guest, or the refusal to hot-plug `devices` into it.
pub(crate) fn pluggable(dir: &GuestDir, devices: &str) -> Result<HardwareRecord> {
    let recorded = HardwareRecord::read(dir)?.filter(|it| !it.is_q35() || it.slots.contains_key(BRIDGE));
    recorded.ok_or_else(|| {
        refused!(
            HotPlugUnavailable,
            "the server was started by an earlier release and cannot hot-plug {devices} until its next start: \
             restart it"
        )
    })
}

/// Refuses to unplug a PCI device from a paused guest. QEMU cannot cancel the request, so the guest would eject the device
/// when it continues, after the detach has failed.
pub(crate) async fn require_unpaused(running: &Running) -> Result<()> {
    let state = running.state().await.map_err(|error| qmp_error("cannot query the guest", error))?;
    if matches!(state, RunState::Paused | RunState::Watchdog) {
        return Err(refused!(ServerPaused, "a paused guest cannot release a device"));
    }
    Ok(())
}

/// Waits for the guest OS to release a device.
pub(crate) async fn unplug_within(running: &Running, device: &str, kind: DeviceKind, grace: Duration) -> Result<()> {
    if running.hot_unplug(device, grace).await? {
        return Ok(());
    }
    let seconds = grace.as_secs();
    Err(match kind {
        DeviceKind::Nic => {
            refused!(NicReleaseTimeout(seconds), "the guest OS has not released the NIC within {seconds} seconds")
        }
        DeviceKind::Volume => {
            refused!(VolumeReleaseTimeout(seconds), "the guest OS has not released the volume within {seconds} seconds")
        }
    })
}

/// The kind of a hot-plugged device.
#[derive(Clone, Copy)]
pub(crate) enum DeviceKind {
    Nic,
    Volume,
}

/// Raises the limits of a running guest for all devices in `spec`, and for `volume`.
fn raise_limits(guests: &Guests, spec: &GuestSpec, volume: Option<&Volume>) -> Result<()> {
    let limits = limits::of(spec, volume, guests.kvm.accel());
    guests.cgroups.raise(spec.id, limits).context("cannot raise the limits of the guest's cgroups")
}
