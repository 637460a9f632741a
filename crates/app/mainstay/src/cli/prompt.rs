//! Asks for a secret on the terminal.

use std::io::{self, IsTerminal};

use anyhow::ensure;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use telemetry::problems::printable;

/// Reads one line without echo. Fails without a terminal, so that a script never waits.
pub fn read_secret(label: &str) -> anyhow::Result<String> {
    let terminal = io::stdin();
    ensure!(terminal.is_terminal(), "there is no terminal for a prompt");
    let original = tcgetattr(&terminal)?;
    let mut silent = original.clone();
    silent.local_modes.remove(LocalModes::ECHO);
    // Before the prompt, so that even an immediate answer is hidden.
    tcsetattr(&terminal, OptionalActions::Now, &silent)?;
    eprint!("{}: ", printable(label));
    let mut line = String::new();
    let read = terminal.read_line(&mut line);
    tcsetattr(&terminal, OptionalActions::Now, &original)?;
    eprintln!();
    read?;
    // Spaces can be part of a password.
    let secret = line.trim_end_matches(['\r', '\n']);
    ensure!(!secret.is_empty(), "nothing was entered");
    Ok(secret.to_owned())
}
