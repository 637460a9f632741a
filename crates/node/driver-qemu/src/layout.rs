//! The files of the state directory, written so that a crash leaves either the old or the new version.
//!
//! ```text
//! images/<sha256>            an image, verified; <sha256>.seen says what it looked like then; <sha256>.part is a fetch
//! images/<sha256>-disk       the disk made of an image that guests cannot start from as it came, with the same beside it
//! guests/<id>/guest.json     what must be known to take the guest away again; written first, removed last
//! guests/<id>/disk.qcow2     its disk, over the image
//! guests/<id>/earlier.qcow2  the same before it grew, until the resize is confirmed or reverted
//! guests/<id>/rescue.qcow2   the disk that it starts from while it is rescued
//! guests/<id>/memory         its memory while it is suspended
//! guests/<id>/arriving.json  where it is received while it comes from another node; sent: that it has gone; tls/: the key of the move
//! guests/<id>/config.iso     its config drive
//! guests/<id>/hardware.json  its machine type, processor and the places of its cards, as they were at its first start
//! guests/<id>/nvram.fd       the variables of its UEFI firmware, if it has that
//! guests/<id>/lock           locked by every process of it
//! guests/<id>/monitor        the socket of its QEMU's monitor
//! guests/<id>/console.log    what its serial port said, and before that console.log.1
//! guests/<id>/qemu.pipe      what its QEMU says, on its way to qemu.log and qemu.log.1
//! volumes/<id>/disk.qcow2    the data of a volume, which stands alone; disk.new is being made
//! volumes/<id>/limits.json   its limits by Cinder's names, as they were when a guest got it last
//! volumes/<id>/encrypted     is there if the volume is encrypted, and empty
//! volumes/<id>/read-only     is there if the guest that got it last can only read it, and empty
//! volumes/<id>/pool.json     of a volume whose data is elsewhere: where, and by which attachment a guest has it
//! volumes/<id>/loan.json     of a volume that is lent to another node: by what. Beside it the files of the process that serves it
//! volumes/<id>/tls/          the key of the loan, on both nodes, for QEMU
//! probes/<id>/               a test of KVM by an earlier release; removed
//! kvm.json                   what the test of KVM found
//! ```

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use driver::{DriverError, GuestId, ImageRef, Volume, VolumeId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::images::needs_conversion;
use crate::lend::ExportRecord;
use crate::remote_volume::RemoteVolume;

const LIMITS: &str = "limits.json";
/// The name dates from releases that supported only pools.
const REMOTE_RECORD: &str = "pool.json";
const EXPORT_RECORD: &str = "loan.json";
const ENCRYPTED: &str = "encrypted";
const READ_ONLY: &str = "read-only";

/// The driver's directory.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    root: PathBuf,
}

impl Layout {
    pub(crate) fn create(root: &Path) -> std::io::Result<Layout> {
        let layout = Layout::at(root)?;
        std::fs::create_dir_all(layout.images())?;
        std::fs::create_dir_all(layout.guests())?;
        std::fs::create_dir_all(layout.probes())?;
        std::fs::create_dir_all(layout.volumes())?;
        private(&layout.root)?;
        Ok(layout)
    }
    /// The layout of a directory that may exist, without creating anything.
    pub(crate) fn at(root: &Path) -> std::io::Result<Layout> {
        Ok(Layout { root: std::path::absolute(root)? })
    }
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }
    pub(crate) fn images(&self) -> PathBuf {
        self.root.join("images")
    }
    pub(crate) fn image(&self, sha256: &str) -> PathBuf {
        self.images().join(sha256)
    }
    /// The disk on which guests of this image are based.
    pub(crate) fn base(&self, image: &ImageRef) -> PathBuf {
        if needs_conversion(image) {
            self.images().join(format!("{}-disk", image.sha256))
        } else {
            self.image(&image.sha256)
        }
    }
    pub(crate) fn guests(&self) -> PathBuf {
        self.root.join("guests")
    }
    pub(crate) fn guest(&self, id: GuestId) -> GuestDir {
        GuestDir { path: self.guests().join(id.to_string()) }
    }
    pub(crate) fn volumes(&self) -> PathBuf {
        self.root.join("volumes")
    }
    /// One volume's directory.
    pub(crate) fn volume(&self, id: VolumeId) -> PathBuf {
        self.volumes().join(id.to_string())
    }
    /// The data of a volume.
    pub(crate) fn volume_disk(&self, id: VolumeId) -> PathBuf {
        self.volume(id).join("disk.qcow2")
    }
    /// The limits of a volume.
    pub(crate) fn volume_limits(&self, id: VolumeId) -> Result<BTreeMap<String, u64>, DriverError> {
        Ok(read(&self.volume(id).join(LIMITS))?.unwrap_or_default())
    }
    /// The same directory, as used by the process that exports a volume to other nodes.
    pub(crate) fn exporter_dir(&self, id: VolumeId) -> GuestDir {
        GuestDir { path: self.volume(id) }
    }
    /// The export record of a local volume, if it is exported.
    pub(crate) fn export_record(&self, id: VolumeId) -> Result<Option<ExportRecord>, DriverError> {
        read(&self.volume(id).join(EXPORT_RECORD))
    }
    pub(crate) fn write_export_record(&self, id: VolumeId, record: &ExportRecord) -> Result<(), DriverError> {
        write(&self.volume(id).join(EXPORT_RECORD), record)
            .map_err(|error| io_error("cannot record the export of a volume", &error))
    }
    pub(crate) fn remove_export_record(&self, id: VolumeId) -> Result<(), DriverError> {
        match std::fs::remove_file(self.volume(id).join(EXPORT_RECORD)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(io_error("cannot remove the export record of a volume", &error))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }
    /// The attachment of a remote volume; `None` if there is none with this id.
    pub(crate) fn remote_volume(&self, id: VolumeId) -> Result<Option<RemoteVolume>, DriverError> {
        read(&self.volume(id).join(REMOTE_RECORD))
    }
    /// Records the attachment of a remote volume.
    pub(crate) fn write_remote_volume(&self, volume: &Volume) -> Result<(), DriverError> {
        let Some(remote) = RemoteVolume::of(volume) else { return Ok(()) };
        if self.remote_volume(volume.id).is_ok_and(|stored| stored.as_ref() == Some(&remote)) {
            return Ok(());
        }
        let stored = std::fs::create_dir_all(self.volume(volume.id));
        let stored = stored.and_then(|()| write(&self.volume(volume.id).join(REMOTE_RECORD), &remote));
        stored.map_err(|error| io_error("cannot record the location of a volume", &error))
    }
    /// Removes the record of a remote volume that no local guest uses any more. Does not affect a local volume.
    pub(crate) fn remove_remote_volume(&self, id: VolumeId) -> Result<(), DriverError> {
        if self.remote_volume(id).is_ok_and(|stored| stored.is_none()) {
            return Ok(());
        }
        let gone = match self.volume_disk(id).exists() {
            // Its data has since migrated to this node.
            true => std::fs::remove_file(self.volume(id).join(REMOTE_RECORD)),
            false => std::fs::remove_dir_all(self.volume(id)),
        };
        gone.map_err(|error| io_error("cannot remove the record of a volume", &error))
    }
    /// Whether a volume is encrypted.
    pub(crate) fn is_encrypted(&self, id: VolumeId) -> bool {
        self.volume(id).join(ENCRYPTED).exists()
    }
    /// Whether a volume is read-only for its guest.
    pub(crate) fn is_read_only(&self, id: VolumeId) -> bool {
        self.volume(id).join(READ_ONLY).exists()
    }
    /// Stores an existing volume's limits, and whether it is encrypted and read-only.
    pub(crate) fn write_volume_limits(&self, volume: &Volume) -> Result<(), DriverError> {
        let dir = self.volume(volume.id);
        for (name, is_so) in [(ENCRYPTED, volume.encryption.is_some()), (READ_ONLY, volume.is_read_only)] {
            let mark = dir.join(name);
            let noted = match (is_so, mark.exists()) {
                (true, false) => write_atomic(&mark, &[]),
                (false, true) => std::fs::remove_file(&mark),
                (true, true) | (false, false) => Ok(()),
            };
            noted.map_err(|error| io_error(&format!("cannot record whether a volume is {name}"), &error))?;
        }
        if self.volume_limits(volume.id).is_ok_and(|stored| stored == volume.limits) {
            return Ok(());
        }
        let stored = write(&dir.join(LIMITS), &volume.limits);
        stored.map_err(|error| io_error("cannot store the limits of a volume", &error))
    }
    /// Whether a guest's boot disk exists.
    pub(crate) fn has_disk(&self, id: GuestId) -> bool {
        let guest = self.guest(id);
        let root = || guest.record().ok().flatten()?.root?.parse().ok();
        let has = |volume| {
            self.volume_disk(volume).exists() || self.remote_volume(volume).is_ok_and(|stored| stored.is_some())
        };
        guest.disk().exists() || root().is_some_and(has)
    }
    /// Where earlier releases tested KVM; laid out like guests, but not belonging to any.
    pub(crate) fn probes(&self) -> PathBuf {
        self.root.join("probes")
    }
    pub(crate) fn probe(&self, id: GuestId) -> GuestDir {
        GuestDir { path: self.probes().join(id.to_string()) }
    }
    pub(crate) fn kvm(&self) -> PathBuf {
        self.root.join("kvm.json")
    }

    /// The guests that have a directory here.
    pub(crate) fn all_guests(&self) -> std::io::Result<Vec<GuestId>> {
        ids_in(&self.guests())
    }

    /// The volumes whose data is here.
    pub(crate) fn all_volumes(&self) -> std::io::Result<Vec<VolumeId>> {
        let mut found: Vec<VolumeId> = ids_in(&self.volumes())?;
        found.retain(|id| self.volume_disk(*id).exists());
        Ok(found)
    }

    /// The tests that an earlier release left behind.
    pub(crate) fn all_probes(&self) -> std::io::Result<Vec<GuestId>> {
        ids_in(&self.probes())
    }
}

fn ids_in<Id: FromStr + Ord>(dir: &Path) -> std::io::Result<Vec<Id>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        found.extend(entry?.file_name().to_str().and_then(|name| name.parse().ok()));
    }
    found.sort();
    Ok(found)
}

/// One guest's directory.
#[derive(Clone, Debug)]
pub(crate) struct GuestDir {
    path: PathBuf,
}

impl GuestDir {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
    pub(crate) fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }
    pub(crate) fn disk(&self) -> PathBuf {
        self.join("disk.qcow2")
    }
    pub(crate) fn pre_resize_disk(&self) -> PathBuf {
        self.join("earlier.qcow2")
    }
    pub(crate) fn rescue_disk(&self) -> PathBuf {
        self.join("rescue.qcow2")
    }
    pub(crate) fn config(&self) -> PathBuf {
        self.join("config.iso")
    }
    pub(crate) fn hardware(&self) -> PathBuf {
        self.join("hardware.json")
    }
    pub(crate) fn nvram(&self) -> PathBuf {
        self.join("nvram.fd")
    }
    pub(crate) fn lock(&self) -> PathBuf {
        self.join("lock")
    }

    /// The guest's record; `None` if there is none, in which case none of its ports was ever plugged.
    pub(crate) fn record(&self) -> Result<Option<GuestRecord>, DriverError> {
        read(&self.join("guest.json"))
    }

    pub(crate) fn write_record(&self, record: &GuestRecord) -> Result<(), DriverError> {
        write(&self.join("guest.json"), record).map_err(|error| io_error("cannot record the guest", &error))
    }

    /// Removes everything, the record last, so that an interrupted removal can be retried.
    pub(crate) fn remove(&self) -> std::io::Result<()> {
        let entries = match std::fs::read_dir(&self.path) {
            Ok(entries) => entries,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(error),
        };
        for entry in entries {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                std::fs::remove_dir_all(entry.path())?;
            } else if entry.file_name() != "guest.json" {
                std::fs::remove_file(entry.path())?;
            }
        }
        std::fs::remove_dir_all(&self.path)
    }
}

/// Everything that is needed to remove a guest, even by an agent that has not created it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GuestRecord {
    /// The version of this record's format.
    pub(crate) version: u32,
    /// For operators reading the directory.
    pub(crate) name: String,
    /// The user of its process, which no other guest has.
    pub(crate) uid: u32,
    /// The base image of its disk.
    pub(crate) image: String,
    /// Its boot volume, if it has no local disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) root: Option<String>,
    /// Its ports.
    pub(crate) ports: Vec<PortRecord>,
}

/// A port of a guest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PortRecord {
    pub(crate) network: String,
    pub(crate) port: String,
    /// The MAC address of its NIC; empty in records of an earlier release.
    #[serde(default)]
    pub(crate) mac: String,
    #[serde(default)]
    pub(crate) mtu: u16,
    /// The QEMU device model of its NIC.
    #[serde(default)]
    pub(crate) device: String,
}

/// Makes `path` readable only by its owner: it contains guests' disks and user data.
pub(crate) fn private(path: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o700))
}

/// Reads a JSON file; `None` if it does not exist.
pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, DriverError> {
    match std::fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(|error| DriverError::Failed(format!("{} is damaged: {error}", path.display()))),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error(&format!("cannot read {}", path.display()), &error)),
    }
}

/// Writes a JSON file as [`write_atomic`] does.
pub(crate) fn write<T: Serialize>(path: &Path, value: &T) -> std::io::Result<()> {
    write_atomic(path, &serde_json::to_vec(value).expect("strings and numbers serialize to JSON"))
}

/// Writes a file so that after a crash it holds its old content or the new one.
pub(crate) fn write_atomic(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let fresh = path.with_extension("new");
    let mut file = File::create(&fresh)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    rename_synced(&fresh, path)
}

/// Removes a file durably, if it exists.
pub(crate) fn remove_synced(path: &Path) -> Result<(), DriverError> {
    let removed = match std::fs::remove_file(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        removed => removed.and_then(|()| path.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())),
    };
    removed.map_err(|error| io_error(&format!("cannot remove {}", path.display()), &error))
}

/// Renames within one directory, durably.
pub(crate) fn rename_synced(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::rename(from, to)?;
    if let Some(parent) = to.parent() {
        File::open(parent)?.sync_all()?;
    }
    Ok(())
}

/// Converts an OS error to a driver error. A full disk is not retryable on this node.
pub(crate) fn io_error(context: &str, error: &std::io::Error) -> DriverError {
    if matches!(error.kind(), std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded) {
        return DriverError::Refused(format!("{context}: no space left on the node's disk"));
    }
    DriverError::Failed(format!("{context}: {error}"))
}

/// Runs `work`, which blocks, on a thread of its own.
pub(crate) async fn off_thread<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> Result<T, DriverError> + Send + 'static,
) -> Result<T, DriverError> {
    let (done, answer) = tokio::sync::oneshot::channel();
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || drop(done.send(work())))
        .map_err(|error| io_error("cannot start a thread", &error))?;
    answer.await.unwrap_or_else(|_| Err(DriverError::Failed(format!("the thread that should {name} has panicked"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guest_removal_is_idempotent() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::create(dir.path()).unwrap();
        let spec = crate::tests_support::spec();
        let guest = layout.guest(spec.id);
        assert_eq!(guest.record(), Ok(None));
        std::fs::create_dir_all(guest.path()).unwrap();
        let record =
            GuestRecord { version: 1, name: "a".into(), uid: 5, image: "ab".into(), root: None, ports: vec![] };
        guest.write_record(&record).unwrap();
        std::fs::write(guest.disk(), b"x").unwrap();
        assert_eq!((guest.record(), layout.all_guests().unwrap()), (Ok(Some(record)), vec![spec.id]));
        guest.remove().unwrap();
        guest.remove().unwrap();
        assert_eq!(layout.all_guests().unwrap(), []);
    }

    #[test]
    fn a_full_disk_is_named_and_not_tried_again() {
        let full = std::io::Error::from(std::io::ErrorKind::StorageFull);
        assert_eq!(
            io_error("cannot copy", &full),
            DriverError::Refused("cannot copy: no space left on the node's disk".into())
        );
    }
}
