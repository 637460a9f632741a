//! `mainstay upgrade`.

use super::ClientArgs;

#[derive(Debug, clap::Args)]
pub struct Upgrade {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: UpgradeCommand,
}

#[derive(Debug, clap::Subcommand)]
pub enum UpgradeCommand {
    /// Show the release of each process, the cell's format level and the next step.
    Status,
    /// Raise the cell's format level, which enables new features. Older releases cannot run afterwards.
    Finish {
        /// An offline process that will not return with its old release, or an agent that lacks a physical network,
        /// as ROLE/NAME. May be repeated.
        #[arg(long, value_name = "PROCESS", value_delimiter = ',')]
        ignore: Vec<String>,
    },
}
