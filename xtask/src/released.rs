//! `cargo xtask released`: builds and runs the fixture writer, which adds the missing homes to `tests/released`.

use std::path::Path;

use crate::paths;
use crate::run::{self, cargo};

/// Saves the homes that `binary` writes as those of `release`. Existing homes stay, because they are that release's
/// stored data.
pub(crate) fn released(binary: &Path, release: &str) -> anyhow::Result<()> {
    let to = paths::root().join("tests/released").join(release);
    run::check(&mut cargo(["build", "--package", "cell-tests", "--bin", "released", "--locked"]))?;
    run::check(run::command(paths::target().join("debug/released")).arg(binary).arg(to))
}
