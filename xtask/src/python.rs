//! Python tools, each set in its own virtual environment under `target/tools`, at the versions in a pins file.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use crate::{cache, paths, run};

/// The scripts of the suites, each in its directory, and the modules that they share.
pub(crate) const SUITE_SCRIPTS: &str = "xtask/src/test/client";

/// The oldest supported version.
const VERSION: &str = include_str!("../../.python-version");
/// The environment that loads Ceph's bindings, which exist only for Debian's Python.
const DEBIAN_ENVIRONMENT: &str = "takeover";

/// Fails if `python3` is missing or too old. Debian has no package of the required version.
pub(crate) fn check_version() -> anyhow::Result<()> {
    let version = VERSION.trim();
    let script = format!("import ensurepip, sys; sys.exit(sys.version_info < ({}))", version.replace('.', ", "));
    let is_current = run::succeeds(run::command("python3").args(["-c", &script]));
    ensure!(is_current, "the tests need Python {version} or newer, with `ensurepip`, as `python3` in PATH");
    Ok(())
}

/// Adds a suite's script, such as `heat/walk.py`, to a command that ends with the interpreter.
pub(crate) fn add_script<'a>(command: &'a mut Command, script: &str) -> &'a mut Command {
    let dir = paths::root().join(SUITE_SCRIPTS);
    command.env("PYTHONPATH", &dir).env("PYTHONDONTWRITEBYTECODE", "1").arg("-u").arg(dir.join(script))
}

/// Creates the environment of the pins file `xtask/pins/NAME.txt` if necessary, and returns its `bin` directory.
pub(crate) fn environment(name: &str) -> anyhow::Result<PathBuf> {
    let pins_file = paths::root().join("xtask/pins").join(format!("{name}.txt"));
    let pins = fs::read_to_string(&pins_file).with_context(|| format!("cannot read {}", pins_file.display()))?;
    let interpreter = if name == DEBIAN_ENVIRONMENT { "/usr/bin/python3" } else { "python3" };
    let dir = cache::install(name, &format!("{VERSION}{pins}"), &|dir| {
        check_version()?;
        run::check(run::command(interpreter).args(["-m", "venv"]).arg(dir))?;
        run::check(pip(dir).arg("-r").arg(&pins_file))
    })?;
    Ok(dir.join("bin"))
}

fn pip(dir: &Path) -> Command {
    let mut command = run::command(dir.join("bin/python"));
    command.args(["-m", "pip", "install", "-q", "--disable-pip-version-check", "--no-input"]);
    command
}
