//! Shell completions and man pages for packages, generated from the clap definitions.

use std::path::Path;

use anyhow::Context;
use clap::CommandFactory;

use super::args::Args;
use super::stdout;

/// Prints the completion script of a shell.
pub fn completion(shell: clap_complete::Shell) -> anyhow::Result<()> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Args::command(), "mainstay", &mut script);
    stdout::write(&String::from_utf8(script)?).map(drop)
}

/// Writes `mainstay.1`, `mainstay-status.1` and so on into a directory.
pub fn write(to: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(to).with_context(|| format!("cannot create {}", to.display()))?;
    clap_mangen::generate_to(Args::command(), to).with_context(|| format!("cannot write to {}", to.display()))
}
