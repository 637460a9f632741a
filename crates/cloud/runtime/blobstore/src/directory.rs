//! The directory of an image service: each has its own, though several processes may share a home.
//!
//! The first uses the root itself, further ones `2`, `3`, … below it. A file lock, not the process's name, decides
//! which process has which directory: so a process started under another name finds the data of the last one. Data in
//! unused directories is moved over, because it would not be read there.
//!
//! Each directory has an id, generated when it is created. A name's records refer to a directory, so the process that
//! has it can tell that they are stale.
//!
//! After a crash at any point, a blob is in one directory or the other, and the next start continues.

use std::fs::{File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use world::World;

/// The maximum number of image services in one home.
const DIRECTORIES_MAX: usize = 64;

const LOCK: &str = "lock";
const ID: &str = "id";
pub(crate) const INCOMING: &str = "incoming";
pub(crate) const BLOBS: &str = "blobs";

/// A directory, locked until this is dropped.
#[derive(Debug)]
pub struct ImageDirectory {
    pub(crate) dir: PathBuf,
    /// Its id, and those of directories that were moved into it.
    pub(crate) disks: Vec<String>,
    _lock: Option<File>,
}

impl ImageDirectory {
    /// Locks the first unused directory below `root`, and moves the data of other unused ones into it.
    ///
    /// Does blocking I/O: for process startup.
    ///
    /// # Errors
    /// If the disk fails, or all directories are locked.
    pub fn acquire(world: &World, root: &Path) -> io::Result<ImageDirectory> {
        let dirs =
            (1..=DIRECTORIES_MAX).map(|number| if number == 1 { root.into() } else { root.join(number.to_string()) });
        let mut directory: Option<ImageDirectory> = None;
        for dir in dirs {
            match &mut directory {
                None => {
                    std::fs::create_dir_all(&dir)?;
                    let Some(lock) = lock(&dir)? else { continue };
                    prepare(&dir)?;
                    directory = Some(ImageDirectory { disks: vec![id(world, &dir)?], dir, _lock: Some(lock) });
                }
                Some(directory) if dir.exists() => directory.adopt(world, &dir)?,
                Some(_) => {}
            }
        }
        directory
            .ok_or_else(|| io::Error::other(format!("{DIRECTORIES_MAX} processes have image directories in this home")))
    }

    /// Uses `dir`, if the caller knows that no other process has it.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn of(world: &World, dir: &Path) -> io::Result<ImageDirectory> {
        prepare(dir)?;
        Ok(ImageDirectory { disks: vec![id(world, dir)?], dir: dir.into(), _lock: None })
    }

    fn adopt(&mut self, world: &World, dir: &Path) -> io::Result<()> {
        let Some(_lock) = lock(dir)? else { return Ok(()) };
        prepare(dir)?;
        for entry in std::fs::read_dir(dir.join(BLOBS))? {
            let entry = entry?;
            std::fs::rename(entry.path(), self.dir.join(BLOBS).join(entry.file_name()))?;
        }
        for dir in [&self.dir, dir] {
            File::open(dir.join(BLOBS))?.sync_all()?;
        }
        self.disks.push(id(world, dir)?);
        Ok(())
    }
}

/// Creates the subdirectories, and removes the partial uploads of an earlier run.
fn prepare(dir: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(dir.join(INCOMING)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    for path in [dir.join(INCOMING), dir.join(BLOBS)] {
        std::fs::create_dir_all(path)?;
    }
    // The new directory entries must be durable before anything below them can be.
    for path in [Some(dir), dir.parent()].into_iter().flatten().filter(|dir| !dir.as_os_str().is_empty()) {
        File::open(path)?.sync_all()?;
    }
    Ok(())
}

fn lock(dir: &Path) -> io::Result<Option<File>> {
    let file = File::options().create(true).write(true).truncate(false).open(dir.join(LOCK))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// The id of a directory; a new one if it has none.
fn id(world: &World, dir: &Path) -> io::Result<String> {
    match std::fs::read_to_string(dir.join(ID)) {
        Ok(id) => return Ok(id.trim().to_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    let id = world::ids::random_uuid(world).to_string();
    let fresh = dir.join(INCOMING).join(ID);
    let mut file = File::create(&fresh)?;
    file.write_all(id.as_bytes())?;
    file.sync_all()?;
    std::fs::rename(fresh, dir.join(ID))?;
    File::open(dir)?.sync_all()?;
    Ok(id)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn directories_are_exclusive_and_unused_ones_merge() {
        world_sim::run(async {
            let (world, home) = (world_sim::world(), tempfile::tempdir().unwrap());
            let root = home.path().join("images");
            let names = |dir: &Path| -> BTreeSet<String> {
                let found = std::fs::read_dir(dir.join("blobs")).unwrap();
                found.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
            };
            // As an earlier release left it.
            std::fs::create_dir_all(root.join("blobs")).unwrap();
            std::fs::write(root.join("blobs/old"), "").unwrap();
            let first = ImageDirectory::acquire(&world, &root).unwrap();
            let second = ImageDirectory::acquire(&world, &root).unwrap();
            assert_ne!(first.disks, second.disks);
            std::fs::write(second.dir.join("blobs/new"), "").unwrap();
            assert_eq!((names(&first.dir), names(&second.dir)), (["old".into()].into(), ["new".into()].into()));
            let left = second.disks.clone();
            drop((first, second));
            let again = ImageDirectory::acquire(&world, &root).unwrap();
            assert_eq!(names(&again.dir), ["new".into(), "old".into()].into());
            assert!(again.disks.contains(&left[0]), "the new owner of a directory knows that its records are stale");
        });
    }
}
