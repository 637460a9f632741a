//! Captures: immutable point-in-time states of a volume's stored bytes, from which backups are read.

use std::any::Any;
use std::fs::File;

use driver::Extents;

/// The descriptor number of the first of a disk's files in the tool's process.
pub(crate) const FIRST_TOOL_FD: i32 = 10;

/// How a QEMU tool, such as `qemu-nbd`, opens a disk.
#[derive(Debug, Default)]
pub struct ToolDisk {
    /// The value of `--image-opts`.
    pub options: String,
    /// The files that the tool inherits. Options name them by [`ToolDisk::path_of`] their position.
    pub files: Vec<File>,
    /// Whether the tool runs as the agent's user, to read Ceph's keyring. Only for raw disks, which it does not parse.
    pub needs_credentials: bool,
}

impl ToolDisk {
    /// A qcow2 file without lower layers.
    pub(crate) fn qcow2(file: File) -> ToolDisk {
        let options = format!("driver=qcow2,file.driver=file,file.filename={}", ToolDisk::path_of(0));
        ToolDisk { options, files: vec![file], needs_credentials: false }
    }

    /// The path by which the tool opens the file at this position in [`ToolDisk::files`].
    pub fn path_of(position: usize) -> String {
        format!("/proc/self/fd/{}", position + FIRST_TOOL_FD.unsigned_abs() as usize)
    }
}

/// A capture that is open for reading.
pub struct OpenCapture {
    /// The size of its disk.
    pub bytes: u64,
    /// How to read it.
    pub disk: ToolDisk,
    /// The ranges that may have data. All others read as zeros.
    pub allocated: Extents,
    /// The ranges that may differ from the earlier capture, including discarded ones; `None`: unknown.
    pub changed: Option<Extents>,
    /// Dropped when the reader has ended.
    pub guard: Option<Box<dyn Any + Send + Sync>>,
}
