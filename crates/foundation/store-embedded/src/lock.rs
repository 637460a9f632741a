//! One process per store: a lock that the kernel releases when its holder dies.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{ErrorKind, Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::OpenError;

/// Held while the store is open; released on drop.
#[derive(Debug)]
pub struct Lock {
    file: File,
}

impl Lock {
    /// Acquires the lock of the store at `store`, in an adjacent file that names the holder.
    pub(crate) fn acquire(store: &Path) -> Result<Lock, OpenError> {
        let path = path_of(store);
        let failed = |source| OpenError::Io { path: path.clone(), source };
        let mut options = OpenOptions::new();
        // Not truncated: until the lock is ours, the file describes another holder.
        let mut file =
            options.read(true).write(true).create(true).truncate(false).mode(0o600).open(&path).map_err(failed)?;
        try_lock(&mut file, store)?;
        file.set_len(0).map_err(failed)?;
        file.rewind().map_err(failed)?;
        writeln!(file, "process {}", std::process::id()).map_err(failed)?;
        Ok(Lock { file })
    }

    /// Keeps other processes from opening the store at `store`. Writes nothing, so it works on a full disk. Returns
    /// `None` if the store was never opened.
    ///
    /// # Errors
    /// [`OpenError::InUse`] if the store is open.
    pub fn acquire_existing(store: &Path) -> Result<Option<Lock>, OpenError> {
        let path = path_of(store);
        let mut file = match File::open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(|source| OpenError::Io { path, source })?,
        };
        try_lock(&mut file, store)?;
        Ok(Some(Lock { file }))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough: a child that another thread has just forked shares the lock until its exec.
        let _released_by_the_last_close = self.file.unlock();
    }
}

fn try_lock(file: &mut File, store: &Path) -> Result<(), OpenError> {
    file.try_lock().map_err(|error| match error {
        TryLockError::Error(source) => OpenError::Io { path: path_of(store), source },
        TryLockError::WouldBlock => {
            let mut holder = String::new();
            // The text is only informational, so a read error is ignored.
            let _unreadable = file.read_to_string(&mut holder);
            let holder = if holder.trim().is_empty() { "unknown" } else { holder.trim() }.to_owned();
            OpenError::InUse { store: store.to_path_buf(), lock: path_of(store), holder }
        }
    })
}

fn path_of(store: &Path) -> PathBuf {
    let mut name = store.as_os_str().to_owned();
    name.push(".lock");
    PathBuf::from(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_is_released_despite_an_inherited_descriptor() {
        let dir = tempfile::tempdir().unwrap();
        let store = dir.path().join("cell.db");
        let lock = Lock::acquire(&store).unwrap();
        let _inherited = lock.file.try_clone().unwrap();
        assert!(matches!(Lock::acquire(&store), Err(OpenError::InUse { .. })));
        drop(lock);
        assert!(Lock::acquire(&store).is_ok());
    }
}
