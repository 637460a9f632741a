//! The KVM test: a small guest that runs for a fifth of a second. [`crate::accel`] explains why it is needed.
//!
//! The guest is one boot sector (`probe/guest.S`): long mode, paging, 16 MiB of memory, timer interrupts that wake it from its
//! sleep. It has no files, and ends by itself even if the agent has ended.

use std::fs::File;
use std::io::{Read, Seek, Write};
use std::os::fd::AsRawFd;
use std::path::Path;

use crate::accel::{Accel, KvmStatus};
use crate::error::{Result, io_error};
use crate::launch::Launch;
use crate::process::Exit;
use crate::tools::Tools;

const SECTOR: &[u8; 512] = include_bytes!("probe/guest.bin");
/// Firmware finds no system on a smaller disk.
const DISK_BYTES: u64 = 1 << 20;
/// Its timeout; with KVM it takes half a second.
const SECONDS_MAX: &str = "10";
/// QEMU's exit code if the guest ran to completion.
const PROOF: i32 = 85;
/// The inherited descriptor of the guest's disk.
const DISK_FD: i32 = 3;

impl KvmStatus {
    /// Runs the test as `user` if its result is not known.
    pub async fn probe(&self, tools: &Tools, user: Option<u32>) {
        if !self.needs_probe() {
            return;
        }
        match boot_sector(tools, user, SECTOR, &[], Accel::Kvm, SECONDS_MAX).await {
            Ok((works, output)) => {
                tracing::info!(works, output, "tested whether guests run with KVM");
                // A QEMU that fails without KVM too is broken, and proves nothing about KVM.
                let without_kvm = boot_sector(tools, user, SECTOR, &[], Accel::Tcg, SECONDS_MAX);
                if works || output.is_empty() || without_kvm.await.is_ok_and(|(works, _)| works) {
                    self.record(works);
                }
            }
            Err(error) => tracing::warn!(%error, "cannot test whether guests run with KVM: they run without it"),
        }
    }
}

/// Whether a guest that boots `sector` ran to completion, and QEMU's output.
pub async fn boot_sector(
    tools: &Tools,
    user: Option<u32>,
    sector: &[u8],
    more: &[&str],
    accel: Accel,
    seconds_max: &str,
) -> Result<(bool, String)> {
    let cannot = |error: std::io::Error| io_error("cannot test KVM", &error);
    let file = |name| rustix::fs::memfd_create(name, rustix::fs::MemfdFlags::CLOEXEC).map(File::from);
    let mut disk = file("kvm-test").map_err(|error| cannot(error.into()))?;
    let mut log = file("kvm-test-log").map_err(|error| cannot(error.into()))?;
    disk.write_all(sector).and_then(|()| disk.set_len(DISK_BYTES)).map_err(cannot)?;
    // QEMU rejects a descriptor with more access than it requests.
    let readable = File::open(format!("/proc/self/fd/{}", disk.as_raw_fd())).map_err(cannot)?;
    let drive = format!("if=virtio,format=raw,readonly=on,file=/dev/fdset/{DISK_FD}");
    let qemu = tools.qemu.to_string_lossy();
    let fds = format!("fd={DISK_FD},set={DISK_FD}");
    let bound = ["--signal=KILL", seconds_max, &*qemu];
    let argv = [
        &bound[..],
        &["-machine", "pc", "-nodefaults", "-no-user-config", "-display", "none", "-no-reboot", "-m", "64"],
        &["-accel", accel.name(), "-device", "isa-debug-exit,iobase=0xf4,iosize=4"],
        &["-add-fd", &fds, "-drive", &drive],
        more,
    ];
    let launch = Launch {
        program: Path::new("timeout"),
        argv: argv.concat().into_iter().map(str::to_owned).collect(),
        descriptors: vec![(readable.into(), DISK_FD)],
        log: log.try_clone().map_err(cannot)?.into(),
        groups: Vec::new(),
        user,
        accel,
        background: true,
    };
    let process = launch.spawn().map_err(cannot)?;
    process.ended().await.map_err(cannot)?;
    let works = process.reap() == Exit::Code(PROOF);
    let mut output = String::new();
    log.rewind().and_then(|()| log.read_to_string(&mut output)).map_err(cannot)?;
    Ok((works, output.trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses TCG, which runs guests anywhere; testing KVM on this host is the guest's own purpose.
    #[tokio::test]
    async fn test_guest_proves_a_functional_accelerator() {
        let (tools, user) = (Tools::default(), rustix::process::geteuid().is_root().then_some(2_000_000_000));
        assert_eq!(boot_sector(&tools, user, SECTOR, &[], Accel::Tcg, "300").await, Ok((true, String::new())));
        let (works, _) = boot_sector(&tools, user, SECTOR, &[], Accel::Tcg, "0.001").await.unwrap();
        assert!(!works, "a guest that does not run to completion proves nothing");
    }

    #[test]
    fn boot_sector_matches_its_source() {
        let dir = tempfile::tempdir().unwrap();
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/probe/guest.S");
        let make = "gcc -c -o guest.o \"$0\" && objcopy -O binary -j .text guest.o guest.bin";
        let made = std::process::Command::new("sh").args(["-c", make]).arg(source).current_dir(dir.path()).status();
        assert!(made.unwrap().success());
        assert!(std::fs::read(dir.path().join("guest.bin")).unwrap() == SECTOR, "assemble src/probe/guest.S again");
    }
}
