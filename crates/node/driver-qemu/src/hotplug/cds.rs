//! Inserts and ejects the CDs of a running guest. See [`cd_drive`] for its drives.

use std::time::Duration;

use driver::hardware::Bus;
use driver::{DriverError, GuestId, GuestSpec, ImageFormat, VolumeId};
use qemu::medium::{Tray, connect_usb_adapter};
use qemu::{Drive, Result, Running, refused};

use super::pluggable;
use crate::guest::guests::Guests;
use crate::guest::hardware::cd_drive::{self, CdDrive, DriveKind, IMAGE_DRIVE};
use crate::guest::hardware::{self, HardwareRecord};
use crate::guest::scsi;

/// The CD drives of a running guest. The caller holds its hot-plug lock.
pub(super) struct CdChanger<'a> {
    pub(super) guests: &'a Guests,
    pub(super) guest: GuestId,
    pub(super) running: &'a Running,
}

impl CdChanger<'_> {
    /// Inserts a prepared volume, which QEMU does not have open.
    pub(super) async fn insert(&self, spec: &GuestSpec, volume: VolumeId) -> Result<()> {
        let dir = self.guests.layout.guest(self.guest);
        let wanted = hardware::wanted(spec)?;
        // Cloud kernels lack USB, and Windows lacks the driver of a controller that it has never had.
        let prefers_usb = wanted.cd_bus == Some(Bus::Usb)
            || (wanted.disk_bus != Bus::Scsi && (wanted.windows || wanted.disk_bus != Bus::Virtio));
        let before = pluggable(&dir, "CDs")?;
        let mut recorded = before.clone();
        let drive = cd_drive::load(&mut recorded, volume, prefers_usb);
        let busy = self.running.busy_slots().await?;
        let controller = match drive.kind {
            DriveKind::Image | DriveKind::Boot { .. } => None,
            DriveKind::Scsi(_) => Some(scsi::controller(&mut recorded, &busy)),
            DriveKind::Usb(_) => Some(cd_drive::format_usb_controller(&mut recorded, &busy)),
        };
        Guests::require_slots(&recorded)?;
        recorded.write(&dir)?;
        if let Some(controller) = controller {
            let plugged = self.running.ensure_controller(&controller).await;
            if matches!(plugged, Err(DriverError::Refused(_))) {
                before.write(&dir)?;
            }
            plugged?;
        }
        // The drive stays if its first medium is refused.
        for device in (CdDrive { medium: None, ..drive }).list_devices() {
            self.running.ensure_controller(&device).await?;
        }
        if let Some(adapter) = drive.usb_adapter() {
            connect_usb_adapter(self.running, &adapter).await?;
        }
        let tray = Tray { running: self.running, id: &drive.id() };
        self.guests.open_volume(self.guest, self.running, volume, tray.insert(Drive(volume))).await
    }

    /// Completes an insertion that was interrupted after QEMU had got the medium.
    pub(super) async fn close_tray(&self, volume: VolumeId) -> Result<()> {
        let Some(drive) = self.find_drive(volume)? else { return Ok(()) };
        Tray { running: self.running, id: &drive.id() }.close().await
    }

    /// Ejects an attached volume. Returns false if it is no CD.
    pub(super) async fn eject(&self, volume: VolumeId, grace: Option<Duration>) -> Result<bool> {
        let Some(drive) = self.find_drive(volume)? else {
            let recorded = HardwareRecord::read(&self.guests.layout.guest(self.guest))?;
            if grace.is_some() && recorded.is_some_and(|recorded| scsi::is_boot_volume(&recorded, volume)) {
                return Err(refused!(
                    HotPlugUnavailable,
                    "the server was started by an earlier release and cannot eject this CD until its next start: stop it"
                ));
            }
            return Ok(false);
        };
        let tray = Tray { running: self.running, id: &drive.id() };
        if grace.is_some() {
            tray.eject().await?
        } else {
            tray.force_eject(Drive(volume)).await?
        }
        Ok(true)
    }

    fn find_drive(&self, volume: VolumeId) -> Result<Option<CdDrive>> {
        let recorded = HardwareRecord::read(&self.guests.layout.guest(self.guest))?;
        Ok(recorded.and_then(|recorded| cd_drive::find(&recorded, volume)))
    }
}

/// Ejects the ISO image from which a guest was created, whether it runs or not.
pub(crate) async fn eject_image(guests: &std::sync::Arc<Guests>, spec: &GuestSpec) -> Result<()> {
    let is_disk = matches!(hardware::wanted(spec)?.cd_bus, Some(Bus::Virtio | Bus::Usb));
    if spec.image.format != ImageFormat::Iso || is_disk {
        return Err(refused!("the guest does not have its image in a CD drive"));
    }
    let dir = guests.layout.guest(spec.id);
    let mut recorded = pluggable(&dir, "CDs")?;
    if recorded.is_image_ejected {
        return Ok(());
    }
    // Recorded last: from then on the drive can get another medium, which a repetition must not eject.
    if let Some(running) = guests.find_running(spec.id).await? {
        let _lock = running.plugging.lock().await;
        Tray { running: &running, id: IMAGE_DRIVE }.eject().await?;
    }
    recorded.is_image_ejected = true;
    recorded.cd_drives.insert(0, CdDrive { kind: DriveKind::Image, medium: None });
    recorded.write(&dir)
}
