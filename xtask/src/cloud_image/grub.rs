//! Installs GRUB for BIOS and UEFI into a disk image file.

use std::fs::{self, File};
use std::io::{Seek, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use anyhow::Context;

use super::{SECTOR, check, text};

/// The UEFI boot loader, relative to the root.
pub(super) const EFI: &str = "boot/grub/bootx64.efi";

const MODULES: &[&str] =
    &["part_gpt", "ext2", "normal", "linux", "search", "search_label", "configfile", "serial", "terminal", "echo"];
/// Size of the BIOS boot code in the first sector; the rest belongs to the partition table.
const BOOT_CODE: usize = 440;
/// Offset in the first sector of the core image's start sector.
const CORE_AT: u64 = 0x5c;
/// Offset in the core image's first sector of the sector number of its remainder.
const REST_AT: u64 = 0x1f4;

/// Writes the menu and both boot loaders below `root`. Returns the BIOS core image.
pub(super) fn install(root: &Path) -> anyhow::Result<PathBuf> {
    let kernel = kernel(root)?;
    let initrd = kernel.replacen("vmlinuz", "initrd.img", 1);
    let dir = root.join("boot/grub");
    fs::create_dir_all(&dir)?;
    let menu = format!(
        "serial --unit=0 --speed=115200\n\
         terminal_input console serial\n\
         terminal_output console serial\n\
         set timeout=0\n\
         menuentry 'Debian GNU/Linux' {{\n  \
           linux /boot/{kernel} root=LABEL=root ro console=tty0 console=ttyS0,115200 consoleblank=0\n  \
           initrd /boot/{initrd}\n\
         }}\n"
    );
    fs::write(dir.join("grub.cfg"), menu)?;
    fs::write(dir.join("early.cfg"), "search.fs_label root root\nset prefix=($root)/boot/grub\n")?;
    check("cp", &["-r", text(&root.join("usr/lib/grub/i386-pc"))?, text(&dir)?])?;
    let make = |format: &str, out: &str, own: &str| {
        let out = format!("/{out}");
        let args = ["grub-mkimage", "-O", format, "-p", "/boot/grub", "-c", "/boot/grub/early.cfg", "-o", &out, own];
        check("chroot", &[&[text(root)?], &args[..], MODULES].concat())
    };
    make("i386-pc", "boot/grub/core.img", "biosdisk")?;
    make("x86_64-efi", EFI, "fat")?;
    Ok(dir.join("core.img"))
}

/// The file name of the newest kernel.
fn kernel(root: &Path) -> anyhow::Result<String> {
    let names = fs::read_dir(root.join("boot"))?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    names.filter(|name| name.starts_with("vmlinuz-")).max().context("no kernel was installed")
}

/// Does the job of `grub-bios-setup` on a file instead of a device: patches the core image's location into the first
/// sector, and the location of its remainder into the core's first sector. Both are sector numbers.
pub(super) fn make_bootable(disk: &Path, root: &Path, core: &Path, first_sector: u64) -> anyhow::Result<()> {
    let boot = fs::read(root.join("usr/lib/grub/i386-pc/boot.img"))?;
    let code = boot.get(..BOOT_CODE).context("GRUB's first sector is too short")?;
    let mut disk = File::options().write(true).open(disk)?;
    let mut put = |at: u64, bytes: &[u8]| -> anyhow::Result<()> {
        disk.seek(SeekFrom::Start(at))?;
        disk.write_all(bytes).context("cannot write the boot loader")
    };
    let core_at = first_sector * SECTOR;
    put(0, code)?;
    put(CORE_AT, &first_sector.to_le_bytes())?;
    put(core_at, &fs::read(core)?)?;
    put(core_at + REST_AT, &(first_sector + 1).to_le_bytes())
}
