//! Attaching volumes to guests, and detaching them.
//!
//! A starting guest gets the volumes in its specification. A running guest gets and loses them through QMP
//! ([`Running::open`]). Its hardware record lists the volumes that it should have, each with its address; a volume that the
//! guest OS ejects on its own is plugged in again.

use std::sync::Arc;
use std::time::Duration;

use driver::hardware::{Bus, ScsiModel};
use driver::{DriverError, GuestId, GuestSpec, ImageSource, Volume, VolumeId, VolumeLocation};
use qemu::{AttachOptions, AttachState, Drive, PAUSE_ON_WRITE_ERROR, Result, Running, refused};
use world::blocking;

use crate::guest::controllers::{self, PortRequest};
use crate::guest::guests::Guests;
use crate::guest::hardware::HardwareRecord;
use crate::guest::io::NFS_IO;
use crate::guest::scsi;
use crate::hotplug::cds::CdChanger;
use crate::hotplug::{FAILED_DEVICE_TIMEOUT, pluggable, raise_limits, require_unpaused, unplug_within};
use crate::layout::GuestDir;

impl Guests {
    pub(crate) async fn attach(
        self: &Arc<Self>,
        spec: &GuestSpec,
        volume: &Volume,
        images: &dyn ImageSource,
    ) -> Result<()> {
        let Some(running) = self.find_running(spec.id).await? else {
            return self.prepare_attach(volume, images).await;
        };
        let _lock = running.plugging.lock().await;
        let drive = Drive(volume.id);
        if self.storage.layout.recorded_epoch(volume.id)?.is_some_and(|epoch| epoch < volume.attachment_epoch)
            && matches!(running.attach_state(drive).await?, AttachState::Attached(_))
        {
            // Another guest had it in between, and this guest was not informed: its disk has already failed.
            running.force_detach(drive).await?;
        }
        let changer = CdChanger { guests: self, guest: spec.id, running: &running };
        match running.attach_state(drive).await? {
            AttachState::Attached(_) => return changer.close_tray(volume.id).await,
            // The guest OS's cache of the disk may be stale, so the disk must not simply start working again.
            AttachState::ForceDetached if !running.hot_unplug(&drive.device(), FAILED_DEVICE_TIMEOUT).await? => {
                return Err(refused!(
                    VolumeNotReleased,
                    "the guest OS has not released the volume since it was detached: restart the server"
                ));
            }
            AttachState::ForceDetached | AttachState::Detached => {}
        }
        // An agent killed partway through leaves it open.
        running.close(drive).await?;
        self.prepare_attach(volume, images).await?;
        raise_limits(self, spec, Some(volume))?;
        if volume.is_cdrom {
            return changer.insert(spec, volume.id).await;
        }
        self.plug_in(spec.id, &running, volume.id, volume.bus).await
    }

    /// Ensures that a volume exists, and that only the guest about to attach it can write to it.
    async fn prepare_attach(self: &Arc<Self>, volume: &Volume, images: &dyn ImageSource) -> Result<()> {
        match self.storage.backend(volume).prepare_attach(volume, images).await? {
            true => Ok(()),
            false => Err(refused!(VolumeInUse, "the volume {} has since been attached to another server", volume.id)),
        }
    }

    pub(crate) async fn detach(
        self: &Arc<Self>,
        guest: GuestId,
        volume: VolumeId,
        grace: Option<Duration>,
    ) -> Result<()> {
        let Some(running) = self.find_running(guest).await? else {
            self.unregister_client(guest, volume).await;
            return self.forget_volume(guest, volume);
        };
        let _lock = running.plugging.lock().await;
        let drive = Drive(volume);
        let changer = CdChanger { guests: self, guest, running: &running };
        match (running.attach_state(drive).await?, grace) {
            (AttachState::Detached, _) => {}
            (AttachState::Attached(_), _) if changer.eject(volume, grace).await? => {}
            (AttachState::Attached(_), Some(grace)) => {
                // QEMU removes a SCSI or USB disk without the guest.
                if HardwareRecord::read(&self.layout.guest(guest))?.is_some_and(|it| it.has_volume_slot(volume)) {
                    require_unpaused(&running).await?;
                }
                unplug_within(&running, &drive.device(), super::DeviceKind::Volume, grace).await?
            }
            (AttachState::Attached(_), None) | (AttachState::ForceDetached, _) => {
                // Do this first: the volume must not be plugged in again when the guest OS releases the failed disk.
                self.forget_volume(guest, volume)?;
                return running.force_detach(drive).await;
            }
        }
        running.close(drive).await?;
        self.unregister_client(guest, volume).await;
        self.forget_volume(guest, volume)
    }

    pub(crate) async fn grow(self: &Arc<Self>, guest: Option<GuestId>, data: &VolumeLocation, gib: u64) -> Result<()> {
        let running = self.writer(guest).await?;
        let (backend, drive) = (self.storage.for_growing(data)?, Drive(data.volume));
        let Some(running) = running else { return backend.grow(data.volume, gib).await };
        let _lock = running.plugging.lock().await;
        match running.attach_state(drive).await? {
            AttachState::Attached(bytes) => backend.grow_attached(&running, drive, bytes, gib).await,
            AttachState::Detached | AttachState::ForceDetached => backend.grow(data.volume, gib).await,
        }
    }

    /// Plugs in again any volume that the guest should have but lacks. QEMU cannot cancel an unplug request: a guest OS
    /// that did not release a disk in time does so later, at the latest when it restarts. It may also eject a disk on
    /// its own.
    pub(crate) async fn restore(&self, guest: GuestId, running: &Running) -> Result<()> {
        let Some(recorded) = HardwareRecord::read(&self.layout.guest(guest))? else { return Ok(()) };
        let volumes = recorded.volumes();
        if volumes.is_empty() {
            return Ok(());
        }
        let attached = running.attached_nodes().await?;
        for volume in volumes {
            let drive = Drive(volume);
            let bus = match recorded.ports.get(&volume.to_string()) {
                Some(port) => port.controller.bus(),
                None if recorded.has_volume_slot(volume) => Bus::Virtio,
                None => Bus::Scsi,
            };
            if !attached.contains(&drive.top()) && bus.is_hotpluggable() && !scsi::is_boot_volume(&recorded, volume) {
                super::relocation::require_settled(&self.layout.guest(guest), volume)?;
                tracing::warn!(%guest, %volume, "a guest has ejected an attached volume: it is plugged in again");
                running.close(drive).await?;
                self.plug_in(guest, running, volume, bus).await?;
            }
        }
        Ok(())
    }

    /// Refuses a device for which the running guest has no slot.
    pub(super) fn require_slots(recorded: &HardwareRecord) -> Result<()> {
        let checked = recorded.check();
        if checked.is_err() && !recorded.has_expansion_bridges {
            return Err(refused!(
                HotPlugUnavailable,
                "the server has no free PCI slot until its next start: restart it"
            ));
        }
        checked
    }

    /// Plugs in the controller of a SCSI or USB volume if the guest lacks it. It is recorded first, and stays if its
    /// first volume is refused.
    async fn ensure_controller(&self, dir: &GuestDir, running: &Running, request: PortRequest) -> Result<()> {
        let before = pluggable(dir, "volumes")?;
        let mut recorded = before.clone();
        let busy = running.busy_slots().await?;
        // On a copy, because a recorded volume would be plugged in even if the command is refused.
        let device = match controllers::assign_port(&mut before.clone(), request) {
            Some(port) => controllers::format_controller(&mut recorded, port, &busy),
            None => Some(scsi::controller(&mut recorded, &busy)),
        };
        let Some(device) = device else { return Ok(()) };
        Self::require_slots(&recorded)?;
        if recorded != before {
            recorded.write(dir)?;
        }
        let plugged = running.ensure_controller(&device).await;
        if matches!(plugged, Err(DriverError::Refused(_))) {
            before.write(dir)?;
        }
        plugged
    }

    async fn plug_in(&self, guest: GuestId, running: &Running, volume: VolumeId, bus: Bus) -> Result<()> {
        // Only virtio-scsi announces a new SCSI disk to the guest.
        let request = PortRequest { volume, bus, scsi: ScsiModel::Virtio, own_ide_drives: 0 };
        let dir = self.layout.guest(guest);
        match bus {
            Bus::Virtio => {}
            Bus::Scsi | Bus::Usb => self.ensure_controller(&dir, running, request).await?,
            Bus::Ide | Bus::Sata => {
                return Err(refused!(BusNotHotPluggable, "a {} disk cannot be hot-plugged", bus.word()));
            }
        }
        let before = pluggable(&dir, "volumes")?;
        let mut recorded = before.clone();
        let mut disk = match controllers::assign_port(&mut recorded, request) {
            Some(port) => controllers::format_disk(Drive(volume), port),
            None if bus == Bus::Scsi => scsi::disk(&mut recorded, volume),
            None => {
                Drive(volume).disk(&recorded.volume_address(volume, &running.busy_slots().await?))
                    + &recorded.volume_thread()
            }
        };
        Self::require_slots(&recorded)?;
        if !self.storage.layout.is_read_only(volume) {
            disk.push_str(PAUSE_ON_WRITE_ERROR);
        }
        // If the agent is killed after this, the next agent plugs it in, and the command is retried or undone.
        recorded.write(&dir)?;
        let plugged = self.open_volume(guest, running, volume, running.insert(&disk)).await;
        if matches!(plugged, Err(DriverError::Refused(_))) {
            before.write(&dir)?;
        }
        plugged
    }

    /// Opens a volume in a running guest's QEMU, and awaits `insert`, which gives it to a device. A failure closes it again.
    pub(super) async fn open_volume(
        &self,
        guest: GuestId,
        running: &Running,
        volume: VolumeId,
        insert: impl Future<Output = Result<()>> + Send,
    ) -> Result<()> {
        let dir = self.layout.guest(guest);
        let backend = self.storage.recorded(volume)?;
        let ceph_key = backend.ceph_key().await?;
        let data = backend.open(volume, self.user(&dir)?)?;
        let secret = if self.storage.layout.is_encrypted(volume) { Some(self.storage.keys.get(volume)?) } else { None };
        let limits = Drive(volume).limits(&self.storage.layout.volume_limits(volume)?);
        let disk_io = if backend.is_on_mount() { Some(NFS_IO) } else { self.io.disk_io(&pluggable(&dir, "volumes")?) };
        let is_read_only = self.storage.layout.is_read_only(volume);
        let plugged = async {
            running
                .open(Drive(volume), data, AttachOptions { secret, ceph_key, limits, is_read_only, disk_io })
                .await?;
            backend.confirm(dir.path(), running, volume).await?;
            insert.await
        };
        let plugged = if backend.is_on_mount() { blocking::wait(Box::pin(plugged)).await } else { plugged.await };
        if plugged.is_err() {
            let _the_first_error_counts = running.close(Drive(volume)).await;
        }
        plugged
    }

    /// Removes this volume from the guest's records.
    fn forget_volume(&self, guest: GuestId, volume: VolumeId) -> Result<()> {
        let dir = self.layout.guest(guest);
        let Some(mut recorded) = HardwareRecord::read(&dir)? else { return Ok(()) };
        if !recorded.volumes().contains(&volume) {
            return Ok(());
        }
        recorded.retain_volumes(|other| other != volume);
        recorded.write(&dir)?;
        self.storage.keys.forget(volume);
        self.storage.layout.remove_remote_volume(volume)
    }
}
