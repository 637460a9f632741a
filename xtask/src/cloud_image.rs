//! Builds a Debian cloud image from Debian's packages alone, with cloud-init as the distribution ships it.
//!
//! The disk is laid out like Debian's own cloud images (GPT, with the root partition last so that it can grow) and
//! boots with BIOS and UEFI. cloud-init and its `ds-identify` are unmodified: they stay disabled on a machine that they
//! do not recognise as a cloud, and the image exists to detect that. Its user is `debian`.
//!
//! No mounts or loop devices are used. It needs root, because the packages expect to be installed by root. The build
//! takes some minutes and is cached for each [`Network`] until `cargo clean`.

pub(crate) mod conventional;
mod grub;

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use ring::digest;

use crate::{paths, run};

/// The Debian packages that the build needs on the host.
pub(crate) const PACKAGES: &[&str] = &["dosfstools", "e2fsprogs", "fdisk", "mmdebstrap", "mtools", "qemu-utils"];

const SUITE: &str = "bookworm";
const MIB: u64 = 1 << 20;
const SECTOR: u64 = 512;
/// Where partitions begin, in MiB. The BIOS boot partition holds GRUB's core.
const BIOS_BOOT_AT: u64 = 1;
const EFI_SYSTEM_AT: u64 = 4;
const ROOT_AT: u64 = 16;

/// Maintenance units that could start in the middle of a test. None is related to cloud-init.
const MASKED: &[&str] = &[
    "apt-daily.timer",
    "apt-daily-upgrade.timer",
    "dpkg-db-backup.timer",
    "e2scrub_all.timer",
    "e2scrub_reap.service",
    "fstrim.timer",
];

/// The disk drivers of a cloud image.
const DRIVERS: &str = "virtio_pci virtio_blk virtio_scsi sd_mod sr_mod ahci ata_piix ext4";

/// The additions to a minimal system that boots and accepts SSH.
struct Contents<'a> {
    /// Separated by commas.
    packages: &'a str,
    /// The modules of the initramfs, separated by spaces. Unpacking all drivers takes a minute under emulation.
    drivers: &'a str,
}

/// The guest's network manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Network {
    /// netplan and systemd-networkd, as in Debian 12 and Ubuntu.
    Netplan,
    /// NetworkManager, as in RHEL and Fedora.
    NetworkManager,
}

impl Network {
    const fn packages(self) -> &'static str {
        match self {
            Network::Netplan => "netplan.io,systemd-resolved",
            Network::NetworkManager => "network-manager",
        }
    }

    /// The default path of its image.
    pub(crate) fn image(self) -> PathBuf {
        let name = match self {
            Network::Netplan => "debian.qcow2",
            Network::NetworkManager => "debian-networkmanager.qcow2",
        };
        paths::root().join("target/guest").join(name)
    }
}

/// Builds the image at `out`, unless it was already built by the same code.
pub(crate) fn build(out: &Path, network: Network) -> anyhow::Result<()> {
    let stamp = out.with_extension("recipe");
    let recipe = format!("{network:?} {}\n", hash_code());
    if out.exists() && fs::read_to_string(&stamp).is_ok_and(|stored_recipe| stored_recipe == recipe) {
        println!("{} is up to date", out.display());
        return Ok(());
    }
    if !rustix::process::geteuid().is_root() {
        bail!("building a root file system requires root: run this with sudo");
    }
    let operation_dir = out.with_extension("work");
    if operation_dir.exists() {
        fs::remove_dir_all(&operation_dir).with_context(|| format!("cannot clear {}", operation_dir.display()))?;
    }
    fs::create_dir_all(&operation_dir)?;
    println!("installing Debian {SUITE} into a directory; this takes some minutes");
    let root = operation_dir.join("root");
    let packages = format!("{},cloud-init,cloud-guest-utils,gdisk,sudo,curl,ca-certificates", network.packages());
    install(&root, &Contents { packages: &packages, drivers: DRIVERS })?;
    configure(&root, network)?;

    println!("writing the disk");
    let disk = operation_dir.join("disk.raw");
    write_disk(&disk, &root)?;
    let fresh = operation_dir.join("image");
    check("qemu-img", &["convert", "-c", "-O", "qcow2", text(&disk)?, text(&fresh)?])?;
    if stamp.exists() {
        fs::remove_file(&stamp)?;
    }
    fs::rename(&fresh, out)?;
    fs::write(&stamp, recipe)?;
    fs::remove_dir_all(&operation_dir)?;
    println!("{}: {} MiB", out.display(), fs::metadata(out)?.len() / MIB);
    Ok(())
}

/// The cache key: this code. New package versions do not justify a rebuild that takes minutes.
fn hash_code() -> String {
    let code = concat!(include_str!("cloud_image.rs"), include_str!("cloud_image/grub.rs"));
    hex::encode(digest::digest(&digest::SHA256, code.as_bytes()))
}

fn install(root: &Path, contents: &Contents<'_>) -> anyhow::Result<()> {
    let base = "systemd-sysv,dbus,udev,linux-image-cloud-amd64,initramfs-tools,zstd";
    let tools = "openssh-server,iproute2,iputils-ping,qemu-guest-agent";
    let loader = "grub-pc-bin,grub-efi-amd64-bin,grub2-common";
    let mut command = run::command("mmdebstrap");
    command.args(["--quiet", "--variant=minbase", "--dpkgopt=force-unsafe-io"]);
    command.arg(format!("--include={},{base},{tools},{loader}", contents.packages));
    for unread in ["doc", "man", "locale"] {
        command.arg(format!("--dpkgopt=path-exclude=/usr/share/{unread}/*"));
    }
    command.arg(format!(
        "--essential-hook=mkdir -p \"$1\"/etc/initramfs-tools/conf.d; \
         echo MODULES=list > \"$1\"/etc/initramfs-tools/conf.d/cloud; \
         printf '%s\\n' {} > \"$1\"/etc/initramfs-tools/modules",
        contents.drivers
    ));
    run::check(command.arg(SUITE).arg(root))
}

/// Generalises the installation: removes the machine's identity, and adds a default network configuration for use until
/// cloud-init replaces it.
fn configure(root: &Path, network: Network) -> anyhow::Result<()> {
    for own in ["etc/resolv.conf", "var/lib/dbus/machine-id"] {
        if root.join(own).symlink_metadata().is_ok() {
            fs::remove_file(root.join(own))?;
        }
    }
    for key in fs::read_dir(root.join("etc/ssh"))? {
        let key = key?;
        if key.file_name().to_string_lossy().starts_with("ssh_host_") {
            fs::remove_file(key.path())?;
        }
    }
    fs::write(root.join("etc/machine-id"), "")?;
    fs::write(root.join("etc/hostname"), "localhost\n")?;
    fs::write(root.join("etc/default/locale"), "LANG=C.UTF-8\n")?;
    let mounts = "LABEL=root / ext4 rw,discard,errors=remount-ro 0 1\nLABEL=ESP /boot/efi vfat umask=0077,nofail 0 2\n";
    fs::write(root.join("etc/fstab"), mounts)?;
    fs::create_dir_all(root.join("boot/efi"))?;
    mask_units(root)?;
    if network == Network::Netplan {
        let default = "network:\n  version: 2\n  ethernets:\n    all:\n      match: {name: \"en*\"}\n      dhcp4: true\n      dhcp6: true\n";
        let at = root.join("etc/netplan/90-default.yaml");
        fs::write(&at, default)?;
        fs::set_permissions(&at, std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
        symlink("../run/systemd/resolve/stub-resolv.conf", root.join("etc/resolv.conf"))?;
    }
    Ok(())
}

fn mask_units(root: &Path) -> anyhow::Result<()> {
    for unit in MASKED {
        let at = root.join("etc/systemd/system").join(unit);
        if at.symlink_metadata().is_err() {
            symlink("/dev/null", at)?;
        }
    }
    Ok(())
}

/// Writes a raw disk that boots the system in `root`.
fn write_disk(disk: &Path, root: &Path) -> anyhow::Result<()> {
    let core = grub::install(root)?;
    partition(disk, root)?;
    grub::make_bootable(disk, root, &core, BIOS_BOOT_AT * MIB / SECTOR)
}

/// Creates the partitioned disk: the populated root file system and the EFI system partition.
fn partition(disk: &Path, root: &Path) -> anyhow::Result<()> {
    let used = run::output(run::command("du").args(["-sm", "--apparent-size"]).arg(root))?;
    let used: u64 = used.split_whitespace().next().and_then(|mib| mib.parse().ok()).context("du printed no number")?;
    // Headroom for file system overhead, and for a first boot on a disk that was not enlarged.
    let root_mib = used * 5 / 4 + 200;
    fs::File::create(disk)?.set_len((ROOT_AT + root_mib + 4) * MIB)?;
    let sectors = |mib: u64| mib * MIB / SECTOR;
    let table = format!(
        "label: gpt\n\
         1: start={}, size={}, type=linux, name=root\n\
         14: start={}, size={}, type=21686148-6449-6E6F-744E-656564454649, name=bios\n\
         15: start={}, size={}, type=uefi, name=esp\n",
        sectors(ROOT_AT),
        sectors(root_mib),
        sectors(BIOS_BOOT_AT),
        sectors(EFI_SYSTEM_AT - BIOS_BOOT_AT),
        sectors(EFI_SYSTEM_AT),
        sectors(ROOT_AT - EFI_SYSTEM_AT),
    );
    let script = disk.with_extension("partitions");
    fs::write(&script, table)?;
    let mut sfdisk = run::command("sfdisk");
    sfdisk.env("PATH", search_path()).arg("--quiet").arg(disk).stdin(fs::File::open(&script)?);
    run::check(&mut sfdisk)?;
    let (offset, size) = (format!("offset={}", ROOT_AT * MIB), format!("{root_mib}M"));
    check("mke2fs", &["-q", "-F", "-t", "ext4", "-L", "root", "-d", text(root)?, "-E", &offset, text(disk)?, &size])?;
    let (start, kib) = (sectors(EFI_SYSTEM_AT).to_string(), ((ROOT_AT - EFI_SYSTEM_AT) * 1024).to_string());
    check("mkfs.vfat", &["-F", "16", "-s", "4", "-n", "ESP", "--offset", &start, text(disk)?, &kib])?;
    let inside = format!("{}@@{}M", text(disk)?, EFI_SYSTEM_AT);
    check("mmd", &["-i", &inside, "::EFI", "::EFI/BOOT"])?;
    check("mcopy", &["-i", &inside, text(&root.join(grub::EFI))?, "::EFI/BOOT/BOOTX64.EFI"])
}

/// Runs a system tool, silently if it succeeds.
fn check(program: &str, args: &[&str]) -> anyhow::Result<()> {
    run::output(run::command(program).args(args).env("PATH", search_path())).map(drop)
}

/// An unprivileged user's `PATH` lacks the sbin directories.
fn search_path() -> String {
    format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default())
}

fn text(path: &Path) -> anyhow::Result<&str> {
    path.to_str().with_context(|| format!("{} is not UTF-8", path.display()))
}
