//! Writes, removes, retains and reuses the local disks of fake guests.

use driver::pool::DiskShortfall;
use driver::{Assignment, DiskChange, DriverError, FirmwareState, GuestId, GuestSpec, ObservedState};

use crate::disk_table::RetainedDisk;
use crate::machine::FakeMachine;

impl FakeMachine {
    /// The destroyed guests whose disks are retained on `node`.
    pub fn retained_guests(&self, node: &str) -> Vec<GuestId> {
        self.disks.lock().node(node).retained.keys().copied().collect()
    }

    /// Makes a guest write to its local disk, and returns the new content; `None`: it does not run.
    pub fn write_disk(&self, guest: GuestId) -> Option<u64> {
        let (node, _) = self.nodes_of(guest).into_iter().find(|(_, seen)| matches!(seen, ObservedState::Running(_)))?;
        let mut disks = self.disks.lock();
        let content = disks.node(&node).contents.entry(guest).or_default();
        *content += 1;
        Some(*content)
    }

    /// The number of writes to the disk that `guest` has on `node`, or else to its retained one; `None`: it has neither.
    pub fn disk_content(&self, node: &str, guest: GuestId) -> Option<u64> {
        let exists = self.observed(node, guest).is_some();
        let mut disks = self.disks.lock();
        match exists {
            true => Some(disks.node(node).contents.get(&guest).copied().unwrap_or(0)),
            false => disks.node(node).retained.get(&guest).map(|disk| disk.content),
        }
    }

    /// Whether `guest` boots from a rescue disk on `node`.
    pub fn is_rescued(&self, node: &str, guest: GuestId) -> bool {
        self.disks.lock().node(node).rescued.contains(&guest)
    }

    /// Makes `node` report that its disk lacks this many bytes; 0: it has enough space.
    pub fn set_disk_shortfall(&self, node: &str, bytes: u64) {
        let report = DiskShortfall { measured_us: self.world.wall().as_micros(), bytes };
        self.disks.lock().node(node).shortfall = (bytes > 0).then_some(report);
        if let Some(watcher) = self.watcher(node) {
            watcher.changed();
        }
    }

    pub(crate) fn remove_guest(&self, node: &str, guest: GuestId) -> Result<(), DriverError> {
        self.devices.lock().reserve(node, guest, &Assignment::default())?;
        self.set(node, guest, None)?;
        self.parts.lock().release(node, guest);
        self.disks.lock().node(node).contents.remove(&guest);
        self.disks.lock().node(node).rescued.remove(&guest);
        self.disks.lock().discard_memory(node, guest);
        self.forget_pre_resize_disk(node, guest);
        self.firmware_states.remove(node, guest);
        self.attach_all(node, guest, &[])
    }

    pub(crate) fn reconfigure_guest(
        &self,
        node: &str,
        spec: &GuestSpec,
        change: &DiskChange,
    ) -> Result<(), DriverError> {
        self.parts.lock().release(node, spec.id);
        self.devices.lock().reserve(node, spec.id, &spec.assignment)?;
        for own in spec.volumes.iter().filter(|it| it.is_server_disk && *change == DiskChange::Grow) {
            self.resize((node, Some(spec.id)), &own.location(), own.gib)?;
        }
        self.reconfigure_disks(node, spec, change);
        Ok(())
    }

    /// Selects the boot disk, and updates the content that a revert returns to. Every resize counts as growing the disk.
    fn reconfigure_disks(&self, node: &str, spec: &GuestSpec, change: &DiskChange) {
        let guest = spec.id;
        let mut table = self.disks.lock();
        let disks = table.node(node);
        disks.rescued.remove(&guest);
        disks.rescued.extend(spec.rescue.as_ref().map(|_| guest));
        match change {
            // A real disk that has grown already is not copied again.
            DiskChange::Grow => {
                let content = disks.contents.get(&guest).copied().unwrap_or(0);
                disks.pre_resize.entry(guest).or_insert(content);
            }
            DiskChange::Revert => disks.contents.extend(disks.pre_resize.remove_entry(&guest)),
            DiskChange::Rebuild(_) => drop(disks.pre_resize.remove(&guest)),
            DiskChange::Unchanged | DiskChange::RecreateLocal => {}
        }
    }

    pub(crate) fn forget_pre_resize_disk(&self, node: &str, guest: GuestId) {
        self.disks.lock().node(node).pre_resize.remove(&guest);
    }

    pub(crate) fn retain_guest(&self, node: &str, guest: GuestId, owner: GuestId) -> Result<(), DriverError> {
        self.retain_disk(node, guest, owner)?;
        self.remove_guest(node, guest)
    }

    /// Retains the disk of `guest` under the id `owner`, and leaves the guest an empty one.
    pub(crate) fn retain_disk(&self, node: &str, guest: GuestId, owner: GuestId) -> Result<(), DriverError> {
        if owner != guest && self.retained_guests(node).contains(&owner) {
            return Ok(());
        }
        if let Some(content) = self.observed(node, guest).and_then(|_| self.disk_content(node, guest)) {
            let disk = RetainedDisk { content, firmware: self.firmware_states.get(node, guest) };
            self.disks.lock().set_retained(node, owner, Some(disk))?;
            self.disks.lock().node(node).contents.remove(&guest);
        }
        Ok(())
    }

    pub(crate) fn reuse_disk(&self, node: &str, guest: GuestId) -> Result<(), DriverError> {
        let Some(disk) = self.disks.lock().node(node).retained.get(&guest).cloned() else { return Ok(()) };
        if self.observed(node, guest).is_none() {
            self.set(node, guest, Some(ObservedState::Stopped))?;
            self.disks.lock().node(node).contents.insert(guest, disk.content);
            if disk.firmware != FirmwareState::default() {
                self.firmware_states.set(node, guest, disk.firmware);
            }
        }
        self.erase_retained(node, guest)
    }

    pub(crate) fn erase_retained(&self, node: &str, guest: GuestId) -> Result<(), DriverError> {
        self.disks.lock().set_retained(node, guest, None)
    }
}
