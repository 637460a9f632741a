//! `mainstay usage`.

use super::ClientArgs;

#[derive(Debug, clap::Args)]
pub struct UsageArgs {
    #[command(flatten)]
    pub ask: ClientArgs,
    /// The month, in UTC: 2026-11, 11/2026, Nov 2026, last or current.
    #[arg(long, num_args = 1..=2, action = clap::ArgAction::Set, default_value = "current")]
    pub month: Vec<String>,
    /// Show only the project with this id or name. It may be a deleted one.
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub project: Option<String>,
    /// Print CSV, with one row for each project.
    #[arg(long, conflicts_with = "json")]
    pub csv: bool,
}
