//! Installs Debian 13's QEMU beside this machine's: without hardware virtualisation, only such a recent version can
//! live-migrate guests.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use anyhow::Context;

use crate::{paths, run};

/// The Debian packages that this needs on the host.
pub(crate) const PACKAGES: &[&str] = &["mmdebstrap", "patchelf"];

const PROGRAMS: [&str; 4] = ["qemu-system-x86_64", "qemu-img", "qemu-nbd", "qemu-storage-daemon"];

/// Unpacks it with all its libraries if necessary, and returns a directory that contains only its programs.
pub(crate) fn later() -> anyhow::Result<PathBuf> {
    let root = paths::target().join("servers/qemu");
    let (programs, unfinished) = (root.join("programs"), root.join("programs.part"));
    if programs.exists() {
        return Ok(programs);
    }
    if root.exists() {
        fs::remove_dir_all(&root).with_context(|| format!("cannot clear {}", root.display()))?;
    }
    fs::create_dir_all(&root)?;
    let unpack = ["--quiet", "--variant=extract", "--include=qemu-system-x86,qemu-utils", "trixie"];
    run::check(run::command("mmdebstrap").args(unpack).arg(&root))?;
    fs::create_dir(&unfinished)?;
    let libraries = root.join("usr/lib/x86_64-linux-gnu");
    for name in PROGRAMS {
        let (program, mut patch) = (root.join("usr/bin").join(name), run::command("patchelf"));
        patch.arg("--set-interpreter").arg(libraries.join("ld-linux-x86-64.so.2"));
        run::check(patch.args(["--force-rpath", "--set-rpath"]).arg(&libraries).arg(&program))?;
        symlink(program, unfinished.join(name))?;
    }
    fs::rename(unfinished, &programs)?;
    Ok(programs)
}
