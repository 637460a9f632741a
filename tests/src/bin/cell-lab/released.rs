//! `cargo xtask released`: writes a cell home with a released binary, for `tests/released`.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

/// Populate a new cell home with a released binary, and save it as a fixture that later binaries must open.
#[derive(Parser)]
pub(crate) struct Args {
    /// The binary of the release.
    binary: PathBuf,
    /// Destination of the home: tests/released/RELEASE.
    to: PathBuf,
}

pub(crate) fn run(args: &Args) -> ExitCode {
    let binary = args.binary.canonicalize().expect("the binary exists");
    cell_tests::released::write(&binary, &args.to, &mut |line| println!("{line}"));
    ExitCode::SUCCESS
}
