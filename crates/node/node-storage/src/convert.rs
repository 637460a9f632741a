//! Converts an image from another format with a confined `qemu-img`.
//!
//! The file comes from a tenant. So the process has a dedicated user and no way to gain privileges, limits on memory,
//! time and output, and a sandbox with its two files; it dies with the agent. The format is stated, and a file that
//! refers to other files was refused at upload.

use std::fs::File;
use std::io::{Read, Seek};
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use driver::{FailureCode, ImageFormat, ImageRef};
use qemu::accel::Accel;
use qemu::process::Exit;
use qemu::{Launch, Process, Result, Sandbox, io_error, refused, spawn_error};

/// The uid of the process; no guest uses it.
const USER: u32 = 1_999_999_999;
const MEMORY_BYTES_MAX: u64 = 2 << 30;
/// CPU time limit: a base amount, plus one second per this many bytes of disk.
const SECONDS_MAX: u64 = 120;
const BYTES_PER_SECOND: u64 = 8 << 20;
/// The descriptors of its files.
const FROM: i32 = 3;
const INTO: i32 = 4;
/// The signals raised by the CPU time and file size limits.
const TIME_UP: i32 = 24;
const TOO_LARGE: i32 = 25;

/// QEMU's name for a format that must be converted; `None`: guests use the file as it is.
pub(crate) fn driver_of(format: ImageFormat) -> Option<&'static str> {
    match format {
        ImageFormat::Raw | ImageFormat::Qcow2 | ImageFormat::Iso | ImageFormat::Backup => None,
        ImageFormat::Vmdk => Some("vmdk"),
        // Use the size that Hyper-V uses, as the image service does: see there.
        ImageFormat::Vhd => Some("vpc,force_size_calc=current_size"),
        ImageFormat::Vhdx => Some("vhdx"),
        ImageFormat::Vdi => Some("vdi"),
    }
}

/// Whether the image's file must be unpacked or converted before guests can use it.
pub(crate) fn needs_conversion(image: &ImageRef) -> bool {
    image.packed || driver_of(image.format).is_some()
}

/// Writes the disk in `from` to `into`, as qcow2 of at most `max_bytes`.
pub(crate) async fn convert(
    qemu_img: &Path,
    driver: &str,
    virtual_bytes: u64,
    from: &Path,
    into: &Path,
    max_bytes: u64,
) -> Result<()> {
    let cannot =
        |error: std::io::Error| io_error("cannot convert the image", &error).with_code(FailureCode::ImageInvalid);
    let root = rustix::process::geteuid().is_root();
    let input = File::open(from).map_err(cannot)?;
    let output = File::options().read(true).write(true).create(true).truncate(true).open(into).map_err(cannot)?;
    let chown_output = |user: u32| {
        let (user, group) = (rustix::fs::Uid::from_raw(user), rustix::fs::Gid::from_raw(user));
        if root { rustix::fs::fchown(output.as_fd(), Some(user), Some(group)) } else { Ok(()) }
    };
    // Several processes may read one image at once, so it is not chowned. Its directory is closed to other users.
    input.set_permissions(std::fs::Permissions::from_mode(0o644)).map_err(cannot)?;
    chown_output(USER).map_err(|error| cannot(error.into()))?;
    let mut log = rustix::fs::memfd_create("qemu-img", rustix::fs::MemfdFlags::CLOEXEC)
        .map(File::from)
        .map_err(|error| cannot(error.into()))?;
    let seconds = SECONDS_MAX + virtual_bytes / BYTES_PER_SECOND;
    let program = qemu_img.to_string_lossy();
    let argv = [
        // Dies with its parent.
        ["--pdeathsig", "KILL", "prlimit"].map(str::to_owned).to_vec(),
        vec![
            format!("--as={MEMORY_BYTES_MAX}"),
            format!("--cpu={seconds}:{}", seconds + 5),
            format!("--fsize={max_bytes}"),
        ],
        ["--core=0", "--nofile=64", &program, "convert", "--image-opts", "-O", "qcow2"].map(str::to_owned).to_vec(),
        vec![format!("driver={driver},file.driver=file,file.filename=/proc/self/fd/{FROM}")],
        vec![format!("/proc/self/fd/{INTO}")],
    ];
    let launch = Launch {
        program: Path::new("setpriv"),
        argv: argv.concat(),
        descriptors: vec![
            (input.try_clone().map_err(cannot)?.into(), FROM),
            (output.try_clone().map_err(cannot)?.into(), INTO),
        ],
        log: log.try_clone().map_err(cannot)?.into(),
        groups: Vec::new(),
        user: root.then_some(USER),
        accel: Accel::Tcg,
        background: true,
    };
    let sandbox = Sandbox { read: vec![from.to_owned()], write: vec![into.to_owned()], network: false };
    let spawned = launch.spawn_sandboxed(sandbox.prepare(qemu_img).map_err(cannot)?);
    let running = KillOnDrop(spawned.map_err(|error| spawn_error(Path::new("/bin/sh"), &error))?);
    running.0.ended().await.map_err(cannot)?;
    let exit = running.0.reap();
    chown_output(0).map_err(|error| cannot(error.into()))?;
    let mut output = Vec::new();
    log.rewind().and_then(|()| log.read_to_end(&mut output)).map_err(cannot)?;
    let output = String::from_utf8_lossy(&output).trim().to_owned();
    let full = || Err(refused!(NoSpace, "cannot convert the image: no space left on the node's disk"));
    let refused = |why: &str| Err(refused!(ImageInvalid, "cannot convert the image: {why}"));
    match exit {
        Exit::Code(0) if !crate::verify::reports_failed_flush(&output) => Ok(()),
        Exit::Signal(TOO_LARGE) => full(),
        Exit::Signal(TIME_UP) => refused(&format!("it takes more than {seconds} seconds of CPU time")),
        Exit::Code(_) if output.contains("No space left on device") || output.contains("File too large") => full(),
        Exit::Code(127) => {
            Err(refused!(HypervisorStartFailed, "cannot convert the image: {program} is not installed on this node"))
        }
        Exit::Code(_) => refused(&output),
        Exit::Signal(signal) => refused(&format!("qemu-img was ended by signal {signal}")),
        Exit::Unknown => refused("the exit status of qemu-img is unknown"),
    }
}

/// The process, which is killed on drop.
struct KillOnDrop(Process);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // On success it has already exited.
        let _too_late = self.0.kill();
        self.0.reap();
    }
}
