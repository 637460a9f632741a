//! Installs Debian 13's QEMU beside this machine's: without hardware virtualisation, only such a recent version can
//! live-migrate guests.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use crate::{cache, run};

/// The Debian packages that this needs on the host.
pub(crate) const PACKAGES: &[&str] = &["mmdebstrap", "patchelf"];

/// The packages and the release of Debian, as arguments of `mmdebstrap`.
const SELECTION: [&str; 2] = ["--include=qemu-system-x86,qemu-utils", "trixie"];
const PROGRAMS: [&str; 4] = ["qemu-system-x86_64", "qemu-img", "qemu-nbd", "qemu-storage-daemon"];

/// Unpacks it with all its libraries if necessary, and returns a directory that contains only its programs.
pub(crate) fn later() -> anyhow::Result<PathBuf> {
    Ok(cache::install("qemu", &format!("{SELECTION:?} {PROGRAMS:?}"), &unpack)?.join("programs"))
}

fn unpack(root: &Path) -> anyhow::Result<()> {
    run::check(run::command("mmdebstrap").args(["--quiet", "--variant=extract"]).args(SELECTION).arg(root))?;
    let programs = root.join("programs");
    fs::create_dir(&programs)?;
    let libraries = root.join("usr/lib/x86_64-linux-gnu");
    for name in PROGRAMS {
        let (program, mut patch) = (root.join("usr/bin").join(name), run::command("patchelf"));
        patch.arg("--set-interpreter").arg(libraries.join("ld-linux-x86-64.so.2"));
        run::check(patch.args(["--force-rpath", "--set-rpath"]).arg(&libraries).arg(&program))?;
        symlink(program, programs.join(name))?;
    }
    Ok(())
}
