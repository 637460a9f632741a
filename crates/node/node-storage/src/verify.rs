//! Reads copies back from stable storage, and compares them with their sources.
//!
//! The exit status of `qemu-img` proves little: it writes the last qcow2 tables and flushes when it closes its target, and
//! discards those results. A later `fsync` is no substitute, because Linux reports a failed writeback only once, and then
//! serves the unwritten pages from its cache. So a copy is synced, evicted from the cache, and read by a new process.

use std::fs::File;
use std::path::Path;

use driver::{DriverError, FailureCode};
use qemu::files::off_thread;
use qemu::tools::run_tool;
use qemu::{Context, Result, refused};
use rustix::fs::{Advice, fadvise};
use tokio::process::Command;

use crate::qemu_img::QemuImg;

pub(crate) const DIFFERS: &str = "the copy of the disk differs from the original, or cannot be read";

/// A disk as `qemu-img` names it: a file, a chain of layers or an RBD image.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskName<'a> {
    format: &'a str,
    name: &'a Path,
}

impl<'a> DiskName<'a> {
    pub(crate) fn qcow2(name: &'a Path) -> DiskName<'a> {
        DiskName { format: "qcow2", name }
    }

    pub(crate) fn raw(name: &'a Path) -> DiskName<'a> {
        DiskName { format: "raw", name }
    }
}

impl QemuImg {
    /// Writes a disk that does not change to `into`, durably, and verifies the copy. `options` begin with `-O FORMAT`.
    pub(crate) async fn copy(&self, context: &str, from: DiskName<'_>, options: &[&str], into: &Path) -> Result<()> {
        let arguments = [&["convert", "-q", "-f", from.format], options].concat();
        self.image_tool(context, &arguments, &[from.name, into]).await?;
        // The cache of librbd ends with its process, and OSDs acknowledge only durable writes.
        if !into.to_string_lossy().starts_with("rbd:") {
            sync_and_evict(into).await?;
        }
        self.compare(from, DiskName { format: options[1], name: into }).await
    }

    /// Fails unless two disks have the same content. The larger one may end with zeros.
    pub(crate) async fn compare(&self, original: DiskName<'_>, copy: DiskName<'_>) -> Result<()> {
        let arguments = ["compare", "-q", "-f", original.format, "-F", copy.format];
        let compared = self.image_tool(DIFFERS, &arguments, &[original.name, copy.name]).await;
        compared.map(drop).map_err(|error| error.with_code(FailureCode::StorageBackendFailed))
    }
}

/// Makes a file durable, and its next reader read it from the device or the NFS server.
pub async fn sync_and_evict(path: &Path) -> Result<()> {
    const CANNOT: &str = "cannot sync the copy of the disk";
    let path = path.to_owned();
    let synced = off_thread("sync a copy", move || {
        let file = File::open(path).context(CANNOT)?;
        file.sync_all().context(CANNOT)?;
        fadvise(&file, 0, None, Advice::DontNeed).map_err(std::io::Error::from).context(CANNOT)
    });
    // A repeated sync would succeed without the data.
    synced.await.map_err(|error| DriverError::Refused(error.failure().clone()))
}

/// Fails unless the file `copy` is durable, and has the bytes of `original`.
pub(crate) async fn compare_files(original: &Path, copy: &Path) -> Result<()> {
    sync_and_evict(copy).await?;
    let output = run_tool(Command::new("cmp").args(["--silent", "--"]).args([original, copy])).await?;
    if output.status.success() { Ok(()) } else { Err(refused!(StorageBackendFailed, "{DIFFERS}")) }
}

/// Whether the error output of `qemu-img` says that a qcow2 file lacks its last tables. The tool then still exits with 0.
pub(crate) fn reports_failed_flush(stderr: &str) -> bool {
    stderr.contains("Failed to flush")
}

#[cfg(test)]
mod tests {
    use qemu::tools::Tools;

    use super::*;

    #[tokio::test]
    async fn copy_with_one_wrong_byte_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let [original, copy, twin] = ["original", "copy", "twin"].map(|name| dir.path().join(name));
        let img = QemuImg::of(&Tools::default().resolved());
        let mut data = vec![7; 1 << 20];
        std::fs::write(&original, &data).unwrap();
        std::fs::write(&twin, &data).unwrap();
        img.copy("cannot copy", DiskName::raw(&original), &["-O", "qcow2"], &copy).await.unwrap();
        compare_files(&original, &twin).await.unwrap();

        data[700_000] = 8;
        std::fs::write(&original, &data).unwrap();
        assert!(img.compare(DiskName::raw(&original), DiskName::qcow2(&copy)).await.is_err());
        assert!(compare_files(&original, &twin).await.is_err());
    }

    #[tokio::test]
    async fn failed_final_flush_fails_although_the_tool_succeeds() {
        let dir = tempfile::tempdir().unwrap();
        let [original, copy] = ["original", "copy"].map(|name| dir.path().join(name));
        let img = QemuImg::of(&Tools::default().resolved());
        std::fs::write(&original, vec![7; 1 << 20]).unwrap();
        img.create_empty(&copy, 1 << 20).await.unwrap();
        let fault = "file.driver=blkdebug,file.inject-error.0.event=flush_to_os";
        let target = format!("driver=qcow2,{fault},file.image.filename={}", copy.display());
        let arguments = ["convert", "-n", "-f", "raw", "--target-image-opts", original.to_str().unwrap(), &target];

        let error = img.image_tool("cannot copy", &arguments, &[]).await.unwrap_err();
        assert!(reports_failed_flush(&error.to_string()), "{error}");
    }
}
