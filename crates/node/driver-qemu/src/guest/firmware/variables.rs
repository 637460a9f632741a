//! UEFI variables in a LUKS file. Their plaintext and the key reach `qemu-img` only as files in memory.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use command_fds::{CommandFdExt, FdMapping};
use qemu::files::write_atomic;
use qemu::tools::run_tool;
use qemu::{Context, Result, failed, refused};

use super::{NodeFirmware, in_memory};

/// The descriptors of `qemu-img`.
const KEY: &str = "secret,id=key,file=/proc/self/fd/3";
const SOURCE: &str = "/proc/self/fd/4";
const TARGET: &str = "/proc/self/fd/5";
const TIMEOUT: Duration = Duration::from_secs(60);
/// More than a LUKS header with OVMF's variables.
const FILE_BYTES_MAX: u64 = 4 << 20;
/// The attempts to read a file that is being written, and to create one: `qemu-img` benchmarks the CPU, and fails if the
/// clock jumps.
const TRIES_MAX: u32 = 10;
const CLOCK_JUMPED: &str = "accurate CPU usage";

/// Replaces the file at `path` atomically.
pub(super) async fn write(node: &NodeFirmware, path: &Path, key: &str, content: &[u8]) -> Result<()> {
    // The key is random, so key derivation need not slow down guessing.
    let arguments = ["-f", "raw", "-O", "luks", "-o", "key-secret=key,iter-time=10", SOURCE];
    let mut tries = 1;
    let encrypted = loop {
        match convert(node, &arguments, key, content).await {
            Err(error) if tries < TRIES_MAX && error.to_string().contains(CLOCK_JUMPED) => tries += 1,
            result => break result?,
        }
    };
    write_atomic(path, &encrypted).context("cannot write the guest's UEFI variables")
}

/// The variables at one point in time; empty if the file does not exist.
pub(super) async fn read(node: &NodeFirmware, path: &Path, key: &str) -> Result<Vec<u8>> {
    const CANNOT: &str = "cannot read the guest's UEFI variables";
    let file = match File::open(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        opened => opened.context(CANNOT)?,
    };
    let snapshot = || {
        let mut content = vec![0; usize::try_from(file.metadata()?.len().min(FILE_BYTES_MAX)).unwrap_or(0)];
        file.read_exact_at(&mut content, 0).map(|()| content)
    };
    // The firmware recovers from a power failure at any point, but not from a mixture of two versions.
    for _ in 0..TRIES_MAX {
        let encrypted = snapshot().context(CANNOT)?;
        if encrypted == snapshot().context(CANNOT)? {
            qemu::files::off_thread("sync UEFI variables", move || file.sync_data().context(CANNOT)).await?;
            let source = format!("driver=luks,key-secret=key,file.filename={SOURCE}");
            return convert(node, &["-O", "raw", "--image-opts", &source], key, &encrypted).await;
        }
    }
    Err(failed!("{CANNOT}: the guest keeps changing them"))
}

async fn convert(node: &NodeFirmware, arguments: &[&str], key: &str, content: &[u8]) -> Result<Vec<u8>> {
    const CANNOT: &str = "cannot encrypt or decrypt the guest's UEFI variables";
    let mut target = in_memory(&[])?;
    let files = [(in_memory(key.as_bytes())?, 3), (in_memory(content)?, 4), (target.try_clone().context(CANNOT)?, 5)];
    let mut command = std::process::Command::new(&node.qemu_img);
    command.args(["convert", "-q", "--object", KEY]).args(arguments).arg(TARGET).env("LC_ALL", "C");
    let mappings = files.map(|(file, child_fd)| FdMapping { parent_fd: file.into(), child_fd });
    command.fd_mappings(mappings.into()).expect("the numbers differ");
    let mut command = tokio::process::Command::from(command);
    let output = node.world.timeout(TIMEOUT, run_tool(&mut command)).await;
    let output = output.map_err(|_| failed!(StorageBackendFailed, "{CANNOT}: qemu-img does not finish"))??;
    match output.status.code() {
        Some(0) => {}
        Some(_) => {
            return Err(refused!(StorageBackendFailed, "{CANNOT}: {}", String::from_utf8_lossy(&output.stderr).trim()));
        }
        None => return Err(failed!(StorageBackendFailed, "{CANNOT}: qemu-img was killed")),
    }
    let mut converted = Vec::new();
    target.read_to_end(&mut converted).context(CANNOT)?;
    Ok(converted)
}
