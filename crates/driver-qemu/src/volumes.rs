//! Volumes and the guests that have them.
//!
//! A guest that starts has the volumes of its description. One that runs gets and loses them through QEMU's monitor
//! ([`crate::plug`]). Its recorded hardware names those that it is to have, each with its slot: what its system has let go of
//! without having to is plugged in again.

use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use driver::{Data, DriverError, GuestId, GuestSpec, ImageSource, Lender, Volume, VolumeId};

use crate::drive::{Drive, Source};
use crate::elsewhere::Place;
use crate::guests::Guests;
use crate::hardware::{BRIDGE, Kept};
use crate::layout::failed;
use crate::plug::{Opened, Plugged, Terms};
use crate::running::Running;
use crate::tls;

/// How long a guest's system may take to let go of something that has failed before it gets that again.
pub(crate) const FAILED_DEVICE: Duration = Duration::from_secs(10);

impl Guests {
    pub(crate) async fn attach(
        self: &Arc<Self>,
        spec: &GuestSpec,
        volume: &Volume,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError> {
        let Some(running) = self.look(spec.id).await? else {
            return self.give(volume, images).await;
        };
        let _alone = running.plugging.lock().await;
        let drive = Drive(volume.id);
        let had = self.layout.elsewhere(volume.id)?;
        if had.is_some_and(|had| had.turn < volume.turn) && matches!(running.plugged(drive).await?, Plugged::Yes(_)) {
            // Another had it since, and this guest was not told: its disk has failed already.
            running.cut(drive).await?;
        }
        match running.plugged(drive).await? {
            Plugged::Yes(_) => return Ok(()),
            // What its system remembers of the disk may be wrong by now, so it must not simply work again.
            Plugged::Cut if !running.let_go(&drive.device(), FAILED_DEVICE).await? => {
                return Err(DriverError::Refused(
                    "the server's system has not let go of the volume since that was taken away: restart the server"
                        .into(),
                ));
            }
            Plugged::Cut | Plugged::No => {}
        }
        // An agent that was killed in the middle leaves it open.
        running.close(drive).await?;
        self.give(volume, images).await?;
        self.plug_in(spec.id, &running, volume.id).await
    }

    /// Makes sure that a volume is there, and that only the guest that is about to have it can write to it.
    async fn give(self: &Arc<Self>, volume: &Volume, images: &dyn ImageSource) -> Result<(), DriverError> {
        if volume.is_here() {
            self.reclaim(volume.id, volume.turn).await?;
        }
        self.ensure_data(volume, images).await?;
        self.check_data(volume).await?;
        match self.take(volume).await? {
            true => Ok(()),
            false => Err(DriverError::Refused(format!("another server has got the volume {} meanwhile", volume.id))),
        }
    }

    pub(crate) async fn detach(
        self: &Arc<Self>,
        guest: GuestId,
        volume: VolumeId,
        grace: Option<Duration>,
    ) -> Result<(), DriverError> {
        let Some(running) = self.look(guest).await? else {
            self.unregister_client(guest, volume).await;
            return self.forget(guest, volume);
        };
        let _alone = running.plugging.lock().await;
        let drive = Drive(volume);
        match (running.plugged(drive).await?, grace) {
            (Plugged::No, _) => {}
            (Plugged::Yes(_), Some(grace)) => {
                if !running.let_go(&drive.device(), grace).await? {
                    let seconds = grace.as_secs();
                    return Err(DriverError::Refused(format!(
                        "the server's system has not let go of the volume within {seconds} seconds"
                    )));
                }
            }
            (Plugged::Yes(_), None) | (Plugged::Cut, _) => {
                // First: it must not be plugged in again once its system lets go of the failed disk.
                self.forget(guest, volume)?;
                return running.cut(drive).await;
            }
        }
        running.close(drive).await?;
        self.unregister_client(guest, volume).await;
        self.forget(guest, volume)
    }

    pub(crate) async fn grow(
        self: &Arc<Self>,
        guest: Option<GuestId>,
        data: &Data,
        gib: u64,
    ) -> Result<(), DriverError> {
        let running = match guest {
            Some(guest) => self.look(guest).await?,
            None => None,
        };
        let is_borrowed =
            self.layout.elsewhere(data.volume)?.is_some_and(|by| matches!(by.place, Place::Lender { .. }));
        let Some(running) = running else {
            // Its own node has done it.
            return if is_borrowed { Ok(()) } else { self.grow_data(data, gib).await };
        };
        let _alone = running.plugging.lock().await;
        match running.plugged(Drive(data.volume)).await? {
            Plugged::Yes(_) if is_borrowed => {
                running.look_again(Drive(data.volume)).await?;
                running.resize(Drive(data.volume), gib << 30).await
            }
            Plugged::No | Plugged::Cut if is_borrowed => Ok(()),
            // QEMU would make it smaller if it was told to.
            Plugged::Yes(bytes) if bytes >> 30 >= gib => Ok(()),
            Plugged::Yes(_) => running.resize(Drive(data.volume), gib << 30).await,
            Plugged::No | Plugged::Cut => self.grow_data(data, gib).await,
        }
    }

    /// Plugs in again what the guest is to have and has not. QEMU cannot take back a request to let go of a disk: a guest whose
    /// system did not in time does so later, at the latest when it restarts. It may also do so of its own accord.
    pub(crate) async fn restore(&self, guest: GuestId, running: &Running) -> Result<(), DriverError> {
        let kept = Kept::read(&self.layout.guest(guest))?;
        for volume in kept.map_or(Vec::new(), |kept| kept.volumes()) {
            let drive = Drive(volume);
            if running.plugged(drive).await? == Plugged::No {
                tracing::warn!(%guest, %volume, "a guest has let go of a volume that it is to keep: it is plugged in again");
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
                "the server was started by an earlier release and gets volumes after its next start: restart it".into(),
            )
        };
        let before = Kept::read(&dir)?.ok_or_else(too_old)?;
        if before.is_q35() && !before.slots.contains_key(BRIDGE) {
            return Err(too_old());
        }
        let mut kept = before.clone();
        let place = kept.place_of(volume, &running.busy_slots().await?);
        kept.check()?;
        let by = self.layout.elsewhere(volume)?;
        let data = match by.as_ref().map(|by| &by.place) {
            Some(Place::Pool(pool)) => {
                let ceph = self.ceph()?;
                Opened::Pool { key: ceph.key().await?, source: Source::Pool(ceph.clone(), pool.clone()) }
            }
            Some(Place::Lender { node, host, port, key }) => {
                let user = dir.record()?.map(|record| record.uid).filter(|_| self.root);
                let keys = tls::keep(&self.layout.volume(volume), key, user)?;
                let (node, host, port, key) = (node.clone(), host.clone(), *port, key.clone());
                Opened::Lent(Lender { node, host, port, key }, keys)
            }
            None => {
                let file = File::options().read(true).write(true).open(self.layout.volume_disk(volume));
                Opened::File(file.map_err(|error| failed("cannot open the volume", &error))?)
            }
        };
        let secret = if self.layout.is_sealed(volume) { Some(self.keys.get(volume)?) } else { None };
        // Killed after this, the next agent plugs it in, and the order comes again or is undone.
        kept.write(&dir)?;
        let limits = Drive(volume).limits(&self.layout.volume_limits(volume)?);
        let plugged = async {
            running
                .open(Drive(volume), data, Terms { secret, limits, is_read_only: self.layout.is_read_only(volume) })
                .await?;
            if let Some(by) = &by {
                self.confirm((guest, running), volume, by).await?;
            }
            running.insert(Drive(volume), &place).await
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

    /// The guest is not to have this volume any more.
    fn forget(&self, guest: GuestId, volume: VolumeId) -> Result<(), DriverError> {
        let dir = self.layout.guest(guest);
        let Some(mut kept) = Kept::read(&dir)? else { return Ok(()) };
        if !kept.volumes().contains(&volume) {
            return Ok(());
        }
        kept.keep_volumes(|other| other != volume);
        kept.write(&dir)?;
        self.keys.forget(volume);
        self.layout.forget_elsewhere(volume)
    }
}
