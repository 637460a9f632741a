//! The guests' image: `tiny`, which starts the suite's program instead of its own services.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::ensure;

use crate::{build, cache, paths, run};

/// The root file system does not grow, so the rest of the root disk is free for blocks.
const INITTAB: &str = "\
::sysinit:/bin/busybox mount -t tmpfs run /run
::sysinit:/bin/busybox mkdir /run/tiny
::sysinit:/bin/busybox modprobe -a virtio_net button evdev
::sysinit:/bin/busybox acpid -l /dev/null
::sysinit:/lib/tiny/network
::once:/program
";
const MAIN: &str = "mod block; mod guest_program; fn main() -> std::io::Result<()> { guest_program::serve() }";
const FILES: [(&str, &str); 5] = [
    ("main.rs", MAIN),
    ("block.rs", include_str!("block.rs")),
    ("guest_program.rs", include_str!("guest_program.rs")),
    ("inittab", INITTAB),
    ("edits", "write program program\ncd etc\nrm inittab\nwrite inittab inittab\n"),
];
/// The root partition of `tiny` starts at 33 MiB.
const ROOT_PARTITION: &str = "disk.raw?offset=34603008";
const IMAGE: &str = "guest.qcow2";

/// Builds the image unless it is current, and returns its path.
pub(super) fn build() -> anyhow::Result<PathBuf> {
    build::guest_image()?;
    let pins = format!("{FILES:?} {:?}", paths::guest_image().metadata()?.modified()?);
    Ok(cache::install("integrity-guest", &pins, &assemble)?.join(IMAGE))
}

/// The guests' program alone.
pub(super) fn build_program() -> anyhow::Result<PathBuf> {
    Ok(build()?.with_file_name("program"))
}

fn assemble(dir: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(dir)?;
    for (name, text) in FILES {
        fs::write(dir.join(name), text)?;
    }
    let mut rustc = run::command("rustc");
    rustc.args(["--edition=2024", "-O", "-Cstrip=symbols", "-Ctarget-feature=+crt-static", "-o"]);
    run::check(rustc.arg(dir.join("program")).arg(dir.join("main.rs")))?;
    let raw = dir.join("disk.raw");
    run::check(run::command("qemu-img").args(["convert", "-O", "raw"]).arg(paths::guest_image()).arg(&raw))?;
    let edited = run::command("debugfs").current_dir(dir).args(["-w", "-f", "edits", ROOT_PARTITION]).output()?;
    // debugfs always exits with 0, and prints a banner of one line.
    let errors = String::from_utf8_lossy(&edited.stderr);
    ensure!(errors.lines().count() == 1, "cannot edit the guests' image: {errors}");
    run::check(run::command("qemu-img").args(["convert", "-f", "raw", "-O", "qcow2"]).arg(&raw).arg(dir.join(IMAGE)))?;
    Ok(fs::remove_file(raw)?)
}
