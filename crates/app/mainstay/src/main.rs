//! `mainstay`: a cloud in one binary.
//!
//! Three layers, one directory each. A module depends only on its own layer and those below it.
//!
//! ```text
//! cli       commands: arguments, requests to a running cell, tables
//! process   the parts of a running process: control roles and agents
//! home      the files of a cell: layout, keys, certificates
//! ```

#![expect(unreachable_pub, reason = "a binary has no external API: `pub` marks a module's interface to its siblings")]

mod allocator;
mod cli;
mod conversion;
mod flag_values;
mod home;
mod openrc;
mod process;

use std::process::ExitCode;

/// Runs the command and prints its error, if any.
fn main() -> ExitCode {
    raise_file_limit();
    match cli::run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            process::logs::fatal(&chain(&error));
            if error.is::<cli::NoAnswer>() { ExitCode::from(cli::NoAnswer::EXIT_CODE) } else { ExitCode::FAILURE }
        }
    }
}

/// Raises the open file limit to the hard limit: the usual soft limit exists for programs that use `select`.
fn raise_file_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    // On failure fewer connections are possible; code that depends on the limit reads it.
    let _fewer = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
}

/// Formats an error with its causes, omitting repeats.
fn chain(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain() {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = if text.is_empty() { cause } else { format!("{text}: {cause}") };
        }
    }
    text
}
