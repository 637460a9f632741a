//! Python tools, each set in its own virtual environment under `target/tools`, at the versions in a pins file.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::{paths, run};

/// Creates the environment of the pins file `xtask/pins/NAME.txt` if necessary, and returns its `bin` directory.
///
/// An environment whose creation was interrupted has no stamp and is recreated.
pub(crate) fn environment(name: &str) -> anyhow::Result<PathBuf> {
    let pins_file = paths::root().join("xtask/pins").join(format!("{name}.txt"));
    let pins = fs::read_to_string(&pins_file).with_context(|| format!("cannot read {}", pins_file.display()))?;
    let tools = paths::target().join("tools");
    fs::create_dir_all(&tools)?;
    // Of two concurrent commands, one installs, and the other waits here and finds the environment complete.
    let lock = fs::File::create(tools.join(format!("{name}.lock")))?;
    lock.lock().with_context(|| format!("cannot lock the environment {name}"))?;
    let dir = tools.join(name);
    let stamp = dir.join("pins");
    if fs::read_to_string(&stamp).is_ok_and(|made_from| made_from == pins) {
        return Ok(dir.join("bin"));
    }
    println!("installing {name} into {}", dir.display());
    run::check(run::command("python3").args(["-m", "venv", "--clear"]).arg(&dir))?;
    run::check(pip(&dir).arg("-r").arg(&pins_file))?;
    fs::write(&stamp, pins)?;
    Ok(dir.join("bin"))
}

fn pip(dir: &Path) -> Command {
    let mut command = run::command(dir.join("bin/python"));
    command.args(["-m", "pip", "install", "-q", "--disable-pip-version-check", "--no-input"]);
    command
}
