//! The files of the state directory, and how they are written so that a crash leaves either the old or the new version.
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

use crate::elsewhere::Elsewhere;
use crate::images::kept_as_made;
use crate::lend::Lent;

const LIMITS: &str = "limits.json";
/// By this name earlier releases knew pools only.
const ELSEWHERE: &str = "pool.json";
const LOAN: &str = "loan.json";
const SEALED: &str = "encrypted";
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
    /// One that may be there, to be looked at.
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
        if kept_as_made(image) {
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
    /// The same directory, for the process that serves a volume to other nodes.
    pub(crate) fn lender(&self, id: VolumeId) -> GuestDir {
        GuestDir { path: self.volume(id) }
    }
    /// By what a volume of this node is lent, if it is.
    pub(crate) fn lent(&self, id: VolumeId) -> Result<Option<Lent>, DriverError> {
        read(&self.volume(id).join(LOAN))
    }
    pub(crate) fn keep_lent(&self, id: VolumeId, lent: &Lent) -> Result<(), DriverError> {
        write(&self.volume(id).join(LOAN), lent).map_err(|error| failed("cannot note that a volume is lent", &error))
    }
    pub(crate) fn forget_lent(&self, id: VolumeId) -> Result<(), DriverError> {
        match std::fs::remove_file(self.volume(id).join(LOAN)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(failed("cannot note that a volume is not lent any more", &error))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }
    /// By what a guest has a volume whose data is elsewhere; nothing if there is none with this id.
    pub(crate) fn elsewhere(&self, id: VolumeId) -> Result<Option<Elsewhere>, DriverError> {
        read(&self.volume(id).join(ELSEWHERE))
    }
    /// Notes that a guest has a volume whose data is elsewhere.
    pub(crate) fn keep_elsewhere(&self, volume: &Volume) -> Result<(), DriverError> {
        let Some(by) = Elsewhere::of(volume) else { return Ok(()) };
        if self.elsewhere(volume.id).is_ok_and(|kept| kept.as_ref() == Some(&by)) {
            return Ok(());
        }
        let kept = std::fs::create_dir_all(self.volume(volume.id));
        let kept = kept.and_then(|()| write(&self.volume(volume.id).join(ELSEWHERE), &by));
        kept.map_err(|error| failed("cannot note where a volume is", &error))
    }
    /// No guest here has a volume any more. Of one whose data is here nothing changes.
    pub(crate) fn forget_elsewhere(&self, id: VolumeId) -> Result<(), DriverError> {
        if self.elsewhere(id).is_ok_and(|kept| kept.is_none()) {
            return Ok(());
        }
        let gone = match self.volume_disk(id).exists() {
            // It has come here since.
            true => std::fs::remove_file(self.volume(id).join(ELSEWHERE)),
            false => std::fs::remove_dir_all(self.volume(id)),
        };
        gone.map_err(|error| failed("cannot forget a volume", &error))
    }
    /// Whether a volume is encrypted.
    pub(crate) fn is_sealed(&self, id: VolumeId) -> bool {
        self.volume(id).join(SEALED).exists()
    }
    /// Whether its guest can only read a volume.
    pub(crate) fn is_read_only(&self, id: VolumeId) -> bool {
        self.volume(id).join(READ_ONLY).exists()
    }
    /// Keeps the limits of a volume that is there, and whether it is encrypted and read-only.
    pub(crate) fn keep_volume_limits(&self, volume: &Volume) -> Result<(), DriverError> {
        let dir = self.volume(volume.id);
        for (name, is_so) in [(SEALED, volume.encryption.is_some()), (READ_ONLY, volume.is_read_only)] {
            let mark = dir.join(name);
            let noted = match (is_so, mark.exists()) {
                (true, false) => write_whole(&mark, &[]),
                (false, true) => std::fs::remove_file(&mark),
                (true, true) | (false, false) => Ok(()),
            };
            noted.map_err(|error| failed(&format!("cannot note whether a volume is {name}"), &error))?;
        }
        if self.volume_limits(volume.id).is_ok_and(|kept| kept == volume.limits) {
            return Ok(());
        }
        let kept = write(&dir.join(LIMITS), &volume.limits);
        kept.map_err(|error| failed("cannot keep the limits of a volume", &error))
    }
    /// Whether the disk that a guest boots from is there.
    pub(crate) fn has_disk(&self, id: GuestId) -> bool {
        let guest = self.guest(id);
        let root = || guest.record().ok().flatten()?.root?.parse().ok();
        let has = |volume| self.volume_disk(volume).exists() || self.elsewhere(volume).is_ok_and(|kept| kept.is_some());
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

    /// The guests of which something lies here.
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
    pub(crate) fn earlier_disk(&self) -> PathBuf {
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

    /// The record of the guest; `None` if there is none, so that no port of it was ever plugged.
    pub(crate) fn record(&self) -> Result<Option<GuestRecord>, DriverError> {
        read(&self.join("guest.json"))
    }

    pub(crate) fn write_record(&self, record: &GuestRecord) -> Result<(), DriverError> {
        write(&self.join("guest.json"), record).map_err(|error| failed("cannot record the guest", &error))
    }

    /// Removes everything, the record last: until then the guest can still be taken away.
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
    /// Of this record's form.
    pub(crate) version: u32,
    /// For people who read the directory.
    pub(crate) name: String,
    /// The user of its process, which no other guest has.
    pub(crate) uid: u32,
    /// The image under its disk.
    pub(crate) image: String,
    /// The volume that it boots from, if it has no disk of its own.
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
    /// The hardware address of its card; empty: it was written by an earlier release.
    #[serde(default)]
    pub(crate) mac: String,
    #[serde(default)]
    pub(crate) mtu: u16,
    /// How QEMU calls it.
    #[serde(default)]
    pub(crate) device: String,
}

/// Makes `path` readable by its owner alone: guests' disks and user data lie below it.
pub(crate) fn private(path: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o700))
}

/// What a JSON file says; nothing if it is not there.
pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, DriverError> {
    match std::fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(|error| DriverError::Failed(format!("{} is damaged: {error}", path.display()))),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed(&format!("cannot read {}", path.display()), &error)),
    }
}

/// Writes a JSON file as [`write_whole`] does.
pub(crate) fn write<T: Serialize>(path: &Path, what: &T) -> std::io::Result<()> {
    write_whole(path, &serde_json::to_vec(what).expect("plain texts and numbers have a JSON form"))
}

/// Writes a file so that after a crash it holds its old content or the new one.
pub(crate) fn write_whole(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let fresh = path.with_extension("new");
    let mut file = File::create(&fresh)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    rename_synced(&fresh, path)
}

/// Removes a file durably, if it is there.
pub(crate) fn forget(path: &Path) -> Result<(), DriverError> {
    let removed = match std::fs::remove_file(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        removed => removed.and_then(|()| path.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())),
    };
    removed.map_err(|error| failed(&format!("cannot remove {}", path.display()), &error))
}

/// Renames within one directory, durably.
pub(crate) fn rename_synced(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::rename(from, to)?;
    if let Some(parent) = to.parent() {
        File::open(parent)?.sync_all()?;
    }
    Ok(())
}

/// An error of the operating system as the driver's: a full disk is no reason to try again here.
pub(crate) fn failed(what: &str, error: &std::io::Error) -> DriverError {
    if matches!(error.kind(), std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded) {
        return DriverError::Refused(format!("{what}: no space left on the node's disk"));
    }
    DriverError::Failed(format!("{what}: {error}"))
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
        .map_err(|error| failed("cannot start a thread", &error))?;
    answer.await.unwrap_or_else(|_| Err(DriverError::Failed(format!("the thread that should {name} has panicked"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guest_can_be_taken_away_until_its_record_is_gone() {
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
            failed("cannot copy", &full),
            DriverError::Refused("cannot copy: no space left on the node's disk".into())
        );
    }
}
