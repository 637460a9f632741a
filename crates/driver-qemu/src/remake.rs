//! The disk of a guest that becomes another: it begins anew, grows, or is what it was before it grew.

use std::sync::Arc;

use driver::{DiskChange, DriverError, GuestSpec, ImageSource, Volume};

use crate::disk::{keep, overlay_bytes};
use crate::guests::Guests;
use crate::layout::{failed, forget, rename_synced};

impl Guests {
    pub(crate) async fn remake(
        self: &Arc<Self>,
        spec: &GuestSpec,
        change: &DiskChange,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError> {
        let dir = self.layout.guest(spec.id);
        // Each rescue begins with a fresh disk.
        forget(&dir.rescue_disk())?;
        match change {
            DiskChange::Same => Ok(()),
            DiskChange::Anew(root) => self.begin_anew(spec, root.as_deref(), images).await,
            DiskChange::Grown if spec.has_disk() => self.grow_disk(spec).await,
            DiskChange::Earlier if dir.earlier_disk().exists() => rename_synced(&dir.earlier_disk(), &dir.disk())
                .map_err(|error| failed("cannot put the guest's earlier disk back", &error)),
            DiskChange::Grown | DiskChange::Earlier => Ok(()),
        }
    }

    async fn begin_anew(
        self: &Arc<Self>,
        spec: &GuestSpec,
        root: Option<&Volume>,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError> {
        // Nothing is removed before what comes in its place is here.
        let image = root.and_then(|root| root.image.as_ref()).or(spec.has_disk().then_some(&spec.image));
        if let Some(image) = image {
            self.images.ensure(image, images, &self.tools).await?;
        }
        if let Some(root) = root {
            self.remove_data(&root.data()).await?;
            self.ensure_data(root, images).await?;
        }
        let dir = self.layout.guest(spec.id);
        // Another system may want other hardware.
        [dir.disk(), dir.earlier_disk(), dir.nvram(), dir.hardware()].iter().try_for_each(|file| forget(file))
    }

    async fn grow_disk(&self, spec: &GuestSpec) -> Result<(), DriverError> {
        let dir = self.layout.guest(spec.id);
        let bytes = overlay_bytes(&spec.image, spec.disk_gib)?;
        if self.tools.virtual_bytes(&dir.disk()).await? >= bytes {
            return Ok(());
        }
        let fresh = dir.join("earlier.new");
        self.copy_whole(&dir.disk(), &fresh).await?;
        keep(&fresh, &dir.earlier_disk())?;
        self.tools.grow_volume(&dir.disk(), bytes).await
    }
}
