//! The program behind the `cargo xtask` commands that run whole cells outside a test.

mod cell;
mod chaos;
mod released;
mod upgrade;

use std::process::ExitCode;

use clap::Parser;

/// Run whole cells. `cargo xtask` builds the binaries and then runs these commands.
#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Command {
    Cell(cell::Args),
    Chaos(chaos::Args),
    Upgrade(upgrade::Args),
    Released(released::Args),
}

fn main() -> ExitCode {
    match Command::parse() {
        Command::Cell(args) => cell::run(args),
        Command::Chaos(args) => chaos::run(&args),
        Command::Upgrade(args) => upgrade::run(args),
        Command::Released(args) => released::run(&args),
    }
}
