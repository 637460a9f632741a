//! Programs from conda-forge, each in its own prefix under `target/tools`.

use std::path::PathBuf;

use anyhow::ensure;

use crate::{cache, paths, run};

/// A package at an exact version.
pub(crate) struct Package {
    pub(crate) name: &'static str,
    pub(crate) version: &'static str,
}

/// Installs the package if necessary, and returns the directory of its programs.
pub(crate) fn install(package: &Package) -> anyhow::Result<PathBuf> {
    let pin = format!("{}=={}", package.name, package.version);
    let prefix = cache::install(package.name, &pin, &|prefix| {
        ensure!(
            run::succeeds(run::command("micromamba").arg("--version")),
            "{pin} comes from conda-forge, and micromamba is not in PATH: install micromamba"
        );
        let mut create = run::command("micromamba");
        // Downloads stay below `target`, and the user's own channels are not consulted.
        create.env("MAMBA_ROOT_PREFIX", paths::target().join("tools/conda-cache"));
        create.args(["create", "--quiet", "--yes", "--override-channels", "--channel", "conda-forge"]);
        run::check(create.arg("--prefix").arg(prefix).arg(&pin))
    })?;
    Ok(prefix.join("bin"))
}
