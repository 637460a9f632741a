//! The directory of one volume on a share: its files, its attachment epoch, and QEMU's locks on its data.

use std::fs::{File, Permissions};
use std::io::{ErrorKind, Read};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};

use driver::VolumeId;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use qemu::{Context, Result, refused};

use super::share::{Share, create_dir, open_dir, unless_exists};

pub(super) const DISK: &str = "disk.qcow2";
/// Linux sends some requests, such as `fallocate`, as the calling user, not as the one that has opened the file. With
/// `root_squash`, a file cannot be given to a guest's user. The directories admit only the agent.
const FILE_MODE: u32 = 0o666;
const EPOCH: &str = "epoch";
/// The bytes that QEMU and its tools lock while they may write to a file, and while they forbid others to.
const LOCK_BYTES: [i64; 2] = [101, 201];

/// The latest attachment of a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StoredEpoch {
    pub(crate) number: u64,
    /// Whether the data has since been replaced, so that only a later attachment may use it.
    pub(crate) has_ended: bool,
}

/// The directory of a volume. It may not exist.
pub(crate) struct VolumeDir {
    pub(crate) share: Share,
    path: PathBuf,
}

impl VolumeDir {
    pub(crate) fn open(share: Share, volume: VolumeId) -> Result<VolumeDir> {
        let path = share.volumes_dir().join(volume.to_string());
        // This discards cached names, which another node may have changed.
        ignore_missing(open_dir(&path).map(drop)).context("cannot open the volume in the pool")?;
        Ok(VolumeDir { share, path })
    }

    pub(crate) fn disk(&self) -> PathBuf {
        self.join(DISK)
    }

    pub(crate) fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub(crate) fn has_data(&self) -> Result<bool> {
        self.disk().try_exists().context("cannot inspect the volume in the pool")
    }

    /// Removes the leftovers of earlier attempts to write `target`.
    pub(crate) fn remove_attempts(&self, target: &Path) -> Result<()> {
        let stem = target.file_stem().unwrap_or_default().to_string_lossy();
        self.remove_files(|name| name.starts_with(&*stem) && Path::new(name).extension() == Some("new".as_ref()))
    }

    /// Creates an empty file for an attempt to write `target`, and returns its path. `attempt` is unique, because the tool
    /// of a killed agent may still be writing.
    pub(crate) fn begin(&self, target: &Path, attempt: u64) -> Result<PathBuf> {
        create_dir(&self.path).context("cannot create the volume in the pool")?;
        let stem = target.file_stem().unwrap_or_default().to_string_lossy();
        let fresh = self.join(&format!("{stem}.{attempt:016x}.new"));
        let created = File::create(&fresh).and_then(|file| file.set_permissions(Permissions::from_mode(FILE_MODE)));
        created.context("cannot create the volume in the pool")?;
        Ok(fresh)
    }

    /// Makes `fresh` durable under the name `target`. An existing file stays, unless `replaces`.
    pub(crate) fn commit(&self, fresh: &Path, target: &Path, replaces: bool) -> Result<()> {
        let commit = || {
            File::open(fresh)?.sync_all()?;
            if replaces {
                std::fs::rename(fresh, target)?;
            } else {
                unless_exists(std::fs::hard_link(fresh, target))?;
                std::fs::remove_file(fresh)?;
            }
            open_dir(&self.path)?.sync_all()?;
            open_dir(&self.share.volumes_dir())?.sync_all()
        };
        commit().context("cannot store the volume in the pool")
    }

    pub(crate) fn remove_files(&self, is_unwanted: impl Fn(&str) -> bool) -> Result<()> {
        let remove = || {
            for entry in std::fs::read_dir(&self.path)? {
                let entry = entry?;
                if entry.file_name().to_str().is_some_and(&is_unwanted) {
                    ignore_missing(std::fs::remove_file(entry.path()))?;
                }
            }
            Ok(())
        };
        ignore_missing(remove()).context("cannot remove a file from the pool")
    }

    /// The data is removed before its epoch, so it never accepts an earlier attachment.
    pub(crate) fn remove(&self) -> Result<()> {
        let cannot = "cannot remove the volume from the pool";
        ignore_missing(std::fs::remove_file(self.disk())).context(cannot)?;
        // The NFS client renames a removed file that a paused QEMU still has open, and removes it when it is closed.
        self.remove_files(|name| !name.starts_with(".nfs"))?;
        match std::fs::remove_dir_all(&self.path) {
            Err(error) if matches!(error.kind(), ErrorKind::ResourceBusy | ErrorKind::DirectoryNotEmpty) => {}
            removed => ignore_missing(removed).context(cannot)?,
        }
        open_dir(&self.share.volumes_dir()).and_then(|dir| dir.sync_all()).context(cannot)
    }

    /// Whether a process on any node writes to the data, or reads it and allows no writer.
    pub(crate) fn is_in_use(&self) -> Result<bool> {
        let is_locked = || -> std::io::Result<bool> {
            let file = File::options().read(true).write(true).open(self.disk())?;
            for start in LOCK_BYTES {
                let l_type = i16::try_from(libc::F_WRLCK).map_err(std::io::Error::other)?;
                let mut lock = libc::flock { l_type, l_whence: 0, l_start: start, l_len: 1, l_pid: 0 };
                // QEMU's locks belong to open file descriptions, whose process id of -1 rustix rejects.
                fcntl(&file, FcntlArg::F_OFD_GETLK(&mut lock))?;
                if i32::from(lock.l_type) != libc::F_UNLCK {
                    return Ok(true);
                }
            }
            Ok(false)
        };
        is_locked().context("cannot query the locks of the volume in the pool")
    }

    pub(crate) fn epoch(&self) -> Result<StoredEpoch> {
        self.raise_epoch(StoredEpoch::default())
    }

    /// Stores `epoch` unless a later one is stored, and returns the stored one.
    pub(crate) fn raise_epoch(&self, epoch: StoredEpoch) -> Result<StoredEpoch> {
        let cannot = "cannot access the attachment epoch in the pool";
        let file = File::options().read(true).write(true).create(true).truncate(false).open(self.join(EPOCH));
        let (mut file, mut text) = (file.context(cannot)?, String::new());
        // The lock excludes other nodes, and makes the NFS client discard its cache of the file.
        file.lock().and_then(|()| file.read_to_string(&mut text)).context(cannot)?;
        let stored = parse(&text).ok_or_else(|| refused!("the volume is damaged: its attachment epoch is invalid"))?;
        if stored < epoch {
            // One sector of constant length is written atomically.
            let text = format!("{:020} {}\n", epoch.number, u8::from(epoch.has_ended));
            file.write_all_at(text.as_bytes(), 0).and_then(|()| file.sync_all()).context(cannot)?;
        }
        // A child process that is being started may still have the descriptor.
        file.unlock().context(cannot)?;
        Ok(stored.max(epoch))
    }
}

fn parse(text: &str) -> Option<StoredEpoch> {
    if text.is_empty() {
        return Some(StoredEpoch::default());
    }
    let (number, has_ended) = text.trim().split_once(' ')?;
    Some(StoredEpoch { number: number.parse().ok()?, has_ended: has_ended != "0" })
}

fn ignore_missing(result: std::io::Result<()>) -> std::io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
