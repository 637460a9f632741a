//! The root and ephemeral disks of a new server, if its image is a server snapshot.
//!
//! The server is image-backed like the original, and shows the original's image.

use store::{Reader, Record, Txn};
use telemetry::Cx;
use volumes::{Phase, VolumeRecord};

use super::request::NewServer;
use crate::accept::error::AcceptError;
use crate::backup_manifest::{BackupManifest, BackupVolume};
use crate::flavor::{Flavor, LocalDisk};
use crate::server::{Content, Server};
use crate::{hardware, local_disks, own_disks};

/// The copies of the original's own disks.
pub(super) struct CopiedDisks {
    original: Server,
    parts: Vec<(BackupVolume, VolumeRecord)>,
}

impl CopiedDisks {
    /// Whether a server from `manifest` gets its own disks that way. A backup's root disk is its image, or a boot volume.
    pub(super) fn are_in(reader: &Reader<'_>, manifest: &BackupManifest) -> Result<bool, AcceptError> {
        let has_any = manifest.volumes.iter().any(|it| own_disks::is_own(&manifest.content, &it.attachment));
        Ok(has_any && manifest.is_snapshot(reader)?)
    }

    /// Those of `new`. A boot volume in the request replaces the root disk.
    pub(super) fn of(reader: &Reader<'_>, new: &NewServer) -> Result<Option<CopiedDisks>, AcceptError> {
        let found = new.disk.copied_from.map(|image| reader.get::<BackupManifest>(&image)).transpose()?.flatten();
        let Some((BackupManifest { original: Some(original), volumes, image, .. }, _)) = found else { return Ok(None) };
        let has_boot_volume = new.volumes.iter().any(|volume| volume.is_root);
        let mut parts = Vec::new();
        for part in volumes.into_iter().filter(|it| own_disks::is_own(&original.content, &it.attachment)) {
            let missing = || AcceptError::Invalid(format!("Image {image} is not active."));
            let (source, _) = reader.get::<VolumeRecord>(&part.backup)?.ok_or_else(missing)?;
            volumes::check::require_complete(reader, &source)?;
            if !(part.attachment.is_root && has_boot_volume) {
                parts.push((part, source));
            }
        }
        Ok(Some(CopiedDisks { original: *original, parts }))
    }

    /// The content of the new server, unless it boots from a volume.
    pub(super) fn resolve_content(&self, flavor: &Flavor) -> Result<Option<Content>, AcceptError> {
        let Some((_, root)) = self.parts.iter().find(|(part, _)| part.attachment.is_root) else { return Ok(None) };
        let Server { content, flavor: before, .. } = &self.original;
        let needed = if before.disk_gib == 0 && flavor.disk_gib > 0 { root.gib } else { before.disk_gib };
        if flavor.disk_gib < needed {
            return Err(AcceptError::Invalid(format!(
                "Flavor's disk is too small for requested image. Flavor disk is {} GiB, image is {needed} GiB.",
                flavor.disk_gib
            )));
        }
        // The checks of a resize, because the guest has its hardware already.
        hardware::of(&content.hardware, &flavor.extra_specs).map_err(AcceptError::Invalid)?;
        hardware::security::check_resize(&content.hardware, &flavor.extra_specs).map_err(AcceptError::Invalid)?;
        crate::cpu::check_resize(&self.original, flavor).map_err(AcceptError::Invalid)?;
        crate::numa::check(flavor, &content.hardware).map_err(AcceptError::Invalid)?;
        Ok(Some(Content { is_in_pool: root.pool.is_some(), ..content.clone() }))
    }

    /// The ephemeral and swap disks of the new server.
    pub(super) fn plan_local_disks(&self, flavor: &Flavor) -> Result<Vec<LocalDisk>, AcceptError> {
        local_disks::after_resize(&self.original, flavor, &[]).map_err(AcceptError::Invalid)
    }

    /// Adds their volumes to `txn`. Returns the hosts on which they can be populated.
    pub(super) fn assign(
        &self,
        cx: &Cx,
        reader: &Reader<'_>,
        server: &Server,
        txn: &mut Txn,
    ) -> Result<Vec<String>, AcceptError> {
        for (part, source) in &self.parts {
            volumes::pool::require_space(reader, source.pool.as_deref())?;
            // Written, so that a concurrent deletion or migration of the snapshot sees its clone.
            let revision = reader.entry(&source.key()).map(|entry| entry.modified).unwrap_or_default();
            txn.replace(source.key(), revision, source.encode());
            let attachment = own_disks::renew(cx.world(), server, &part.attachment, Phase::Attaching);
            own_disks::add_copy(txn, server, &attachment, source, server.created);
        }
        Ok(self.parts.iter().filter_map(|(_, source)| source.host().map(str::to_owned)).collect())
    }
}
