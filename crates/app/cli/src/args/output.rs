//! The options that select a command's output format, and its cell.

use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches, ValueEnum};

use super::remote::RemoteArgs;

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
    /// Whether `home` is from the command line, and not from its variable.
    pub has_home_option: bool,
    pub remote: RemoteArgs,
    pub output: Output,
}

impl ClientArgs {
    /// For a command that declares its options itself.
    pub fn new(home: Option<PathBuf>, remote: RemoteArgs) -> ClientArgs {
        ClientArgs { has_home_option: home.is_some(), home, remote, output: Output::Table }
    }
}

#[derive(Args)]
struct ClientFlags {
    /// The cell's home directory.
    #[arg(long, env = "MAINSTAY_HOME", global = true)]
    home: Option<PathBuf>,
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(flatten)]
    format: OutputArgs,
}

impl FromArgMatches for ClientArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<ClientArgs, clap::Error> {
        let ClientFlags { home, remote, format } = ClientFlags::from_arg_matches(matches)?;
        let has_home_option = matches.value_source("home") == Some(ValueSource::CommandLine);
        Ok(ClientArgs { home, has_home_option, remote, output: format.get() })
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
