//! `cargo xtask chaos`: builds the binary and the chaos runner, and runs the latter.
//!
//! The runner is the `chaos` program of the cell tests, which also run a short form of it.

use std::ffi::OsString;

use crate::run::{self, cargo};
use crate::{packages, paths};

/// Runs chaos tests; `args` are passed to the runner.
pub(crate) fn chaos(args: &[OsString]) -> anyhow::Result<()> {
    let is = |word: &str| args.iter().any(|arg| arg.to_string_lossy().split('=').any(|part| part == word));
    if !is("--help") && !is("-h") && !is("fake") {
        packages::for_tests()?;
        guest_image::build(&paths::guest_image(), &mut |line| println!("{line}"))?;
    }
    // The runner uses the binary in its own directory.
    run::check(&mut cargo(["build", "--package", "mainstay", "--package", "cell-tests", "--bins", "--locked"]))?;
    run::check(run::command(paths::target().join("debug/chaos")).args(args))
}
