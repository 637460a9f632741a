//! Builds Go programs from their modules, for releases that neither Debian nor conda-forge has.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::{cache, conda, run};

/// Debian's Go is too old for these modules.
const TOOLCHAIN: conda::Package = conda::Package { name: "go-nocgo", version: "1.26.3" };

/// A program: its name, its versioned module, and its package in that module.
#[derive(Debug)]
pub(crate) struct Program {
    pub(crate) name: &'static str,
    pub(crate) module: &'static str,
    pub(crate) package: &'static str,
}

/// Builds the programs into `target/tools/NAME` if necessary, and returns that directory.
pub(crate) fn build(name: &str, programs: &[Program]) -> anyhow::Result<PathBuf> {
    cache::install(name, &format!("Go {}\n{programs:#?}", TOOLCHAIN.version), &|dir| {
        programs.iter().try_for_each(|program| build_one(dir, program))
    })
}

/// Builds one file without dependencies into `target/tools/NAME/server`, if necessary.
pub(crate) fn build_server(name: &str, source: &Path) -> anyhow::Result<()> {
    let pins = format!("Go {}\n{}", TOOLCHAIN.version, std::fs::read_to_string(source)?);
    let build = |dir: &Path| run::check(go(&["build", "-ldflags=-s -w", "-o"])?.arg(dir.join("server")).arg(source));
    cache::install(name, &pins, &build).map(drop)
}

/// Downloads a versioned module, and returns the directory of its sources.
pub(crate) fn download(module: &str) -> anyhow::Result<PathBuf> {
    let output = run::output(&mut go(&["mod", "download", "-json", module])?)?;
    let description: serde_json::Value = serde_json::from_str(&output)?;
    Ok(description["Dir"].as_str().with_context(|| format!("Go has not downloaded {module}"))?.into())
}

/// Builds it as a dependency of an empty module, because `go install` rejects modules with `replace` directives.
fn build_one(dir: &Path, program: &Program) -> anyhow::Result<()> {
    println!("building {} of {}", program.name, program.module);
    let scratch = tempfile::tempdir()?;
    run::output(go(&["mod", "init", "programs"])?.current_dir(&scratch))?;
    run::output(go(&["get", program.module])?.current_dir(&scratch))?;
    // The program may need modules that its module's root package does not.
    let mut build = go(&["build", "-mod=mod", "-trimpath", "-ldflags=-s -w", "-o"])?;
    run::output(build.arg(dir.join(program.name)).arg(program.package).current_dir(&scratch)).map(drop)
}

fn go(args: &[&str]) -> anyhow::Result<Command> {
    let mut command = run::command(conda::install(&TOOLCHAIN)?.join("go"));
    // Only the pinned toolchain is used: neither the user's, nor a newer one that a module requests.
    command.env_remove("GOROOT").env("GOTOOLCHAIN", "local").env("CGO_ENABLED", "0").args(args);
    Ok(command)
}
