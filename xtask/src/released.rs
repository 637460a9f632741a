//! `cargo xtask released`: builds and runs the fixture writer, which adds the missing homes to `tests/released`.

use std::path::Path;

use crate::{build, paths, run};

/// Saves the homes that `binary` writes as those of `release`. Existing homes stay, because they are that release's
/// stored data.
pub(crate) fn released(binary: &Path, release: &str) -> anyhow::Result<()> {
    let to = paths::root().join("tests/released").join(release);
    run::check(run::command(build::program("cell-lab")?).arg("released").arg(binary).arg(to))
}
