//! The files of a guest's ephemeral and swap disks.
//!
//! Each is a qcow2 file in the guest's directory that appears formatted and complete, by a rename. A resize retains the
//! previous state of each ephemeral disk that it changes in a `.pre-resize` file, which is empty if the resize adds the
//! disk. Swap has no lasting content: it is recreated when its size changes, and a cold migration does not send it.
//!
//! The formatting tools only see new, empty files.

use std::fs::File;
use std::path::{Path, PathBuf};

use driver::local_disk::{FileSystem, LocalDisk};
use driver::{GuestSpec, OutgoingMigration, Power};
use node_storage::{NodeStorage, commit_file};
use qemu::files::{remove_synced, rename_synced, write_atomic};
use qemu::tools::run_tool;
use qemu::{Context, Result, refused};
use tokio::process::Command;

use crate::guest::disk_header;
use crate::layout::{GuestDir, local_disk_files};

const DISK: &str = "qcow2";
const PRE_RESIZE: &str = "pre-resize";
/// The directories of the formatting tools, which a service's `PATH` may lack.
const SYSTEM_DIRS: [&str; 2] = ["/usr/sbin", "/sbin"];

/// The file of a disk.
pub(crate) fn path(dir: &GuestDir, disk: &LocalDisk) -> PathBuf {
    dir.join(&disk.name()).with_extension(DISK)
}

/// The disks whose data a migration transfers, if the guest has this power state meanwhile.
pub(crate) fn transferred(spec: &GuestSpec, power: Power) -> impl Iterator<Item = &LocalDisk> {
    spec.list_file_disks().filter(move |disk| power != Power::Off || !disk.is_swap())
}

/// The export names and files that a cold migration sends.
pub(crate) fn files_to_send(dir: &GuestDir, spec: &GuestSpec, to: &OutgoingMigration) -> Vec<(String, PathBuf)> {
    let file = |disk: &LocalDisk| {
        let (current, retained) = (path(dir, disk), path(dir, disk).with_extension(PRE_RESIZE));
        let file = match std::fs::metadata(&retained) {
            _ if !to.sends_pre_resize_disk => Some(current),
            Ok(found) => (found.len() > 0).then_some(retained),
            // The resize may have failed before it created the disk.
            Err(_) => current.exists().then_some(current),
        };
        Some((disk.name(), file?))
    };
    transferred(spec, Power::Off).filter_map(file).collect()
}

/// The local disks of one guest.
pub(crate) struct LocalDisks<'a> {
    pub(crate) storage: &'a NodeStorage,
    pub(crate) dir: &'a GuestDir,
}

impl LocalDisks<'_> {
    /// Refuses a guest that has lost an ephemeral disk.
    pub(crate) fn check_present(&self, spec: &GuestSpec) -> Result<()> {
        for disk in spec.list_file_disks().filter(|disk| !disk.is_swap()) {
            let file = path(self.dir, disk);
            let is_added_by_resize = std::fs::metadata(file.with_extension(PRE_RESIZE)).is_ok_and(|it| it.len() == 0);
            if !file.exists() && !is_added_by_resize {
                return Err(refused!(
                    EphemeralDiskLost,
                    "its ephemeral disk {} is missing. Shelve and unshelve the server for an empty one",
                    file.display()
                ));
            }
        }
        Ok(())
    }

    /// Creates the missing disks. Those that a migration is about to fill must read as zeros, and are not formatted.
    pub(crate) async fn ensure(&self, spec: &GuestSpec) -> Result<()> {
        let transfer = spec.incoming_migration().filter(|incoming| !incoming.key.is_empty());
        for disk in spec.list_file_disks() {
            let file = path(self.dir, disk);
            if file.exists() {
                continue;
            }
            let fresh = file.with_extension("new");
            if transfer.is_some_and(|incoming| transferred(spec, incoming.power).any(|other| other == disk)) {
                self.storage.img.create_empty(&fresh, disk.bytes()).await?;
            } else {
                let raw = file.with_extension("raw");
                let created = self.create_formatted(disk, &raw, &fresh).await;
                remove_synced(&raw)?;
                created?;
            }
            commit_file(&fresh, &file)?;
        }
        Ok(())
    }

    async fn create_formatted(&self, disk: &LocalDisk, raw: &Path, into: &Path) -> Result<()> {
        let (name, (program, package, options)) = (disk.name(), formatter(disk.file_system));
        let cannot = format!("cannot create the disk {name}");
        let search_path = std::env::var_os("PATH").unwrap_or_default();
        let dirs = std::env::split_paths(&search_path).chain(SYSTEM_DIRS.map(PathBuf::from));
        let found = dirs.map(|dir| dir.join(program)).find(|candidate| candidate.is_file());
        let found = found.ok_or_else(|| refused!("{cannot}: {program} is not installed; install {package}"))?;
        // A tool that outlived a killed agent may still write to the previous file.
        remove_synced(raw)?;
        File::create(raw).and_then(|file| file.set_len(disk.bytes())).context(&cannot)?;
        let output = run_tool(Command::new(found).args(options).arg(&name).arg(raw).env("LC_ALL", "C")).await?;
        if !output.status.success() {
            return Err(driver::DriverError::Refused(qemu::tool_failure(
                &format!("{cannot}: {program}"),
                String::from_utf8_lossy(&output.stderr).trim(),
            )));
        }
        let arguments = ["convert", "-q", "-f", "raw", "-O", "qcow2"];
        self.storage.img.image_tool(&cannot, &arguments, &[raw, into]).await.map(drop)
    }

    /// Adapts the disks of a stopped guest to its new flavor. [`Self::ensure`] then creates the missing ones.
    pub(crate) async fn resize(&self, spec: &GuestSpec) -> Result<()> {
        for disk in spec.list_file_disks().filter(|disk| !disk.is_swap()) {
            let (file, retained) = (path(self.dir, disk), path(self.dir, disk).with_extension(PRE_RESIZE));
            if !file.exists() {
                write_atomic(&retained, b"").context("cannot record a new ephemeral disk")?;
            } else if self.checked_bytes(&file).await? < disk.bytes() {
                let fresh = file.with_extension("new");
                self.storage.copy_idle_file(&file, &fresh).await?;
                commit_file(&fresh, &retained)?;
                self.storage.img.grow_volume(&file, disk.bytes()).await?;
            }
        }
        self.remove_outdated_swap(spec).await
    }

    /// Reverses [`Self::resize`]. `spec` has the previous flavor.
    pub(crate) async fn revert(&self, spec: &GuestSpec) -> Result<()> {
        for retained in self.files_with(PRE_RESIZE)? {
            let (file, cannot) = (retained.with_extension(DISK), "cannot restore a pre-resize ephemeral disk");
            if std::fs::metadata(&retained).context(cannot)?.len() > 0 {
                rename_synced(&retained, &file).context(cannot)?;
            } else {
                remove_synced(&file)?;
                remove_synced(&retained)?;
            }
        }
        self.remove_outdated_swap(spec).await
    }

    /// Deletes the files that a resize has retained.
    pub(crate) fn confirm(&self) -> Result<()> {
        self.files_with(PRE_RESIZE)?.iter().try_for_each(|file| remove_synced(file))
    }

    /// Deletes all disks, for a rebuild.
    pub(crate) fn remove(&self) -> Result<()> {
        self.files()?.iter().try_for_each(|file| remove_synced(file))
    }

    async fn remove_outdated_swap(&self, spec: &GuestSpec) -> Result<()> {
        let file = self.dir.join(FileSystem::Swap.name()).with_extension(DISK);
        let wanted = spec.local_disks.iter().find(|disk| disk.is_swap()).map(LocalDisk::bytes);
        if file.exists() && wanted != Some(self.checked_bytes(&file).await?) {
            remove_synced(&file)?;
        }
        Ok(())
    }

    /// The size of a disk. Refuses one that refers to another file.
    async fn checked_bytes(&self, file: &Path) -> Result<u64> {
        disk_header::check_standalone(file)?;
        self.storage.img.virtual_bytes(file).await
    }

    fn files(&self) -> Result<Vec<PathBuf>> {
        match local_disk_files(self.dir.path()) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
            files => files.context("cannot list the guest's disks"),
        }
    }

    fn files_with(&self, extension: &str) -> Result<Vec<PathBuf>> {
        Ok(self.files()?.into_iter().filter(|file| file.extension().is_some_and(|own| own == extension)).collect())
    }
}

/// The program that creates a file system, its Debian package, and its options up to the label.
fn formatter(file_system: FileSystem) -> (&'static str, &'static str, &'static [&'static str]) {
    // The file reads as zeros, so the journal need not be written.
    const EXT: &[&str] = &["-q", "-F", "-E", "lazy_journal_init=1", "-L"];
    match file_system {
        FileSystem::Ext2 => ("mkfs.ext2", "e2fsprogs", EXT),
        FileSystem::Ext3 => ("mkfs.ext3", "e2fsprogs", EXT),
        FileSystem::Ext4 => ("mkfs.ext4", "e2fsprogs", EXT),
        FileSystem::Xfs => ("mkfs.xfs", "xfsprogs", &["-q", "-f", "-L"]),
        FileSystem::Vfat => ("mkfs.vfat", "dosfstools", &["-n"]),
        FileSystem::Ntfs => ("mkfs.ntfs", "ntfs-3g", &["-q", "-F", "-Q", "-L"]),
        FileSystem::Swap => ("mkswap", "util-linux", &["-L"]),
    }
}

#[cfg(test)]
mod tests {
    use driver::hardware::Bus;

    use super::*;
    use crate::tests_support;

    fn with_disks(ephemeral_mib: Option<u64>, swap_mib: u64) -> GuestSpec {
        let disk = |file_system, mib| LocalDisk { number: 0, mib, file_system, bus: Bus::Virtio };
        let ephemeral = ephemeral_mib.map(|mib| disk(FileSystem::Ext4, mib));
        let local_disks = ephemeral.into_iter().chain([disk(FileSystem::Swap, swap_mib)]).collect();
        GuestSpec { local_disks, ..tests_support::spec() }
    }

    #[tokio::test]
    async fn disks_are_formatted_resized_and_reverted() {
        let state = tempfile::tempdir().unwrap();
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), state.path());
        let guests = tests_support::guests(&world, &state.path().join("node"));
        let (none, small, large) = (with_disks(None, 1), with_disks(Some(8), 1), with_disks(Some(16), 2));
        let dir = guests.layout.guest(small.id);
        std::fs::create_dir_all(dir.path()).unwrap();
        let disks = LocalDisks { storage: &guests.storage, dir: &dir };
        let (ephemeral, swap) = (dir.join("ephemeral0.qcow2"), dir.join("swap.qcow2"));
        let mib = async |file: &Path| guests.storage.img.virtual_bytes(file).await.unwrap() >> 20;
        let contains =
            |file: &Path, text: &[u8]| std::fs::read(file).unwrap().windows(text.len()).any(|part| part == text);

        disks.ensure(&none).await.unwrap();
        disks.resize(&small).await.unwrap();
        disks.ensure(&small).await.unwrap();
        disks.revert(&none).await.unwrap();
        assert_eq!(disks.files().unwrap(), std::slice::from_ref(&swap), "the added disk is removed");

        disks.ensure(&small).await.unwrap();
        assert!(contains(&ephemeral, b"ephemeral0") && contains(&swap, b"SWAPSPACE2"));
        let formatted = std::fs::read(&ephemeral).unwrap();
        for _replay in 0..2 {
            disks.resize(&large).await.unwrap();
            disks.ensure(&large).await.unwrap();
        }
        assert_eq!((mib(&ephemeral).await, mib(&swap).await), (16, 2));
        disks.revert(&small).await.unwrap();
        disks.ensure(&small).await.unwrap();
        assert!(std::fs::read(&ephemeral).unwrap() == formatted && mib(&swap).await == 1);

        disks.resize(&large).await.unwrap();
        disks.confirm().unwrap();
        assert_eq!(disks.files().unwrap(), [ephemeral]);
        disks.remove().unwrap();
        assert!(disks.files().unwrap().is_empty());
    }
}
