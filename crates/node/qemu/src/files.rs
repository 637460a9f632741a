//! Files that a crash leaves in either their old or their new version, and OS errors as driver errors.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::str::FromStr;

use driver::DriverError;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Makes `path` readable only by its owner: it contains guests' disks and user data.
pub fn private(path: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o700))
}

/// Reads a JSON file; `None` if it does not exist.
pub fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, DriverError> {
    match std::fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(|error| DriverError::Failed(format!("{} is damaged: {error}", path.display()))),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error(&format!("cannot read {}", path.display()), &error)),
    }
}

/// Writes a JSON file as [`write_atomic`] does.
pub fn write<T: Serialize>(path: &Path, value: &T) -> std::io::Result<()> {
    write_atomic(path, &serde_json::to_vec(value).expect("strings and numbers serialize to JSON"))
}

/// Writes a file so that after a crash it holds its old content or the new one.
pub fn write_atomic(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let fresh = path.with_extension("new");
    let mut file = File::create(&fresh)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    rename_synced(&fresh, path)
}

/// Removes a file durably, if it exists.
pub fn remove_synced(path: &Path) -> Result<(), DriverError> {
    let removed = match std::fs::remove_file(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        removed => removed.and_then(|()| path.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())),
    };
    removed.map_err(|error| io_error(&format!("cannot remove {}", path.display()), &error))
}

/// Renames within one directory, durably.
pub fn rename_synced(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::rename(from, to)?;
    if let Some(parent) = to.parent() {
        File::open(parent)?.sync_all()?;
    }
    Ok(())
}

/// Converts an OS error to a driver error. A full disk is not retryable on this node.
pub fn io_error(context: &str, error: &std::io::Error) -> DriverError {
    if matches!(error.kind(), std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded) {
        return DriverError::Refused(format!("{context}: no space left on the node's disk"));
    }
    DriverError::Failed(format!("{context}: {error}"))
}

/// Runs `work`, which blocks, on a thread of its own.
pub async fn off_thread<T: Send + 'static>(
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

/// Removes a file, if it exists.
pub fn remove_if_exists(path: &Path) -> std::io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// The ids that name entries of `dir`, sorted.
pub fn ids_in<Id: FromStr + Ord>(dir: &Path) -> std::io::Result<Vec<Id>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        found.extend(entry?.file_name().to_str().and_then(|name| name.parse().ok()));
    }
    found.sort();
    Ok(found)
}

/// The error for a path that cannot be passed to QEMU.
pub fn path_not_utf8() -> DriverError {
    DriverError::Refused("the state directory's path is not UTF-8".into())
}

/// The error for a program that could not be started.
pub fn spawn_error(program: &Path, error: &std::io::Error) -> DriverError {
    if error.kind() == std::io::ErrorKind::NotFound {
        return DriverError::Refused(format!("{} is not installed on this node", program.display()));
    }
    io_error(&format!("cannot start {}", program.display()), error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_named_and_not_tried_again() {
        let full = std::io::Error::from(std::io::ErrorKind::StorageFull);
        assert_eq!(
            io_error("cannot copy", &full),
            DriverError::Refused("cannot copy: no space left on the node's disk".into())
        );
    }
}
