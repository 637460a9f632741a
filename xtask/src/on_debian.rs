//! Runs a program on Debian's kernel in a virtual machine, to test features that this machine's kernel may lack.
//!
//! The VM has Debian with a node's tools, and two emulated vCPUs. The program's file is its second disk, and the output
//! comes back over the serial line. All its changes are discarded with the VM.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, bail, ensure};

use crate::{paths, run};

/// The Debian packages that this needs on the host.
pub(crate) const PACKAGES: &[&str] = &["e2fsprogs", "mmdebstrap", "qemu-system-x86"];

/// The packages installed in the VM.
const INSTALLED: &str = "linux-image-cloud-amd64,initramfs-tools,zstd,kmod,iproute2,nftables,wireguard-tools";
/// Prefix of the line with the program's exit status.
const ENDED: &str = "the program has ended with ";

/// The VM's init script.
const FIRST: &str = "#!/bin/sh
mount -t tmpfs none /tmp
mkdir -p /run/netns
ip link set lo up
cat /dev/vdb > /tmp/program
chmod +x /tmp/program
/tmp/program \"$@\"
echo \"the program has ended with $?\"
while sleep 9; do :; done
";

/// Makes cargo run its test binaries in the VM. The build must already be done, because it may replace this very
/// executable.
pub(crate) fn runner(command: &mut Command) -> anyhow::Result<()> {
    let own = paths::target().join("debug/xtask");
    let own = own.to_str().context("the path of the target directory is not UTF-8")?;
    command.env("CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER", format!("{own} on-debian"));
    Ok(())
}

/// Runs the program in the VM, and fails if it fails.
pub(crate) fn run(program: &Path, args: &[String]) -> anyhow::Result<()> {
    let machine = Machine::ensure_built()?;
    let mut qemu = run::command("qemu-system-x86_64");
    // Use emulation: under nested virtualisation, a KVM guest may start and then hang.
    qemu.args(["-accel", "tcg,thread=multi", "-cpu", "max", "-smp", "2", "-m", "2048"]);
    qemu.args(["-display", "none", "-nic", "none", "-no-reboot", "-serial", "stdio", "-monitor", "none"]);
    qemu.arg("-kernel").arg(&machine.kernel).arg("-initrd").arg(&machine.initrd);
    for (disk, rest) in [(&*machine.disk, "snapshot=on"), (program, "read-only=on")] {
        let disk = disk.to_str().context("the path of the VM's disk is not UTF-8")?.replace(',', ",,");
        qemu.args(["-drive", &format!("file={disk},format=raw,if=virtio,{rest}")]);
    }
    let first = "root=/dev/vda rw init=/first console=ttyS0 quiet loglevel=1 panic=-1 --";
    qemu.args(["-append", &format!("{first} {}", args.join(" "))]);
    let mut child = qemu.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().context("cannot start the VM")?;
    let serial = child.stdout.take().context("the VM has no serial line")?;
    for line in BufReader::new(serial).lines() {
        let line = line?;
        match line.trim_end().strip_prefix(ENDED) {
            Some(status) => {
                child.kill()?;
                child.wait()?;
                ensure!(status == "0", "{} ended with {status}", program.display());
                return Ok(());
            }
            None => println!("{}", line.trim_end()),
        }
    }
    child.wait()?;
    bail!("the VM exited before {} finished", program.display())
}

struct Machine {
    kernel: PathBuf,
    initrd: PathBuf,
    disk: PathBuf,
}

impl Machine {
    /// Builds the VM's files, unless they were already built by the same code. That takes a minute or two.
    fn ensure_built() -> anyhow::Result<Machine> {
        let dir = paths::target().join("guest/on-debian");
        let machine = Machine { kernel: dir.join("vmlinuz"), initrd: dir.join("initrd"), disk: dir.join("disk") };
        let (complete, recipe) = (dir.join("complete"), include_str!("on_debian.rs"));
        if fs::read_to_string(&complete).is_ok_and(|stored_recipe| stored_recipe == recipe) {
            return Ok(machine);
        }
        ensure!(rustix::process::geteuid().is_root(), "building a root file system requires root: run this with sudo");
        if dir.exists() {
            fs::remove_dir_all(&dir).with_context(|| format!("cannot clear {}", dir.display()))?;
        }
        fs::create_dir_all(&dir)?;
        let root = dir.join("root");
        run::check(
            run::command("mmdebstrap")
                .args(["--quiet", "--variant=minbase", "--dpkgopt=force-unsafe-io"])
                .arg(format!("--include={INSTALLED}"))
                // Unpacking all drivers takes a minute under emulation.
                .arg(
                    "--essential-hook=mkdir -p \"$1\"/etc/initramfs-tools/conf.d; \
                     echo MODULES=list > \"$1\"/etc/initramfs-tools/conf.d/disks; \
                     printf '%s\\n' virtio_pci virtio_blk ext4 > \"$1\"/etc/initramfs-tools/modules",
                )
                .arg("bookworm")
                .arg(&root),
        )?;
        let first = root.join("first");
        fs::write(&first, FIRST)?;
        fs::set_permissions(&first, std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
        for (name, to) in [("vmlinuz-", &machine.kernel), ("initrd.img-", &machine.initrd)] {
            let mut found = fs::read_dir(root.join("boot"))?.flatten();
            let found = found.find(|entry| entry.file_name().to_string_lossy().starts_with(name));
            fs::copy(found.with_context(|| format!("the kernel's package has no {name}*"))?.path(), to)?;
        }
        run::check(
            run::command("mke2fs").args(["-q", "-F", "-t", "ext4", "-d"]).arg(&root).arg(&machine.disk).arg("2G"),
        )?;
        fs::remove_dir_all(&root)?;
        fs::write(complete, recipe)?;
        Ok(machine)
    }
}
