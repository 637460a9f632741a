//! `cargo xtask up`: from a fresh machine to a running guest's output. It installs and builds, then runs `mainstay up`.
//! `cargo xtask down` runs `mainstay down`.

use std::path::{Path, PathBuf};

use anyhow::bail;
use steps::Stages;

use crate::{build, packages, paths, run};

/// The debug binary, which builds in a third of the time of an optimised one. If only the optimised one exists, it is
/// used, so that cells started with it can be stopped.
fn binary() -> PathBuf {
    let [quick, optimised] = ["debug", "release"].map(|profile| paths::target().join(profile).join("mainstay"));
    if !quick.exists() && optimised.exists() { optimised } else { quick }
}

/// Succeeds only if a guest responded.
pub(crate) fn up(home: Option<&Path>) -> anyhow::Result<()> {
    if let Some(obstacle) = find_obstacle() {
        bail!(
            "this machine cannot run real guests: {obstacle}.\nA cloud with fake nodes needs neither root nor packages:\n    \
             cargo run --package mainstay -- dev --preset devstack"
        );
    }
    let mut stages = Stages::new();
    stages.run("packages", packages::for_a_cell)?;
    stages.run("binary", || {
        println!("The first build takes several minutes on two cores; later ones take seconds.");
        build::mainstay()
    })?;
    stages.run("guest image", build::guest_image)?;
    mainstay(home, &["up"])
}

/// Why no guest could run here. It is checked first, because the build takes minutes.
fn find_obstacle() -> Option<&'static str> {
    let as_root = |args: &[&str]| packages::as_root("env").is_ok_and(|mut command| run::succeeds(command.args(args)));
    if std::env::consts::ARCH != "x86_64" {
        Some("its processor is not amd64")
    } else if !run::succeeds(run::command("apt-get").arg("--version")) {
        Some("it has no apt-get, so it is not Debian")
    } else if !as_root(&["true"]) {
        Some("they need root or sudo")
    } else if !as_root(&["unshare", "--net", "--mount", "true"]) {
        Some("root cannot create namespaces here, as in most containers")
    } else if !Path::new("/dev/net/tun").exists() {
        Some("it has no /dev/net/tun")
    } else {
        None
    }
}

/// Stops the cell that `up` started and removes its resources from this machine. `purge` also deletes the cell's
/// directory.
pub(crate) fn down(home: Option<&Path>, purge: bool) -> anyhow::Result<()> {
    mainstay(home, if purge { &["down", "--purge"] } else { &["down"] })
}

fn mainstay(home: Option<&Path>, args: &[&str]) -> anyhow::Result<()> {
    let mut command = run::command(binary());
    command.args(args).env("MAINSTAY_TINY", paths::guest_image());
    if let Some(home) = home {
        command.arg("--home").arg(std::path::absolute(home)?);
    }
    run::check(&mut command)
}
