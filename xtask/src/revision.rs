//! The binary of another git revision. It is built in a temporary directory, and only the stripped binary is cached.

use std::fs;
use std::path::PathBuf;

use anyhow::Context;

use crate::{paths, run};

/// The full hash of a revision.
pub(crate) fn resolve(revision: &str) -> anyhow::Result<String> {
    let mut git = run::command("git");
    git.args(["rev-parse", "--verify", "--end-of-options", &format!("{revision}^{{commit}}")]);
    let hash = run::output(&mut git).with_context(|| {
        format!("revision {revision} is not in this repository. In a shallow clone, run `git fetch --unshallow`")
    })?;
    Ok(hash.trim().to_owned())
}

/// The stripped binary of a commit, which is built unless it is cached.
pub(crate) fn binary(commit: &str, optimised: bool) -> anyhow::Result<PathBuf> {
    let cache = paths::target().join("releases").join(commit).join(profile_dir(optimised));
    let binary = cache.join("mainstay");
    if binary.exists() {
        return Ok(binary);
    }
    println!("building {commit}; this takes several minutes, once");
    let temporary = tempfile::Builder::new().prefix("mainstay-release-").tempdir()?;
    let (source, target) = (temporary.path().join("source"), temporary.path().join("target"));
    run::check(run::command("git").args(["clone", "--quiet", "--shared", "--no-checkout", "."]).arg(&source))?;
    run::check(run::command("git").current_dir(&source).args(["checkout", "--quiet", "--detach", commit]))?;
    let mut build = build_mainstay(optimised);
    build.env("MAINSTAY_COMMIT", &commit[..8]).env("CARGO_PROFILE_DEV_DEBUG", "none");
    run::check(build.current_dir(&source).env("CARGO_TARGET_DIR", &target).env("CARGO_INCREMENTAL", "0"))?;

    // An interrupted run must not leave a partial binary in the cache.
    fs::create_dir_all(&cache)?;
    let partial = binary.with_extension("partial");
    run::check(
        run::command("strip").arg("-o").arg(&partial).arg(target.join(profile_dir(optimised)).join("mainstay")),
    )?;
    fs::rename(&partial, &binary)?;
    Ok(binary)
}

/// The command that builds the binary.
pub(crate) fn build_mainstay(optimised: bool) -> std::process::Command {
    let mut build = run::cargo(["build", "--locked", "--package", "mainstay", "--bin", "mainstay"]);
    build.args(optimised.then_some("--release"));
    build
}

/// The directory of a profile's output.
pub(crate) fn profile_dir(optimised: bool) -> &'static str {
    if optimised { "release" } else { "debug" }
}
