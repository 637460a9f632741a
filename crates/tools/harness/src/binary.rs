//! The binary under test: the one that `MAINSTAY_BIN` names, or else `mainstay` of the running executable's build.
//!
//! No test starts Cargo: a build would compete with the running tests, and replace the binary under them. A missing or
//! stale binary is an error.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::SystemTime;

static PROGRAM: OnceLock<PathBuf> = OnceLock::new();

/// Overrides the binary under test for the rest of this process.
///
/// # Panics
/// If another binary has already been used.
pub fn use_program(program: &Path) {
    assert_eq!(PROGRAM.get_or_init(|| program.to_path_buf()), program, "cells of another program have been started");
}

/// The program. `MAINSTAY_BIN` names another one, also by a path from the workspace root.
///
/// # Panics
/// If that variable is unset, and the binary of this build is missing or stale.
pub fn path() -> &'static Path {
    PROGRAM.get_or_init(|| match std::env::var_os("MAINSTAY_BIN") {
        Some(named) => Some(workspace_root().join(&named)).filter(|it| it.is_file()).unwrap_or_else(|| named.into()),
        None => find_built(),
    })
}

/// A command that runs the program.
pub fn command() -> Command {
    Command::new(path())
}

pub(crate) fn workspace_root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).expect("this crate is in crates/tools")
}

/// Cargo's target directory. The binary under test may be a copy outside it.
pub fn target_dir() -> PathBuf {
    profile_dir().parent().expect("the profile is in the target directory").to_path_buf()
}

/// `target/PROFILE`. Programs are in it, and test executables in its subdirectory `build/PACKAGE/HASH/out`.
fn profile_dir() -> PathBuf {
    let executable = std::env::current_exe().expect("the running executable has a path");
    let dir = executable.parent().expect("an executable is in a directory");
    let build_dir = dir.ancestors().nth(3).filter(|build| build.ends_with("build") && dir.ends_with("out"));
    build_dir.and_then(Path::parent).unwrap_or(dir).to_path_buf()
}

fn find_built() -> PathBuf {
    let program = profile_dir().join("mainstay");
    if let Some(reason) = explain_staleness(&program) {
        panic!("{} {reason}. Run `cargo xtask build`, or set MAINSTAY_BIN", program.display());
    }
    program
}

/// Compares the binary with the sources in Cargo's dependency file beside it. `None`: it is up to date.
fn explain_staleness(program: &Path) -> Option<String> {
    let Some(built) = read_mtime(program) else { return Some("is missing".to_owned()) };
    let rule = std::fs::read_to_string(program.with_extension("d")).unwrap_or_default();
    let Some((_, sources)) = rule.split_once(": ") else { return Some("has no list of its sources".to_owned()) };
    // As in a Makefile, a space in a path is escaped. No path contains a NUL.
    let sources = sources.replace("\\ ", "\0");
    let mut sources = sources.split_whitespace().map(|source| source.replace('\0', " "));
    let changed = sources.find(|source| read_mtime(Path::new(source)).is_none_or(|modified| modified > built))?;
    Some(format!("is stale: {changed} has changed"))
}

fn read_mtime(path: &Path) -> Option<SystemTime> {
    path.metadata().and_then(|metadata| metadata.modified()).ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn touch(path: &Path, seconds: u64) {
        let file = std::fs::File::create(path).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)).unwrap();
    }

    #[test]
    fn binary_is_stale_after_a_source_changes() {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("mainstay");
        let source = dir.path().join("a source.rs");
        assert_eq!(explain_staleness(&program).unwrap(), "is missing");

        touch(&source, 1);
        touch(&program, 2);
        assert_eq!(explain_staleness(&program).unwrap(), "has no list of its sources");
        let escaped = source.display().to_string().replace(' ', "\\ ");
        std::fs::write(program.with_extension("d"), format!("mainstay: {escaped}\n")).unwrap();
        assert_eq!(explain_staleness(&program), None);

        touch(&source, 3);
        assert!(explain_staleness(&program).unwrap().contains("a source.rs"));
        std::fs::remove_file(&source).unwrap();
        assert!(explain_staleness(&program).unwrap().contains("a source.rs"));
    }
}
