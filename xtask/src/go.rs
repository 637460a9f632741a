//! Programs written in Go, built from their modules: what tests need in releases that Debian does not have.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::{house, run};

/// A program: what it is called, its module at a version, and the package in it.
pub(crate) struct Program {
    pub(crate) name: &'static str,
    pub(crate) module: &'static str,
    pub(crate) package: &'static str,
}

/// Builds programs into a directory below `target/servers`, unless they are there; the directory.
pub(crate) fn build(name: &str, programs: &[Program]) -> anyhow::Result<PathBuf> {
    let dir = house::target().join("servers").join(name);
    fs::create_dir_all(&dir)?;
    for program in programs {
        if !dir.join(program.name).exists() {
            println!("building {}", program.module);
            build_one(&dir, program).with_context(|| format!("{} cannot be built; it needs Go", program.module))?;
        }
    }
    Ok(dir)
}

/// As a dependency of an empty module: a module that replaces others cannot be installed.
fn build_one(dir: &Path, program: &Program) -> anyhow::Result<()> {
    let work = dir.join(format!("{}.work", program.name));
    if work.exists() {
        fs::remove_dir_all(&work)?;
    }
    fs::create_dir_all(&work)?;
    let go = |args: &[&str]| run::output(run::command("go").current_dir(&work).args(args)).map(drop);
    go(&["mod", "init", "programs"])?;
    go(&["get", program.module])?;
    // The program may need modules that the root package of its own does not.
    go(&["build", "-mod=mod", "-ldflags=-s -w", "-o", "program", program.package])?;
    fs::rename(work.join("program"), dir.join(program.name))?;
    Ok(fs::remove_dir_all(&work)?)
}
