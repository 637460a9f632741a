//! A guest's passthrough devices: reserved when it is prepared, attached at each start, and released when it is removed.

use std::sync::Arc;
use std::time::Duration;

use driver::{Assignment, GuestId, GuestSpec};
use node_pci::{AttachedGroup, Devices};
use qemu::accel::Accel;
use qemu::files::off_thread;
use qemu::{Context, Result, failed};

use crate::guest::argv::large_window_bytes;
use crate::guest::cpu_layout::host_bits;
use crate::guest::guests::Guests;
use crate::guest::hardware::HardwareRecord;

/// The time limit of a call. Linux waits up to a minute for a device after its reset.
const TIMEOUT: Duration = Duration::from_secs(180);
/// The memory that QEMU may lock beyond the guest's.
const LOCKED_EXTRA_MIB: u64 = 1024;

async fn call<T: Send + 'static>(
    guests: &Guests,
    job: impl FnOnce(&Devices) -> Result<T> + Send + 'static,
) -> Result<T> {
    let (devices, watcher) = (Arc::clone(&guests.devices), guests.reports.lock().watcher.clone());
    let result = off_thread("configure PCI devices", move || {
        let offered = devices.parts();
        let result = job(&devices);
        if let Some(watcher) = watcher.filter(|_| devices.parts() != offered) {
            watcher.changed();
        }
        result
    });
    let late = |_| failed!("a PCI device does not respond; see the kernel's log");
    guests.world.timeout(TIMEOUT, result).await.map_err(late)?
}

impl Guests {
    /// Makes `guest` the holder of exactly the devices in `assignment`. Returns whether there are any.
    pub(crate) async fn reserve_devices(&self, guest: GuestId, assignment: &Assignment) -> Result<bool> {
        let has_devices = !assignment.devices().is_ok_and(|claims| claims.is_empty());
        if has_devices || self.devices.is_holder(guest) {
            let others = self.share.others(&self.layout).context("cannot list the nodes of this host")?;
            let neighbours: Vec<_> = others.iter().map(|layout| layout.root().to_path_buf()).collect();
            let assignment = assignment.clone();
            Box::pin(call(self, move |devices| devices.reserve(guest, &assignment, &neighbours))).await?;
        }
        Ok(has_devices)
    }

    /// Hands its devices to a guest that is about to start as `user`. A process that receives disks gets none.
    pub(crate) async fn attach_devices(
        &self,
        spec: &GuestSpec,
        user: u32,
        recorded: &mut HardwareRecord,
    ) -> Result<Vec<AttachedGroup>> {
        if !self.reserve_devices(spec.id, &spec.assignment).await? || spec.incoming_migration().is_some() {
            return Ok(Vec::new());
        }
        let (guest, assignment) = (spec.id, spec.assignment.clone());
        let groups = Box::pin(call(self, move |devices| devices.attach(guest, &assignment, user))).await?;
        // Such a guest never migrates live, so it may depend on this host's address width.
        if large_window_bytes(&groups).is_some() && self.kvm.accel() == Accel::Kvm {
            recorded.cpu_layout.address_bits = Some(host_bits());
        }
        Ok(groups)
    }
}

/// The limit of locked memory for a guest with these devices. VFIO pins all guest memory, and with a virtual IOMMU
/// accounts it once for each group.
pub(crate) fn locked_bytes(spec: &GuestSpec, groups: &[AttachedGroup]) -> Option<u64> {
    (!groups.is_empty()).then(|| (spec.memory_mib * groups.len() as u64 + LOCKED_EXTRA_MIB) << 20)
}
