//! The options that select a command's output format, and the home of its cell.

use std::path::PathBuf;

use clap::{ArgMatches, Args, Command, FromArgMatches, ValueEnum};

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// A human-readable table.
    Table,
    /// Machine-readable JSON.
    Json,
}

#[derive(Clone, Debug, Args)]
pub struct OutputArgs {
    /// The output format.
    #[arg(long, short, value_enum, ignore_case = true, default_value = "table", global = true)]
    output: Output,
    /// The same as `--output json`.
    #[arg(long, global = true)]
    json: bool,
}

impl OutputArgs {
    /// The selected format.
    pub fn get(&self) -> Output {
        if self.json { Output::Json } else { self.output }
    }
}

/// The options of a command that calls a running cell.
#[derive(Clone, Debug)]
pub struct ClientArgs {
    pub home: Option<PathBuf>,
    pub output: Output,
}

#[derive(Args)]
struct ClientFlags {
    /// The cell's home directory.
    #[arg(long, env = "MAINSTAY_HOME", global = true)]
    home: Option<PathBuf>,
    #[command(flatten)]
    format: OutputArgs,
}

impl FromArgMatches for ClientArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<ClientArgs, clap::Error> {
        let ClientFlags { home, format } = ClientFlags::from_arg_matches(matches)?;
        Ok(ClientArgs { home, output: format.get() })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = ClientArgs::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for ClientArgs {
    fn augment_args(command: Command) -> Command {
        ClientFlags::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        ClientFlags::augment_args_for_update(command)
    }
}
