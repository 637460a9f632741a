//! The directory of an NFS pool, verified to be the mounted share.
//!
//! All access goes through one descriptor of the directory, never through its path. So nothing is read or written beneath a
//! mount that disappears during an operation, and a missing mount never looks like a missing volume.

use std::fs::{DirBuilder, File, Permissions};
use std::io::{ErrorKind, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use driver::pool::{PoolSpace, is_marker};
use driver::{FailureCode, VolumeId};
use qemu::{Context, Result, refused};
use rustix::fs::{Mode, OFlags};

use crate::layers::{TOP_MODE, has_data};

const MARKER: &str = "mainstay-pool";
const VOLUMES: &str = "volumes";
const IMAGES: &str = "images";
/// Mount options that can lose writes, hide another node's changes, or hide its locks.
const UNSAFE_OPTIONS: [&str; 8] =
    ["ro", "soft", "softerr", "nocto", "nolock", "local_lock=all", "local_lock=flock", "local_lock=posix"];

/// An open share.
pub(crate) struct Share {
    dir: File,
    /// Identifies the share on every node.
    pub(crate) marker: String,
}

impl Share {
    /// Opens the share of the pool `name` at `path`. `known` is the marker that this node has found before; an older one
    /// replaces it. An NFS share that is used for the first time gets the marker `new`.
    pub(crate) fn open(name: &str, path: &Path, known: Option<&str>, new: Option<&str>) -> Result<Share> {
        let shown = path.display();
        let cannot = |error: std::io::Error| refused!("cannot open {shown}: {error}");
        let dir = open_dir(path).map_err(cannot)?;
        let root = path_of(&dir);
        let options = nfs_options(&dir).map_err(cannot)?;
        let device = |path: &Path| std::fs::metadata(path).map(|metadata| metadata.dev()).map_err(cannot);
        let unmounted = || refused!("no NFS share is mounted at {shown}: mount it");
        if options.is_none() && device(&root)? == device(&root.join(".."))? {
            return Err(unmounted());
        }
        if let Some(option) = options.as_deref().and_then(unsafe_option) {
            return Err(refused!("{shown} is mounted with the option {option}, which is unsafe: mount it without"));
        }
        let file = root.join(MARKER);
        if let Some(new) = new.filter(|_| options.is_some() && known.is_none())
            && !file.try_exists().map_err(cannot)?
        {
            initialize(&root, name, new).map_err(|error| {
                refused!("cannot write to {shown}: {error}; with root_squash, the anonymous user must own it")
            })?;
        }
        let text = match std::fs::read_to_string(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound && options.is_none() => return Err(unmounted()),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err(refused!(StorageBackendFailed, "{shown} lacks the file {MARKER}: mount the pool's share"));
            }
            text => text.map_err(cannot)?,
        };
        let (owner, marker) = text.trim().split_once(' ').unwrap_or_default();
        if !is_marker(marker) {
            return Err(refused!("{shown}/{MARKER} is damaged: restore it"));
        }
        if owner != name {
            return Err(refused!(
                StorageBackendFailed,
                "{shown} belongs to the pool {owner}: use that name, or mount another share"
            ));
        }
        if known.is_some_and(|known| known < marker) {
            return Err(refused!(StorageBackendFailed, "{shown} is another share than before: mount the pool's share"));
        }
        // Opening a directory discards cached names, which another node may have changed.
        open_dir(&root.join(VOLUMES)).context(&format!("cannot open {shown}/{VOLUMES}"))?;
        Ok(Share { dir, marker: marker.to_owned() })
    }

    pub(crate) fn space(&self) -> Result<PoolSpace> {
        let found = rustix::fs::fstatvfs(&self.dir)
            .map_err(std::io::Error::from)
            .context_as(FailureCode::StorageBackendFailed, "cannot measure the pool")?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        Ok(PoolSpace { total_bytes: bytes(found.f_blocks), free_bytes: bytes(found.f_bavail) })
    }

    /// The parent of the volumes' directories. The path is valid while this is open, also for the agent's tools.
    pub(super) fn volumes_dir(&self) -> PathBuf {
        path_of(&self.dir).join(VOLUMES)
    }

    pub(super) fn images_dir(&self) -> PathBuf {
        path_of(&self.dir).join(IMAGES)
    }

    /// The volumes that have data.
    pub(crate) fn volumes(&self) -> Result<Vec<VolumeId>> {
        let dir = self.volumes_dir();
        let mut found: Vec<VolumeId> =
            qemu::files::ids_in(&dir).context_as(FailureCode::StorageBackendFailed, "cannot list the pool")?;
        found.retain(|id| has_data(&dir.join(id.to_string())));
        Ok(found)
    }
}

pub(super) fn open_dir(path: &Path) -> std::io::Result<File> {
    Ok(rustix::fs::open(path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?.into())
}

/// Creates a directory that only the agents' user can enter, unless it exists.
pub(super) fn create_dir(path: &Path) -> std::io::Result<()> {
    unless_exists(DirBuilder::new().mode(0o700).create(path))
}

/// Creates an empty file that a process of any user can write to through its descriptor.
pub(super) fn create_file(path: &Path) -> std::io::Result<()> {
    File::create(path)?.set_permissions(Permissions::from_mode(TOP_MODE))
}

pub(super) fn unless_exists(created: std::io::Result<()>) -> std::io::Result<()> {
    created.or_else(|error| if error.kind() == ErrorKind::AlreadyExists { Ok(()) } else { Err(error) })
}

fn path_of(dir: &File) -> PathBuf {
    format!("/proc/{}/fd/{}", std::process::id(), dir.as_raw_fd()).into()
}

/// Of several nodes that do this at once, the first one's marker stays.
fn initialize(root: &Path, name: &str, marker: &str) -> std::io::Result<()> {
    create_dir(&root.join(VOLUMES))?;
    let fresh = root.join(format!("{MARKER}.{marker}.new"));
    let linked = File::create(&fresh).and_then(|mut file| {
        writeln!(file, "{name} {marker}")?;
        file.sync_all()?;
        unless_exists(std::fs::hard_link(&fresh, root.join(MARKER)))
    });
    let _may_not_exist = std::fs::remove_file(&fresh);
    linked
}

/// The options of the mount that contains `dir`; `None` if it is not NFS.
fn nfs_options(dir: &File) -> std::io::Result<Option<String>> {
    let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", dir.as_raw_fd()))?;
    let mount = info.lines().find_map(|line| line.strip_prefix("mnt_id:")).unwrap_or_default();
    Ok(nfs_options_in(&String::from_utf8_lossy(&std::fs::read("/proc/self/mountinfo")?), mount.trim()))
}

fn nfs_options_in(mountinfo: &str, mount: &str) -> Option<String> {
    let line = mountinfo.lines().find(|line| line.split(' ').next() == Some(mount))?;
    let (of_mount, of_file_system) = line.split_once(" - ")?;
    let mut fields = of_file_system.split(' ');
    let (file_system, options) = (fields.next()?, fields.nth(1)?);
    matches!(file_system, "nfs" | "nfs4").then(|| format!("{},{options}", of_mount.split(' ').nth(5).unwrap_or("rw")))
}

fn unsafe_option(options: &str) -> Option<&str> {
    options.split(',').find(|option| UNSAFE_OPTIONS.contains(option))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsafe_mount_options_are_found() {
        let mountinfo = "\
            3 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
            31 3 0:50 / /mnt/a rw,relatime shared:7 - nfs4 filer:/a rw,vers=4.2,hard,softreval,local_lock=none\n\
            32 3 0:51 / /mnt/b rw,relatime - nfs filer:/b rw,vers=3,soft,local_lock=none\n\
            33 3 0:50 / /mnt/c ro,relatime - nfs4 filer:/a rw,vers=4.2,hard,local_lock=none\n";
        let found = |mount| nfs_options_in(mountinfo, mount).map(|options| unsafe_option(&options).map(str::to_owned));
        assert_eq!(["3", "31"].map(found), [None, Some(None)]);
        assert_eq!(["32", "33"].map(found), [Some(Some("soft".to_owned())), Some(Some("ro".to_owned()))]);
    }

    #[test]
    fn directory_without_a_mount_is_refused_and_untouched() {
        let dir = tempfile::tempdir().unwrap();
        let error = Share::open("a", dir.path(), None, Some("1-a")).err().unwrap();
        assert!(error.to_string().contains("no NFS share is mounted"), "{error}");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
