//! Probes the node for fast I/O paths. Disk paths are tried as a guest's user, for whom `io_uring` may be disabled.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;

use driver::IO_FALLBACKS;
use qemu::accel::Accel;
use qemu::process::Exit;
use qemu::tools::Tools;
use qemu::{DiskIo, Launch};
use rustix::fs::{FallocateFlags, Mode, OFlags};

use crate::guest::hardware::io_profile::HYPER_V_EXTENDED;

pub(super) const VHOST_NET: &str = "/dev/vhost-net";
/// Each probe kills itself after this time, even if the agent has ended.
const TIME_LIMIT: [&str; 2] = ["--signal=KILL", "10"];
const FILE_BYTES: usize = 4096;
const FILE_FD: i32 = 3;
/// Each QEMU reserves thousands of the host's AIO events, and fails to start without them. The kernel's default of 65,536
/// would limit the number of guests.
const AIO_EVENTS_MIN: u64 = 1 << 20;
/// The first QEMU release without a lock for each I/O thread. In such a thread, earlier ones abort or hang when they
/// migrate an encrypted volume or a SCSI disk.
const THREADED_VOLUMES_QEMU_MIN: u64 = 9;

/// The fast I/O paths of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IoSupport {
    /// Whether the kernel moves the packets of virtio NICs.
    pub vhost_net: bool,
    /// The fastest disk access that works in the state directory.
    pub disk_io: DiskIo,
    /// Whether its file system frees the blocks that guests discard.
    pub discard: bool,
    /// Whether volumes and SCSI controllers can use the I/O thread, like local virtio disks.
    pub threaded_volumes: bool,
    /// Whether KVM has the further Hyper-V enlightenments; `None` under TCG.
    pub hyper_v: Option<bool>,
}

impl IoSupport {
    /// Runs the probes. Disks are below `dir`, and guests run as `user`.
    pub(crate) async fn probe(tools: &Tools, dir: &Path, user: Option<u32>, accel: Accel) -> IoSupport {
        let vhost_net = File::options().read(true).write(true).open(VHOST_NET).is_ok();
        let hyper_v = match accel {
            Accel::Kvm => Some(has_hyper_v(tools).await.unwrap_or(false)),
            Accel::Tcg => None,
        };
        let threaded_volumes = tools.version().await.is_ok_and(|(major, ..)| major >= THREADED_VOLUMES_QEMU_MIN);
        let Ok(file) = probe_file(dir) else {
            return IoSupport { vhost_net, threaded_volumes, hyper_v, ..IoSupport::default() };
        };
        let mut disk_io = DiskIo::Buffered;
        for mode in [DiskIo::IoUring, DiskIo::Native, DiskIo::Threads] {
            if (mode != DiskIo::Native || has_aio_events()) && reads(tools, &file, user, mode).await.unwrap_or(false) {
                disk_io = mode;
                break;
            }
        }
        let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        let discard = rustix::fs::fallocate(&file, punch, 0, FILE_BYTES as u64).is_ok();
        IoSupport { vhost_net, disk_io, discard, threaded_volumes, hyper_v }
    }

    /// The names of the paths that guests use.
    pub fn active(&self) -> Vec<&'static str> {
        let all = [
            (self.vhost_net, "vhost-net"),
            (self.disk_io != DiskIo::Buffered, "direct I/O"),
            (self.disk_io == DiskIo::IoUring, "io_uring"),
            (self.disk_io == DiskIo::Native, "Linux AIO"),
            (self.discard, "discard"),
            (self.threaded_volumes, "an I/O thread for volumes"),
            (self.hyper_v == Some(true), "Hyper-V enlightenments"),
        ];
        all.into_iter().filter_map(|(is_active, name)| is_active.then_some(name)).collect()
    }

    /// The missing paths, each with its fallback and its fix.
    pub fn fallbacks(&self) -> Vec<&'static str> {
        let all = [
            (!self.vhost_net, "no vhost-net, so QEMU copies packets (load the module vhost_net)"),
            (self.disk_io == DiskIo::Buffered, "no direct I/O, so disks use the page cache (use ext4 or XFS)"),
            (self.disk_io == DiskIo::Native, "no io_uring, so disks use Linux AIO (set kernel.io_uring_disabled=0)"),
            (self.disk_io == DiskIo::Threads, "no io_uring, so disks use threads (set kernel.io_uring_disabled=0)"),
            (!self.discard, "no discard, so disk files never shrink (use ext4 or XFS)"),
            (!self.threaded_volumes, "no I/O thread for volumes and SCSI disks (install QEMU 9.0 or later)"),
            (self.hyper_v == Some(false), "only basic Hyper-V enlightenments for Windows (update the kernel)"),
        ];
        all.into_iter().filter_map(|(is_missing, text)| is_missing.then_some(text)).collect()
    }

    pub(crate) fn facts(self, facts: &mut BTreeMap<String, String>) {
        for (name, list) in [("io", self.active().join(", ")), (IO_FALLBACKS, self.fallbacks().join("; "))] {
            if !list.is_empty() {
                facts.insert(name.to_owned(), list);
            }
        }
    }
}

/// A file of zeros in `dir` that has no name, and that any user can reopen through its descriptor.
fn probe_file(dir: &Path) -> std::io::Result<File> {
    let path = dir.join("io-probe");
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::TRUNC | OFlags::CLOEXEC;
    let mut file = File::from(rustix::fs::open(&path, flags, Mode::RUSR | Mode::WUSR)?);
    std::fs::remove_file(&path)?;
    file.set_permissions(std::fs::Permissions::from_mode(0o644))?;
    file.write_all(&[0; FILE_BYTES])?;
    Ok(file)
}

fn has_aio_events() -> bool {
    let text = std::fs::read_to_string("/proc/sys/fs/aio-max-nr").unwrap_or_default();
    text.trim().parse::<u64>().is_ok_and(|events| events >= AIO_EVENTS_MIN)
}

/// Whether QEMU's block layer reads `file` in this mode. QEMU 10 falls back to threads by itself, with a warning.
async fn reads(tools: &Tools, file: &File, user: Option<u32>, mode: DiskIo) -> std::io::Result<bool> {
    let (program, path) = (tools.qemu_img.to_string_lossy(), format!("/proc/self/fd/{FILE_FD}"));
    let bench = [&*program, "bench", "-c", "1", "-f", "raw", "-t", "none", "-i", mode.aio(), &path];
    let (output, log) = std::io::pipe()?;
    let launch = Launch {
        program: Path::new("timeout"),
        argv: TIME_LIMIT.into_iter().chain(bench).map(str::to_owned).collect(),
        descriptors: vec![(file.try_clone()?.into(), FILE_FD)],
        log: log.into(),
        groups: Vec::new(),
        user,
        accel: Accel::Tcg,
        background: false,
    };
    let process = launch.spawn()?;
    process.ended().await?;
    Ok(process.reap() == Exit::Code(0) && !std::io::read_to_string(output)?.contains("Unable to use"))
}

/// Whether QEMU creates a vCPU with the further enlightenments.
async fn has_hyper_v(tools: &Tools) -> std::io::Result<bool> {
    let (input, mut writer) = std::io::pipe()?;
    writer.write_all(b"quit\n")?;
    let mut command = tokio::process::Command::new("timeout");
    command.args(TIME_LIMIT).arg(&tools.qemu);
    command.args(["-nodefaults", "-no-user-config", "-display", "none", "-accel", "kvm", "-m", "32", "-S"]);
    command.args(["-monitor", "stdio", "-cpu"]).arg(format!("qemu64,hv-time,hv-vpindex{HYPER_V_EXTENDED}"));
    Ok(command.stdin(input).stdout(Stdio::null()).stderr(Stdio::null()).status().await?.success())
}
