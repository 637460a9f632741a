//! Asks for a secret or a confirmation on the terminal.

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

/// Whether a person answers yes. Without a terminal the answer is no, so that a script never waits.
pub fn confirm(question: &str) -> bool {
    let terminal = io::stdin();
    if !terminal.is_terminal() {
        return false;
    }
    eprint!("{} [y/N] ", printable(question));
    let mut answer = String::new();
    terminal.read_line(&mut answer).is_ok() && world::boolean::is_true(&answer)
}
