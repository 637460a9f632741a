//! A virtual machine with Debian's kernel that runs one program: its files, and its serial line.
//!
//! The VM has no external network, and no init system unless its script starts one. All its changes are discarded with it.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, bail, ensure};

use crate::{paths, run};

/// The Debian packages that this needs on the host.
pub(crate) const PACKAGES: &[&str] = &["e2fsprogs", "mmdebstrap", "qemu-system-x86"];

/// Prefix of the line with the program's exit status.
const ENDED: &str = "the program has ended with ";

/// The contents of a VM.
#[derive(Debug)]
pub(crate) struct Recipe {
    /// The name of its directory.
    pub(crate) name: &'static str,
    /// The Debian release.
    pub(crate) release: &'static str,
    /// The installed packages, including a kernel, separated by commas.
    pub(crate) installed: &'static str,
    /// The size of its root disk, as `mke2fs` reads it.
    pub(crate) disk_size: &'static str,
    /// Shell commands that run as the first process. The status of the last one is the result.
    pub(crate) script: &'static str,
}

/// The files of a VM.
pub(crate) struct DebianVm {
    kernel: PathBuf,
    initrd: PathBuf,
    disk: PathBuf,
}

impl DebianVm {
    /// Builds the VM's files, unless they were already built by the same code. That takes a minute or two.
    pub(crate) fn ensure_built(recipe: &Recipe) -> anyhow::Result<DebianVm> {
        let dir = paths::target().join("guest").join(recipe.name);
        let vm = DebianVm { kernel: dir.join("vmlinuz"), initrd: dir.join("initrd"), disk: dir.join("disk") };
        let (complete, stamp) = (dir.join("complete"), format!("{recipe:?}\n{}", include_str!("debian_vm.rs")));
        if fs::read_to_string(&complete).is_ok_and(|stored| stored == stamp) {
            return Ok(vm);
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
                .arg(format!("--include=initramfs-tools,zstd,kmod,{}", recipe.installed))
                // Unpacking all drivers takes a minute under emulation.
                .arg(
                    "--essential-hook=mkdir -p \"$1\"/etc/initramfs-tools/conf.d; \
                     echo MODULES=list > \"$1\"/etc/initramfs-tools/conf.d/disks; \
                     printf '%s\\n' virtio_pci virtio_blk ext4 > \"$1\"/etc/initramfs-tools/modules",
                )
                .arg(recipe.release)
                .arg(&root),
        )?;
        let first = root.join("first");
        fs::write(&first, format!("#!/bin/sh\n{}echo \"{ENDED}$?\"\nwhile sleep 9; do :; done\n", recipe.script))?;
        fs::set_permissions(&first, std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
        for (name, to) in [("vmlinuz-", &vm.kernel), ("initrd.img-", &vm.initrd)] {
            let mut found = fs::read_dir(root.join("boot"))?.flatten();
            let found = found.find(|entry| entry.file_name().to_string_lossy().starts_with(name));
            fs::copy(found.with_context(|| format!("the kernel's package has no {name}*"))?.path(), to)?;
        }
        make_disk(&root, &vm.disk, recipe.disk_size)?;
        fs::write(complete, stamp)?;
        Ok(vm)
    }

    /// Completes the command line as [`Self::run`] does, for a caller that manages the process itself.
    pub(crate) fn add_options(
        &self,
        qemu: &mut Command,
        kernel_options: &str,
        payload: &Path,
        args: &[String],
    ) -> anyhow::Result<()> {
        qemu.args(["-display", "none", "-nic", "none", "-serial", "stdio", "-monitor", "none"]);
        if !qemu.get_args().any(|argument| argument == "-action") {
            qemu.arg("-no-reboot");
        }
        qemu.arg("-kernel").arg(&self.kernel).arg("-initrd").arg(&self.initrd);
        for (disk, rest) in [(&*self.disk, "snapshot=on"), (payload, "read-only=on")] {
            let disk = disk.to_str().context("the path of the VM's disk is not UTF-8")?.replace(',', ",,");
            qemu.args(["-drive", &format!("file={disk},format=raw,if=virtio,{rest}")]);
        }
        let first = "root=/dev/vda rw init=/first console=ttyS0 quiet loglevel=1 panic=-1";
        qemu.args(["-append", &format!("{first} {kernel_options} -- {}", args.join(" "))]);
        Ok(())
    }

    /// Boots the VM with `qemu`, which already describes its hardware, and prints its output. `payload` is its second
    /// disk, and `args` are the arguments of its script.
    ///
    /// # Errors
    /// If the script fails.
    pub(crate) fn run(
        &self,
        mut qemu: Command,
        kernel_options: &str,
        payload: &Path,
        args: &[String],
    ) -> anyhow::Result<()> {
        self.add_options(&mut qemu, kernel_options, payload, args)?;
        let mut child = qemu.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().context("cannot start the VM")?;
        let serial = child.stdout.take().context("the VM has no serial line")?;
        for line in BufReader::new(serial).split(b'\n') {
            let line = String::from_utf8_lossy(&line?).into_owned();
            match line.trim_end().strip_prefix(ENDED) {
                Some(status) => {
                    child.kill()?;
                    child.wait()?;
                    ensure!(status == "0", "the program in the VM ended with {status}");
                    return Ok(());
                }
                None => println!("{}", line.trim_end()),
            }
        }
        bail!("the VM's QEMU exited before the program finished: {}", child.wait()?)
    }
}

/// Replaces the directory `content` with a disk that has its files.
pub(crate) fn make_disk(content: &Path, disk: &Path, size: &str) -> anyhow::Result<()> {
    run::check(run::command("mke2fs").args(["-q", "-F", "-t", "ext4", "-d"]).arg(content).arg(disk).arg(size))?;
    Ok(fs::remove_dir_all(content)?)
}
