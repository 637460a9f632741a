//! Builds Go programs from their modules, for releases that the tests need and Debian lacks.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::{paths, run};

/// A program: its name, its versioned module, and its package in that module.
pub(crate) struct Program {
    pub(crate) name: &'static str,
    pub(crate) module: &'static str,
    pub(crate) package: &'static str,
}

/// Builds the missing programs into a directory below `target/servers`, and returns that directory.
pub(crate) fn build(name: &str, programs: &[Program]) -> anyhow::Result<PathBuf> {
    let dir = paths::target().join("servers").join(name);
    fs::create_dir_all(&dir)?;
    for program in programs {
        if !dir.join(program.name).exists() {
            println!("building {}", program.module);
            build_one(&dir, program).with_context(|| format!("{} cannot be built; it needs Go", program.module))?;
        }
    }
    Ok(dir)
}

/// Builds it as a dependency of an empty module, because `go install` rejects modules with `replace` directives.
fn build_one(dir: &Path, program: &Program) -> anyhow::Result<()> {
    let operation_dir = dir.join(format!("{}.work", program.name));
    if operation_dir.exists() {
        fs::remove_dir_all(&operation_dir)?;
    }
    fs::create_dir_all(&operation_dir)?;
    let go = |args: &[&str]| run::output(run::command("go").current_dir(&operation_dir).args(args)).map(drop);
    go(&["mod", "init", "programs"])?;
    go(&["get", program.module])?;
    // The program may need modules that its module's root package does not.
    go(&["build", "-mod=mod", "-ldflags=-s -w", "-o", "program", program.package])?;
    fs::rename(operation_dir.join("program"), dir.join(program.name))?;
    Ok(fs::remove_dir_all(&operation_dir)?)
}
