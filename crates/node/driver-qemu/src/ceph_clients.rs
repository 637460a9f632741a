//! Registers the Ceph addresses of a guest's QEMU in the metadata of each image that it may write to.
//!
//! Ceph forgets a silent watcher after 30 seconds, and a writer need not hold the exclusive lock: it has just migrated, or the
//! image lacks that feature. The next attachment blocklists every registered address. Each copy of a guest has its own key, and
//! removes it after it has closed the image, so that the blocklist grows only with failures.

use driver::{DriverError, GuestId, VolumeId};

use crate::ceph::image;
use crate::guests::Guests;
use crate::layout::{self, io_error};
use crate::remote_volume::RemoteLocation;

/// The file, in the guest's directory, with the name of this copy of the guest.
const COPY_NAME: &str = "ceph-client.json";

impl Guests {
    /// Registers the present clients of a volume. The guest's QEMU has opened it, and has not written yet.
    pub(crate) async fn register_client(
        &self,
        guest: GuestId,
        volume: VolumeId,
        pool: &str,
    ) -> Result<(), DriverError> {
        let file = self.layout.guest(guest).join(COPY_NAME);
        let name = match layout::read::<String>(&file)? {
            Some(name) => name,
            None => {
                let name = format!("{:016x}", u64::from_le_bytes(self.world.random()));
                layout::write(&file, &name).map_err(|error| io_error("cannot register the guest with Ceph", &error))?;
                name
            }
        };
        self.ceph()?.register(&image(pool, volume), &name).await
    }

    /// The same for all volumes of an incoming guest.
    pub(crate) async fn register_clients(&self, spec: &driver::GuestSpec) -> Result<(), DriverError> {
        for volume in spec.volumes.iter().filter(|volume| !volume.is_read_only) {
            if let Some(pool) = &volume.pool {
                self.register_client(spec.id, volume.id, pool).await?;
            }
        }
        Ok(())
    }

    /// Removes the registration of a guest that has closed the volume. A leftover registration costs only a blocklist
    /// entry.
    pub(crate) async fn unregister_client(&self, guest: GuestId, volume: VolumeId) {
        let removed = async {
            let name = layout::read::<String>(&self.layout.guest(guest).join(COPY_NAME))?;
            match (name, self.layout.remote_volume(volume)?.map(|it| it.place)) {
                (Some(name), Some(RemoteLocation::Pool(pool))) => {
                    self.ceph()?.unregister(&image(&pool, volume), &name).await
                }
                (Some(_) | None, Some(RemoteLocation::Pool(_) | RemoteLocation::Lender { .. }) | None) => Ok(()),
            }
        };
        if let Err(error) = removed.await {
            tracing::info!(%guest, %volume, %error, "cannot remove a client's registration from Ceph");
        }
    }
}
