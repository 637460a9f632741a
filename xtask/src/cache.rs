//! Directories of installed programs, each reused for as long as its pins are unchanged.
//!
//! A directory is filled in place, because virtual environments and conda prefixes contain their own path. Its stamp
//! is written last, so an interrupted installation starts again.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::paths;

/// The file in a complete directory that holds its pins.
const STAMP: &str = ".pins";

/// Creates the given directory, and installs programs in it.
type Installer<'a> = &'a dyn Fn(&Path) -> anyhow::Result<()>;

/// Returns `target/tools/NAME`, after running `installer` unless the directory is complete for `pins`.
pub(crate) fn install(name: &str, pins: &str, installer: Installer<'_>) -> anyhow::Result<PathBuf> {
    let dir = paths::target().join("tools").join(name);
    install_at(&dir, name, pins, installer)?;
    Ok(dir)
}

/// As [`install`], for a directory whose location a tool dictates.
pub(crate) fn install_at(dir: &Path, name: &str, pins: &str, installer: Installer<'_>) -> anyhow::Result<()> {
    let tools = paths::target().join("tools");
    fs::create_dir_all(&tools)?;
    // Of two concurrent commands, one installs, and the other waits here and finds the directory complete.
    let lock = fs::File::create(tools.join(format!("{name}.lock")))?;
    lock.lock().with_context(|| format!("cannot lock {name}"))?;
    refresh(dir, pins, installer).with_context(|| format!("cannot install {name}"))
}

fn refresh(dir: &Path, pins: &str, installer: Installer<'_>) -> anyhow::Result<()> {
    let stamp = dir.join(STAMP);
    if let Ok(installed) = fs::read_to_string(&stamp) {
        if installed == pins {
            return Ok(());
        }
        // First, so that a half-deleted directory does not pass for the old pins.
        fs::remove_file(&stamp)?;
    }
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    println!("installing {}", dir.display());
    installer(dir)?;
    Ok(fs::write(stamp, pins)?)
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    fn create(dir: &Path, name: &str) -> anyhow::Result<()> {
        Ok(fs::create_dir_all(dir.join(name))?)
    }

    #[test]
    fn installation_is_reused_until_its_pins_change() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path().join("tool");
        refresh(&dir, "1", &|dir| create(dir, "old")).unwrap();
        refresh(&dir, "1", &|_| bail!("installed twice")).unwrap();
        refresh(&dir, "2", &|dir| create(dir, "new")).unwrap();
        assert!(dir.join("new").exists() && !dir.join("old").exists());
    }

    #[test]
    fn interrupted_installation_starts_again() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path().join("tool");
        refresh(&dir, "1", &|dir| create(dir, "partial").and_then(|()| bail!("interrupted"))).unwrap_err();
        refresh(&dir, "1", &|dir| create(dir, "complete")).unwrap();
        assert!(dir.join("complete").exists() && !dir.join("partial").exists());
    }
}
