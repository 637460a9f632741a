//! The files of images and volumes in the state directory. File names are fixed for compatibility.
//!
//! ```text
//! images/<sha256>          a verified image; <sha256>.seen has its attributes then; <sha256>.part is being fetched
//! images/<sha256>-disk     the converted disk of an image that guests cannot boot directly, with the same two files
//! images/<name>-<format>-layer  the bottom layer of the volumes from an image, with the same two files
//! volumes/<id>/disk.qcow2  the data of a flat volume; disk.new is being created
//! volumes/<id>/chain.json  the order of a layered volume's files, which are in layers/
//! volumes/<id>/limits.json its limits at its last attachment, by Cinder's names
//! volumes/<id>/encrypted   an empty marker of an encrypted volume
//! volumes/<id>/read-only   an empty marker of a read-only attachment
//! volumes/<id>/pool.json   the location and attachment epoch of a remote volume
//! volumes/<id>/loan.json   the record of its NBD export (named for compatibility), beside the exporter's files
//! volumes/<id>/tls/        the key of the export, on both nodes
//! ```

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use driver::{ImageRef, Volume, VolumeId};
use qemu::files::{ids_in, private, remove_if_exists, write_atomic};
use qemu::{Context, Result, files};
use serde::{Deserialize, Serialize};

use crate::convert::needs_conversion;
use crate::remote_volume::{RemoteLocation, RemoteVolume};

const LIMITS: &str = "limits.json";
/// Also for NBD volumes; named for compatibility.
const REMOTE_RECORD: &str = "pool.json";
const EXPORT_RECORD: &str = "loan.json"; // Named for compatibility.
const ENCRYPTED: &str = "encrypted";
const READ_ONLY: &str = "read-only";

/// The stored details of a volume's export.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExportRecord {
    /// The attachment epoch.
    #[serde(rename = "turn")] // For compatibility.
    pub(crate) attachment_epoch: u64,
    pub(crate) key: String,
    /// The guest's node.
    pub(crate) node: String,
    pub(crate) port: u16,
}

/// The state directory.
#[derive(Clone, Debug)]
pub struct Layout {
    root: PathBuf,
}

impl Layout {
    /// Creates the directories, readable only by their owner.
    pub fn create(root: &Path) -> std::io::Result<Layout> {
        let layout = Layout::at(root)?;
        std::fs::create_dir_all(layout.images())?;

        std::fs::create_dir_all(layout.volumes())?;
        private(&layout.root)?;
        Ok(layout)
    }
    /// The layout of a directory that may exist, without creating anything.
    pub fn at(root: &Path) -> std::io::Result<Layout> {
        Ok(Layout { root: std::path::absolute(root)? })
    }
    /// The absolute path of the state directory.
    pub fn root(&self) -> &Path {
        &self.root
    }
    /// Whether a file is in the state directory, and so uses the node's own disk.
    pub(crate) fn contains(&self, file: &Path) -> bool {
        file.starts_with(&self.root)
    }
    /// The directory of the image cache.
    pub fn images(&self) -> PathBuf {
        self.root.join("images")
    }

    /// The disk on which guests of this image are based.
    pub fn base(&self, image: &ImageRef) -> PathBuf {
        if needs_conversion(image) {
            self.images().join(format!("{}-disk", image.sha256))
        } else {
            self.images().join(&image.sha256)
        }
    }

    /// The parent of the volumes' directories.
    pub fn volumes(&self) -> PathBuf {
        self.root.join("volumes")
    }
    /// One volume's directory.
    pub fn volume(&self, id: VolumeId) -> PathBuf {
        self.volumes().join(id.to_string())
    }
    /// Whether a volume's data is here.
    pub fn has_volume(&self, id: VolumeId) -> bool {
        crate::layers::has_data(&self.volume(id))
    }
    /// The file of a flat volume. Only [`Layers`](crate::Layers) knows whether it is the volume's data.
    pub fn volume_disk(&self, id: VolumeId) -> PathBuf {
        self.volume(id).join("disk.qcow2")
    }
    /// The limits of a volume.
    pub fn volume_limits(&self, id: VolumeId) -> Result<BTreeMap<String, u64>> {
        Ok(files::read(&self.volume(id).join(LIMITS))?.unwrap_or_default())
    }
    /// The export record of a local volume, if it is exported.
    pub(crate) fn export_record(&self, id: VolumeId) -> Result<Option<ExportRecord>> {
        files::read(&self.volume(id).join(EXPORT_RECORD))
    }
    pub(crate) fn write_export_record(&self, id: VolumeId, record: &ExportRecord) -> Result<()> {
        files::write(&self.volume(id).join(EXPORT_RECORD), record).context("cannot record the export of a volume")
    }
    pub(crate) fn remove_export_record(&self, id: VolumeId) -> Result<()> {
        remove_if_exists(&self.volume(id).join(EXPORT_RECORD)).context("cannot remove the export record of a volume")
    }
    /// The attachment of a remote volume; `None` if there is none with this id.
    pub(crate) fn remote_volume(&self, id: VolumeId) -> Result<Option<RemoteVolume>> {
        files::read(&self.volume(id).join(REMOTE_RECORD))
    }
    /// The recorded attachment epoch of a remote volume.
    pub fn recorded_epoch(&self, id: VolumeId) -> Result<Option<u64>> {
        Ok(self.remote_volume(id)?.map(|remote| remote.attachment_epoch))
    }

    /// Whether a local guest uses this volume through another node's export.
    pub fn is_on_another_node(&self, id: VolumeId) -> Result<bool> {
        Ok(self.remote_volume(id)?.is_some_and(|remote| matches!(remote.location, RemoteLocation::Export { .. })))
    }

    /// Records the attachment of a remote volume.
    pub fn write_remote_volume(&self, volume: &Volume) -> Result<()> {
        let Some(remote) = RemoteVolume::of(volume) else { return Ok(()) };
        if self.remote_volume(volume.id).is_ok_and(|stored| stored.as_ref() == Some(&remote)) {
            return Ok(());
        }
        let stored = std::fs::create_dir_all(self.volume(volume.id));
        let stored = stored.and_then(|()| files::write(&self.volume(volume.id).join(REMOTE_RECORD), &remote));
        stored.context("cannot record the location of a volume")
    }
    /// Removes the record of a remote volume that no local guest uses any more. Does not affect a local volume.
    pub fn remove_remote_volume(&self, id: VolumeId) -> Result<()> {
        if self.remote_volume(id).is_ok_and(|stored| stored.is_none()) {
            return Ok(());
        }
        let gone = match self.has_volume(id) {
            // Its data has since migrated to this node.
            true => std::fs::remove_file(self.volume(id).join(REMOTE_RECORD)),
            false => std::fs::remove_dir_all(self.volume(id)),
        };
        gone.context("cannot remove the record of a volume")
    }
    /// Whether a volume is encrypted.
    pub fn is_encrypted(&self, id: VolumeId) -> bool {
        self.volume(id).join(ENCRYPTED).exists()
    }
    /// Whether a volume is read-only for its guest.
    pub fn is_read_only(&self, id: VolumeId) -> bool {
        self.volume(id).join(READ_ONLY).exists()
    }
    /// Stores an existing volume's limits, and whether it is encrypted and read-only.
    pub(crate) fn write_volume_limits(&self, volume: &Volume) -> Result<()> {
        let dir = self.volume(volume.id);
        for (name, is_so) in [(ENCRYPTED, volume.encryption.is_some()), (READ_ONLY, volume.is_read_only)] {
            let mark = dir.join(name);
            let stored = match (is_so, mark.exists()) {
                (true, false) => write_atomic(&mark, &[]),
                (false, true) => std::fs::remove_file(&mark),
                (true, true) | (false, false) => Ok(()),
            };
            stored.context(&format!("cannot record whether a volume is {name}"))?;
        }
        if self.volume_limits(volume.id).is_ok_and(|stored| stored == volume.limits) {
            return Ok(());
        }
        files::write(&dir.join(LIMITS), &volume.limits).context("cannot store the limits of a volume")
    }
    /// The volumes that guests on other nodes use.
    pub fn list_exported_volumes(&self) -> std::io::Result<Vec<VolumeId>> {
        let mut found = self.all_volumes()?;
        found.retain(|id| self.volume(*id).join(EXPORT_RECORD).exists());
        Ok(found)
    }
    /// The volumes whose data is here.
    pub fn all_volumes(&self) -> std::io::Result<Vec<VolumeId>> {
        let mut found: Vec<VolumeId> = ids_in(&self.volumes())?;
        found.retain(|id| self.has_volume(*id));
        Ok(found)
    }
}
