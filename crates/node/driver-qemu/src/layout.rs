//! The files of guests in the state directory, beside those of [`node_storage::Layout`]. File names are fixed for
//! compatibility.
//!
//! ```text
//! guests/<id>/guest.json     the record needed to remove the guest; written first, removed last
//! guests/<id>/disk.qcow2     its disk, an overlay on the image, until a volume adopts it
//! guests/<id>/earlier.qcow2  its disk before a resize, until that is confirmed or reverted
//! guests/<id>/rescue.qcow2   its boot disk during a rescue
//! guests/<id>/swap.qcow2     its swap disk; ephemeral0.qcow2 and so on: its ephemeral disks
//! guests/<id>/memory         its memory while it is suspended
//! guests/<id>/arriving.json  the ports of an incoming migration; sent: the epoch of an outgoing one; tls/: their key
//! guests/<id>/config.iso     its config drive
//! guests/<id>/hardware.json  its machine type, CPU model and PCI slots, fixed at its first start
//! guests/<id>/nvram.fd       its UEFI variables
//! guests/<id>/firmware/      with a TPM or Secure Boot: its encrypted variables and TPM state
//! guests/<id>/pinning.json   its dedicated CPUs
//! guests/<id>/affinity.json  with NUMA nodes: the host CPUs of each vCPU
//! guests/<id>/quiesce.json   its recent quiesces, and whether one may have left it frozen or paused
//! guests/<id>/lock           locked by each of its processes
//! guests/<id>/monitor        its QMP socket
//! guests/<id>/console.log    its serial output; older output is in console.log.1
//! guests/<id>/qemu.pipe      QEMU's output, copied to qemu.log and qemu.log.1
//! guests/<id>/start.json     QEMU's version and command line at its latest start
//! retained/<id>/             the lasting files of a destroyed or rebuilt guest, while they are in the recycle bin
//! failed-starts/<id>         the same for a guest's latest failed start, with QEMU's output; it outlives the guest
//! probes/<id>/               the guest of a self-check, while that runs
//! kvm.json                   the result of the KVM test
//! ```

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use driver::GuestId;
use driver::local_disk::LocalDisk;
use qemu::files::ids_in;
use qemu::{Context, Result, files};
use serde::{Deserialize, Serialize};

/// The driver's directory.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    pub(crate) storage: node_storage::Layout,
}

impl Layout {
    pub(crate) fn create(root: &Path) -> std::io::Result<Layout> {
        let layout = Layout { storage: node_storage::Layout::create(root)? };
        std::fs::create_dir_all(layout.guests())?;
        std::fs::create_dir_all(layout.probes())?;
        std::fs::create_dir_all(layout.retained())?;
        Ok(layout)
    }

    /// The layout of a directory that may exist, without creating anything.
    pub(crate) fn at(root: &Path) -> std::io::Result<Layout> {
        Ok(Layout { storage: node_storage::Layout::at(root)? })
    }

    pub(crate) fn root(&self) -> &Path {
        self.storage.root()
    }

    pub(crate) fn guests(&self) -> PathBuf {
        self.root().join("guests")
    }

    pub(crate) fn guest(&self, id: GuestId) -> GuestDir {
        GuestDir { path: self.guests().join(id.to_string()) }
    }

    pub(crate) fn retained(&self) -> PathBuf {
        self.root().join("retained")
    }

    pub(crate) fn retained_guest(&self, id: GuestId) -> GuestDir {
        GuestDir { path: self.retained().join(id.to_string()) }
    }

    /// The destroyed guests whose files are retained.
    pub(crate) fn all_retained(&self) -> Result<Vec<GuestId>> {
        ids_in(&self.retained()).context("cannot list the retained disks")
    }

    /// Whether a guest's boot disk exists.
    pub(crate) fn has_disk(&self, id: GuestId) -> bool {
        let guest = self.guest(id);
        let root = || guest.record().ok().flatten()?.root?.parse().ok();
        let has =
            |volume| self.storage.has_volume(volume) || matches!(self.storage.recorded_epoch(volume), Ok(Some(_)));
        guest.disk().exists() || root().is_some_and(has)
    }

    /// The guests of self-checks, laid out like other guests.
    pub(crate) fn probes(&self) -> PathBuf {
        self.root().join("probes")
    }

    pub(crate) fn probe(&self, id: GuestId) -> GuestDir {
        GuestDir { path: self.probes().join(id.to_string()) }
    }

    /// The guests that have a directory here.
    pub(crate) fn all_guests(&self) -> std::io::Result<Vec<GuestId>> {
        ids_in(&self.guests())
    }

    /// The hashes of the base images of guests and of retained disks.
    pub(crate) fn images_in_use(&self) -> Result<BTreeSet<String>> {
        let guests = self.all_guests().context("cannot list the guests")?;
        let mut used = BTreeSet::new();
        for guest in guests.into_iter().chain(self.all_retained()?) {
            // Its directory may have been renamed since it was listed.
            for dir in [self.guest(guest), self.retained_guest(guest)] {
                used.extend(dir.record()?.map(|record| record.image));
            }
        }
        Ok(used)
    }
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
    pub(crate) fn saved_memory(&self) -> PathBuf {
        self.join("memory")
    }
    /// Whether the guest's next process has to read its memory.
    pub(crate) fn is_suspended(&self) -> bool {
        self.saved_memory().exists()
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
    pub(crate) fn record(&self) -> Result<Option<GuestRecord>> {
        files::read(&self.join("guest.json"))
    }

    pub(crate) fn write_record(&self, record: &GuestRecord) -> Result<()> {
        files::write(&self.join("guest.json"), record).context("cannot record the guest")
    }

    /// Removes everything, the record last, so that an interrupted removal can be retried.
    pub(crate) fn remove(&self) -> std::io::Result<()> {
        if !self.path.try_exists()? {
            return Ok(());
        }
        self.remove_except(|_| false)?;
        std::fs::remove_dir_all(&self.path)
    }

    /// Removes everything but the record and the entries that `stays` selects.
    pub(crate) fn remove_except(&self, stays: impl Fn(&Path) -> bool) -> std::io::Result<()> {
        for entry in std::fs::read_dir(&self.path)? {
            let entry = entry?;
            if stays(&entry.path()) {
                continue;
            }
            if entry.file_type()?.is_dir() {
                std::fs::remove_dir_all(entry.path())?;
            } else if entry.file_name() != "guest.json" {
                std::fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}

/// The files of all local disks in a guest's directory, with any temporary and retained ones.
pub(crate) fn local_disk_files(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let file = entry?.path();
        if file.file_stem().and_then(|stem| stem.to_str()).is_some_and(LocalDisk::is_name) {
            files.push(file);
        }
    }
    Ok(files)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests_support;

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

    #[tokio::test]
    async fn full_disk_loses_only_images_without_guests() {
        let dir = tempfile::tempdir().unwrap();
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let guests = tests_support::guests(&world, dir.path());
        let put = |name: &str| std::fs::write(guests.layout.storage.images().join(name), b"x").unwrap();
        for name in ["aa", "aa.seen", "bb", "bb.seen", "cc-disk", "cc-disk.seen", "dd.part"] {
            put(name);
        }
        let guest = guests.layout.guest(GuestId::random(&world));
        std::fs::create_dir_all(guest.path()).unwrap();
        let ports = Vec::new();
        guest
            .write_record(&GuestRecord { version: 1, name: "a".into(), uid: 5, image: "bb".into(), root: None, ports })
            .unwrap();

        assert_eq!(guests.storage.ensure_free_space(0), Ok(true));
        assert_eq!(std::fs::read_dir(guests.layout.storage.images()).unwrap().count(), 7, "there was enough space");
        assert_eq!(guests.storage.ensure_free_space(u64::MAX), Ok(false));
        let mut left: Vec<_> =
            std::fs::read_dir(guests.layout.storage.images()).unwrap().map(|one| one.unwrap().file_name()).collect();
        left.sort();
        assert_eq!(left, ["bb", "bb.seen", "dd.part"]);
    }
}
