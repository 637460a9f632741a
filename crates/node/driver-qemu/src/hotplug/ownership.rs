//! Ownership of volumes on shared storage, which a guest must acquire and confirm before it writes.

use std::borrow::Cow;
use std::sync::Arc;

use driver::{GuestId, GuestSpec, VolumeId};
use qemu::commands::{Cont, RunState};
use qemu::{Result, Running, qmp_error, refused};

use crate::guest::guests::Guests;
use crate::guest::hardware::HardwareRecord;

impl Guests {
    /// The guest's specification with only the volumes that it still owns.
    pub(crate) async fn without_fenced_volumes<'a>(
        self: &Arc<Self>,
        spec: &'a GuestSpec,
    ) -> Result<Cow<'a, GuestSpec>> {
        let mut spec = Cow::Borrowed(spec);
        for volume in &spec.clone().volumes {
            if self.storage.at(&volume.location()).acquire(volume).await? {
                continue;
            }
            if volume.is_root {
                return Err(refused!(VolumeInUse, "its boot volume has since been attached to another server"));
            }
            tracing::warn!(guest = %spec.id, volume = %volume.id, "a guest starts without a volume that was attached to another guest");
            spec.to_mut().volumes.retain(|had| had.id != volume.id);
        }
        Ok(spec)
    }

    /// Resumes a guest that was started paused, once its vCPUs are pinned and ownership of its volumes is confirmed.
    pub(crate) async fn resume_after_confirm(&self, guest: GuestId, running: &Running) -> Result<()> {
        let cannot = |error| qmp_error("cannot start the guest's vCPUs", error);
        let _lock = running.plugging.lock().await;
        if running.state().await.map_err(cannot)? != RunState::Prelaunch {
            return Ok(());
        }
        self.pin_vcpus(guest, running).await?;
        self.confirm_all(guest, running).await?;
        running.execute(Cont).await.map_err(cannot).map(drop)
    }

    /// Confirms that a guest owns all volumes that its QEMU has opened.
    pub(crate) async fn confirm_all(&self, guest: GuestId, running: &Running) -> Result<()> {
        let dir = self.layout.guest(guest);
        for volume in HardwareRecord::volumes_in(&dir)? {
            self.storage.recorded(volume)?.confirm(dir.path(), running, volume).await?;
        }
        Ok(())
    }

    /// Removes the registration of a guest that has closed the volume. A leftover registration costs only a blocklist
    /// entry.
    pub(crate) async fn unregister_client(&self, guest: GuestId, volume: VolumeId) {
        let dir = self.layout.guest(guest);
        if let Err(error) = async { self.storage.recorded(volume)?.unregister(dir.path(), volume).await }.await {
            tracing::info!(%guest, %volume, %error, "cannot remove a client's registration from Ceph");
        }
    }
}
