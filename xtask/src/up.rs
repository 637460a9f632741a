//! `cargo xtask up`: from a fresh machine to a running guest's output. It installs and builds, then runs `mainstay up`.
//! `cargo xtask down` runs `mainstay down`.

use std::path::{Path, PathBuf};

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
    let mut stages = Stages::new();
    stages.run("packages", packages::for_a_cell)?;
    stages.run("binary", || {
        println!("The first build takes several minutes on two cores; later ones take seconds.");
        build::mainstay()
    })?;
    stages.run("guest image", build::guest_image)?;
    mainstay(home, &["up"])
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
