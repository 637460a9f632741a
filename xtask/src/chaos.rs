//! `cargo xtask chaos`: builds the binary and the chaos runner, and runs the latter.
//!
//! The runner is the `chaos` program of the cell tests, which also run a short form of it.

use std::ffi::OsString;

use crate::{build, packages, run};

/// Runs chaos tests; `args` are passed to the runner.
pub(crate) fn chaos(args: &[OsString]) -> anyhow::Result<()> {
    let is = |word: &str| args.iter().any(|arg| arg.to_string_lossy().split('=').any(|part| part == word));
    if !is("--help") && !is("-h") && !is("fake") {
        packages::for_tests()?;
        build::guest_image()?;
    }
    // The runner uses the binary in its own directory.
    build::mainstay()?;
    run::check(run::command(build::program("cell-lab")?).arg("chaos").args(args))
}
