//! Attaching volumes to guests, and detaching them.
//!
//! A starting guest gets the volumes in its specification. A running guest gets and loses them through QMP
//! ([`crate::plug`]). Its hardware record lists the volumes that it should have, each with its slot; a volume that the
//! guest OS ejects on its own is plugged in again.

use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use driver::{DriverError, Exporter, GuestId, GuestSpec, ImageSource, Volume, VolumeId, VolumeLocation};

use crate::drive::{Drive, Source};
use crate::guests::Guests;
use crate::hardware::{BRIDGE, HardwareRecord};
use crate::layout::io_error;
use crate::plug::{AttachOptions, AttachState, VolumeData};
use crate::remote_volume::RemoteLocation;
use crate::running::Running;
use crate::tls;

/// How long a guest OS may take to release a failed device before that device is attached again.
pub(crate) const FAILED_DEVICE_TIMEOUT: Duration = Duration::from_secs(10);

impl Guests {
    pub(crate) async fn attach(
        self: &Arc<Self>,
        spec: &GuestSpec,
        volume: &Volume,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError> {
        let Some(running) = self.find_running(spec.id).await? else {
            return self.prepare_attach(volume, images).await;
        };
        let _alone = running.plugging.lock().await;
        let drive = Drive(volume.id);
        let had = self.layout.remote_volume(volume.id)?;
        if had.is_some_and(|had| had.turn < volume.attachment_epoch)
            && matches!(running.attach_state(drive).await?, AttachState::Attached(_))
        {
            // Another guest had it in between, and this guest was not informed: its disk has already failed.
            running.force_detach(drive).await?;
        }
        match running.attach_state(drive).await? {
            AttachState::Attached(_) => return Ok(()),
            // The guest OS's cache of the disk may be stale, so the disk must not simply start working again.
            AttachState::ForceDetached if !running.hot_unplug(&drive.device(), FAILED_DEVICE_TIMEOUT).await? => {
                return Err(DriverError::Refused(
                    "the guest OS has not released the volume since it was detached: restart the server".into(),
                ));
            }
            AttachState::ForceDetached | AttachState::Detached => {}
        }
        // An agent killed partway through leaves it open.
        running.close(drive).await?;
        self.prepare_attach(volume, images).await?;
        self.plug_in(spec.id, &running, volume.id).await
    }

    /// Ensures that a volume exists, and that only the guest about to attach it can write to it.
    async fn prepare_attach(self: &Arc<Self>, volume: &Volume, images: &dyn ImageSource) -> Result<(), DriverError> {
        if volume.is_local() {
            self.reclaim(volume.id, volume.attachment_epoch).await?;
        }
        self.ensure_data(volume, images).await?;
        self.check_data(volume).await?;
        match self.acquire(volume).await? {
            true => Ok(()),
            false => {
                Err(DriverError::Refused(format!("the volume {} has since been attached to another server", volume.id)))
            }
        }
    }

    pub(crate) async fn detach(
        self: &Arc<Self>,
        guest: GuestId,
        volume: VolumeId,
        grace: Option<Duration>,
    ) -> Result<(), DriverError> {
        let Some(running) = self.find_running(guest).await? else {
            self.unregister_client(guest, volume).await;
            return self.forget_volume(guest, volume);
        };
        let _alone = running.plugging.lock().await;
        let drive = Drive(volume);
        match (running.attach_state(drive).await?, grace) {
            (AttachState::Detached, _) => {}
            (AttachState::Attached(_), Some(grace)) => {
                if !running.hot_unplug(&drive.device(), grace).await? {
                    let seconds = grace.as_secs();
                    return Err(DriverError::Refused(format!(
                        "the guest OS has not released the volume within {seconds} seconds"
                    )));
                }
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

    pub(crate) async fn grow(
        self: &Arc<Self>,
        guest: Option<GuestId>,
        data: &VolumeLocation,
        gib: u64,
    ) -> Result<(), DriverError> {
        let running = match guest {
            Some(guest) => self.find_running(guest).await?,
            None => None,
        };
        let is_remote = self
            .layout
            .remote_volume(data.volume)?
            .is_some_and(|remote| matches!(remote.place, RemoteLocation::Lender { .. }));
        let Some(running) = running else {
            // The exporting node has already extended it.
            return if is_remote { Ok(()) } else { self.grow_data(data, gib).await };
        };
        let _alone = running.plugging.lock().await;
        match running.attach_state(Drive(data.volume)).await? {
            AttachState::Attached(_) if is_remote => {
                running.refresh_size(Drive(data.volume)).await?;
                running.resize(Drive(data.volume), gib << 30).await
            }
            AttachState::Detached | AttachState::ForceDetached if is_remote => Ok(()),
            // QEMU would shrink it on request.
            AttachState::Attached(bytes) if bytes >> 30 >= gib => Ok(()),
            AttachState::Attached(_) => running.resize(Drive(data.volume), gib << 30).await,
            AttachState::Detached | AttachState::ForceDetached => self.grow_data(data, gib).await,
        }
    }

    /// Plugs in again any volume that the guest should have but lacks. QEMU cannot cancel an unplug request: a guest OS
    /// that did not release a disk in time does so later, at the latest when it restarts. It may also eject a disk on
    /// its own.
    pub(crate) async fn restore(&self, guest: GuestId, running: &Running) -> Result<(), DriverError> {
        let recorded = HardwareRecord::read(&self.layout.guest(guest))?;
        for volume in recorded.map_or(Vec::new(), |recorded| recorded.volumes()) {
            let drive = Drive(volume);
            if running.attach_state(drive).await? == AttachState::Detached {
                tracing::warn!(%guest, %volume, "a guest has ejected an attached volume: it is plugged in again");
                running.close(drive).await?;
                self.plug_in(guest, running, volume).await?;
            }
        }
        Ok(())
    }

    async fn plug_in(&self, guest: GuestId, running: &Running, volume: VolumeId) -> Result<(), DriverError> {
        let dir = self.layout.guest(guest);
        let too_old = || {
            DriverError::Refused(
                "the server was started by an earlier release and cannot hot-plug volumes until its next \
                 start: restart it"
                    .into(),
            )
        };
        let before = HardwareRecord::read(&dir)?.ok_or_else(too_old)?;
        if before.is_q35() && !before.slots.contains_key(BRIDGE) {
            return Err(too_old());
        }
        let mut recorded = before.clone();
        let address = recorded.volume_address(volume, &running.busy_slots().await?);
        recorded.check()?;
        let remote = self.layout.remote_volume(volume)?;
        let data = match remote.as_ref().map(|remote| &remote.place) {
            Some(RemoteLocation::Pool(pool)) => {
                let ceph = self.ceph()?;
                VolumeData::Pool { key: ceph.key().await?, source: Source::Pool(ceph.clone(), pool.clone()) }
            }
            Some(RemoteLocation::Lender { node, host, port, key }) => {
                let user = dir.record()?.map(|record| record.uid).filter(|_| self.root);
                let keys = tls::write_key(&self.layout.volume(volume), key, user)?;
                let (node, host, port, key) = (node.clone(), host.clone(), *port, key.clone());
                VolumeData::Nbd(Exporter { node, host, port, key }, keys)
            }
            None => {
                let file = File::options().read(true).write(true).open(self.layout.volume_disk(volume));
                VolumeData::File(file.map_err(|error| io_error("cannot open the volume", &error))?)
            }
        };
        let secret = if self.layout.is_encrypted(volume) { Some(self.keys.get(volume)?) } else { None };
        // If the agent is killed after this, the next agent plugs it in, and the command is retried or undone.
        recorded.write(&dir)?;
        let limits = Drive(volume).limits(&self.layout.volume_limits(volume)?);
        let plugged = async {
            running
                .open(
                    Drive(volume),
                    data,
                    AttachOptions { secret, limits, is_read_only: self.layout.is_read_only(volume) },
                )
                .await?;
            if let Some(remote) = &remote {
                self.confirm((guest, running), volume, remote).await?;
            }
            running.insert(Drive(volume), &address).await
        };
        let plugged = plugged.await;
        if plugged.is_err() {
            let _the_first_error_counts = running.close(Drive(volume)).await;
        }
        if matches!(plugged, Err(DriverError::Refused(_))) {
            before.write(&dir)?;
        }
        plugged
    }

    /// Removes this volume from the guest's records.
    fn forget_volume(&self, guest: GuestId, volume: VolumeId) -> Result<(), DriverError> {
        let dir = self.layout.guest(guest);
        let Some(mut recorded) = HardwareRecord::read(&dir)? else { return Ok(()) };
        if !recorded.volumes().contains(&volume) {
            return Ok(());
        }
        recorded.retain_volumes(|other| other != volume);
        recorded.write(&dir)?;
        self.keys.forget(volume);
        self.layout.remove_remote_volume(volume)
    }
}
