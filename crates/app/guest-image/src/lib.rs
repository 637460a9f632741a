//! Builds the guest image `tiny`: Debian's cloud kernel, busybox, dropbear and the scripts under `guest/`, as a
//! qcow2 that boots by BIOS.
//!
//! It is a function from three inputs (the files under `guest/`, the versions of a few Debian packages, this code) to
//! one file. A stamp beside the file records the inputs, and nothing is rebuilt while they are unchanged. Intermediate
//! files are in a directory beside the result. Nothing is mounted or installed on the host, and no privilege is needed:
//! owners are written into the filesystem with debugfs.
//!
//! It does not update the host's package lists, does not install [`PACKAGES`], and does not boot the result.

mod archive;
mod command;
mod cpio;
mod disk;
mod modules;
mod packages;
mod stamp;
mod tree;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};

use archive::Archive;
pub use archive::MIRROR_VARIABLE;
use command::run;
use packages::Package;

/// The Debian packages that the host needs to build the image and to boot it.
pub const PACKAGES: &[&str] =
    &["qemu-system-x86", "qemu-utils", "mtools", "syslinux", "syslinux-common", "e2fsprogs", "gzip", "openssh-client"];

/// The files under `guest/`.
const GUEST: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/guest.tar"));

/// The image may not be larger than this, in bytes.
const LIMIT: u64 = 40 << 20;

/// The choice of a kernel.
struct Variant {
    /// The package that depends on it.
    kernel: &'static str,
    /// Further lines of `guest/modules`.
    modules: &'static str,
}

const CLOUD: Variant = Variant { kernel: packages::KERNEL, modules: "" };
const GENERIC: Variant = Variant {
    kernel: "linux-image-amd64",
    modules: "root: crc32c_generic ext4\nroot-other: ahci xhci-pci usb-storage sym53c8xx vmw_pvscsi sr_mod\nbase: igbvf\n",
};

/// Builds the image at `out`, with `*.sha256` beside it in the format of sha256sum, unless it exists and its inputs are
/// unchanged. `progress` receives one line per step.
///
/// An interrupted build leaves the previous image unchanged, and the next call builds again.
///
/// # Errors
/// If a tool or a package is missing, or the disk is full.
pub fn build(out: &Path, progress: &mut dyn FnMut(&str)) -> anyhow::Result<()> {
    build_with(&CLOUD, out, progress)
}

/// The same with Debian's generic kernel, and its drivers for all disk buses and for the virtual functions of `igb` cards.
///
/// # Errors
/// As [`build`].
pub fn build_generic(out: &Path, progress: &mut dyn FnMut(&str)) -> anyhow::Result<()> {
    build_with(&GENERIC, out, progress)
}

fn build_with(variant: &Variant, out: &Path, progress: &mut dyn FnMut(&str)) -> anyhow::Result<()> {
    let parent = out.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::create_dir_all(parent).with_context(|| format!("cannot create {}", parent.display()))?;
    let parent = parent.canonicalize()?;
    // A second builder waits here and then finds the image up to date. The lock is released on return or process exit.
    let lock = fs::File::create(parent.join("lock"))?;
    lock.lock().context("cannot lock the directory of the guest image")?;

    let guest = parent.join("guest");
    remove(&guest)?;
    tar::Archive::new(GUEST).unpack(&guest).with_context(|| format!("cannot write {}", guest.display()))?;
    let archive = Archive::open(&parent.join("apt"), progress)?;
    let packages = packages::resolve(&archive, variant.kernel)?;
    let inputs = stamp::of(&guest, &packages)?;
    if stamp::is_current(out, &inputs)? {
        progress(&format!("{} is up to date", out.display()));
        return Ok(());
    }

    let operation_dir = parent.join("work");
    remove(&operation_dir)?;
    fs::create_dir_all(&operation_dir)?;
    let unpacked = unpack_all(&archive, &packages, &parent.join("debs"), &operation_dir, progress)?;

    progress("writing initramfs and filesystems");
    let kernel = Kernel::find(&unpacked)?;
    let module_list = fs::read_to_string(guest.join("modules")).context("cannot read the list of modules")?;
    let groups = modules::Groups::read(&(module_list + variant.modules), &kernel.modules)?;
    let initrd = operation_dir.join("initrd");
    fs::write(&initrd, initramfs(&guest, &unpacked, &groups)?)?;
    run("gzip", ["-9n".as_ref(), initrd.as_os_str()])?;

    let boot = disk::boot_filesystem(
        &operation_dir,
        &kernel.image,
        &operation_dir.join("initrd.gz"),
        &guest.join("boot/syslinux.cfg"),
    )?;
    let entries = tree::root_filesystem(&guest, &unpacked, &packages, &groups)?;
    let root = disk::root_filesystem(&operation_dir, &entries)?;
    let raw = disk::assemble(&operation_dir, &boot, &root)?;

    progress("compressing");
    let fresh = out.with_extension("qcow2.new");
    run("qemu-img", ["convert", "-c", "-f", "raw", "-O", "qcow2", path(&raw)?, path(&fresh)?])?;
    let bytes = fs::metadata(&fresh)?.len();
    if bytes > LIMIT {
        bail!("the image has {bytes} bytes, more than the {LIMIT} it may have: something large got into guest/");
    }
    stamp::publish(&fresh, out, &inputs)?;
    fs::remove_dir_all(&operation_dir)?;
    progress(&format!("{}: {:.1} MiB", out.display(), bytes as f64 / f64::from(1 << 20)));
    Ok(())
}

/// Removes a directory, if it exists.
fn remove(dir: &Path) -> anyhow::Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir).with_context(|| format!("cannot clear {}", dir.display()))?;
    }
    Ok(())
}

/// The directory of the unpacked packages.
struct UnpackedPackages {
    dir: PathBuf,
}

impl UnpackedPackages {
    /// A file of package `name`, by its path in that package.
    fn file(&self, name: &str, inside: &str) -> PathBuf {
        self.dir.join(name).join(inside)
    }
}

fn unpack_all(
    archive: &Archive,
    packages: &[Package],
    cache: &Path,
    operation_dir: &Path,
    progress: &mut dyn FnMut(&str),
) -> anyhow::Result<UnpackedPackages> {
    let dir = operation_dir.join("packages");
    for package in packages {
        let deb = packages::fetch(archive, package, cache, progress)?;
        let target = dir.join(&package.role);
        fs::create_dir_all(&target)?;
        run("dpkg-deb", ["-x", path(&deb)?, path(&target)?])?;
    }
    Ok(UnpackedPackages { dir })
}

/// The kernel's own files in its package.
struct Kernel {
    image: PathBuf,
    modules: PathBuf,
}

impl Kernel {
    fn find(unpacked: &UnpackedPackages) -> anyhow::Result<Kernel> {
        let only = |inside: &str, prefix: &str| -> anyhow::Result<PathBuf> {
            let dir = unpacked.file(packages::KERNEL, inside);
            for entry in fs::read_dir(&dir).with_context(|| format!("the kernel package has no {inside}"))? {
                let entry = entry?;
                if entry.file_name().to_string_lossy().starts_with(prefix) {
                    return Ok(entry.path());
                }
            }
            bail!("the kernel package has no {inside}/{prefix}*")
        };
        Ok(Kernel { image: only("boot", "vmlinuz-")?, modules: only("lib/modules", "")?.join("kernel") })
    }
}

/// The first root filesystem: just enough to find the real one.
fn initramfs(guest: &Path, unpacked: &UnpackedPackages, groups: &modules::Groups) -> anyhow::Result<Vec<u8>> {
    let mut archive = cpio::Archive::new();
    for dir in ["bin", "dev", "lib", "lib/modules", "proc", "root", "sys"] {
        archive.directory(dir);
    }
    // The kernel opens it for the first process before anything can be mounted.
    archive.character_device("dev/console", 5, 1);
    archive.file("init", 0o755, &fs::read(guest.join("initramfs/init"))?);
    archive.file("bin/busybox", 0o755, &fs::read(unpacked.file("busybox-static", "bin/busybox"))?);
    for group in [modules::Group::Root, modules::Group::RootOther] {
        archive.file(&format!("lib/modules/{}.list", group.name()), 0o644, groups.list(group).as_bytes());
    }
    for (name, file) in groups.files(&[modules::Group::Root, modules::Group::RootOther]) {
        archive.file(&format!("lib/modules/{name}.ko"), 0o644, &fs::read(file)?);
    }
    Ok(archive.finish())
}

fn path(path: &Path) -> anyhow::Result<&str> {
    path.to_str().with_context(|| format!("{} is not UTF-8; choose another directory", path.display()))
}
