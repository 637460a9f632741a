//! The kernel's interfaces: files below a root directory, and the operations with side effects.

use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use driver::pci::PciAddress;

/// The operations that a directory tree cannot simulate.
pub(crate) trait Kernel: Send + Sync {
    /// Writes an existing sysfs attribute.
    fn write(&self, path: &Path, text: &str) -> io::Result<()>;
    /// Makes a device node accessible only to this user.
    fn set_owner(&self, path: &Path, user: u32) -> io::Result<()>;
    /// Runs a program, and returns its output.
    fn run(&self, program: &str, arguments: &[&str]) -> io::Result<String>;
}

struct Linux;

impl Kernel for Linux {
    fn write(&self, path: &Path, text: &str) -> io::Result<()> {
        File::options().write(true).open(path)?.write_all(text.as_bytes())
    }

    fn set_owner(&self, path: &Path, user: u32) -> io::Result<()> {
        std::fs::set_permissions(path, Permissions::from_mode(0o600))?;
        std::os::unix::fs::chown(path, Some(user), Some(user))
    }

    fn run(&self, program: &str, arguments: &[&str]) -> io::Result<String> {
        let mut command = Command::new(program);
        command.args(arguments).env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").stdin(Stdio::null());
        let output = command.output().map_err(|error| io::Error::other(format!("cannot run {program}: {error}")))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let error = String::from_utf8_lossy(&output.stderr);
        Err(io::Error::other(format!("`{program} {}` failed: {}", arguments.join(" "), error.trim())))
    }
}

/// A host with PCI devices.
#[derive(Clone)]
pub struct Host {
    /// The directory that contains `sys`, `proc` and `dev`.
    pub(crate) root: PathBuf,
    pub(crate) kernel: Arc<dyn Kernel>,
}

impl Host {
    /// The host that this process runs on.
    pub fn local() -> Host {
        Host { root: PathBuf::from("/"), kernel: Arc::new(Linux) }
    }

    pub(crate) fn path(&self, relative: impl AsRef<Path>) -> PathBuf {
        self.root.join(relative)
    }

    /// The sysfs directory of a function.
    pub(crate) fn device(&self, address: PciAddress) -> PathBuf {
        self.path(format!("sys/bus/pci/devices/{address}"))
    }
}

/// The trimmed content of a file; empty if it cannot be read.
pub(crate) fn text(path: impl AsRef<Path>) -> String {
    std::fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned()).unwrap_or_default()
}

/// The sorted names in a directory; none if it cannot be read.
pub(crate) fn names(path: impl AsRef<Path>) -> Vec<String> {
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort_unstable();
    names
}

/// The last component of a symbolic link's target.
pub(crate) fn link_name(path: impl AsRef<Path>) -> Option<String> {
    Some(std::fs::read_link(path).ok()?.file_name()?.to_str()?.to_owned())
}
