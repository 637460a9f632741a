//! `mainstay undo`, `bin` and `project`.

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgAction, ArgGroup};

use super::ClientArgs;

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("selection").args(["since", "resource"]).multiple(true).required(true)))]
pub struct UndoArgs {
    #[command(flatten)]
    pub ask: ClientArgs,
    /// The project: its id or name; operators may write DOMAIN/NAME [default: that of the resource, or a tenant's own].
    #[arg(long, short, value_parser = NonEmptyStringValueParser::new())]
    pub project: Option<String>,
    /// Restore all deletions since this time: 30m, "2 hours ago", 14:30+01:00. A time without an offset is UTC.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = NonEmptyStringValueParser::new())]
    pub since: Option<String>,
    /// The further words of an unquoted time, such as one that is pasted from `bin list`.
    #[arg(hide = true, requires = "since")]
    pub since_words: Vec<String>,
    /// Restore only this resource, with its needs and connections: an id or a name. May be repeated.
    #[arg(long, value_name = "ID", num_args = 1.., action = ArgAction::Append, value_parser = NonEmptyStringValueParser::new())]
    pub resource: Vec<String>,
    /// Accept the plan's alternatives to conflicts: a new address, or a resource without a NIC or a rule.
    #[arg(long)]
    pub adapt: bool,
    /// Show the plan, and change nothing.
    #[arg(long, alias = "dry-run")]
    pub plan: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    pub yes: bool,
}

#[derive(Debug, clap::Args)]
pub struct BinArgs {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: BinCommand,
}

#[derive(Debug, clap::Subcommand)]
pub enum BinCommand {
    /// List deleted resources and removed connections, the newest first.
    List(EntryFilter),
    /// Erase deleted resources before they expire. This cannot be undone.
    Purge(PurgeArgs),
    /// Show or set how long deletions can be undone. A change applies to later deletions.
    Retention(RetentionArgs),
}

#[derive(Debug, clap::Args)]
pub struct EntryFilter {
    /// Only this project: its id or name; operators may write DOMAIN/NAME.
    #[arg(long, short, value_parser = NonEmptyStringValueParser::new())]
    pub project: Option<String>,
    /// Only the resource with this id or name. May be repeated.
    #[arg(long, value_name = "ID", num_args = 1.., action = ArgAction::Append, value_parser = NonEmptyStringValueParser::new())]
    pub resource: Vec<String>,
    /// Only the entries with disks on this node. For operators.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub node: Option<String>,
    /// Only the deletions since this time.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = NonEmptyStringValueParser::new())]
    pub since: Option<String>,
}

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("scope").args(["project", "resource", "node", "all"]).multiple(true).required(true)))]
pub struct PurgeArgs {
    #[command(flatten)]
    pub filter: EntryFilter,
    /// All entries that the other options leave, of any project without --project.
    #[arg(long)]
    pub all: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    pub yes: bool,
}

#[derive(Debug, clap::Args)]
pub struct RetentionArgs {
    /// The new retention: a duration such as 24h or 7d, `off`, or `default` for a project that follows the cell.
    pub retention: Vec<String>,
    /// The project: its id, name or DOMAIN/NAME [default: the whole cell].
    #[arg(long, short, value_parser = NonEmptyStringValueParser::new())]
    pub project: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct ProjectArgs {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: ProjectCommand,
}

#[derive(Debug, clap::Subcommand)]
pub enum ProjectCommand {
    /// List all resources of a project, also of a deleted one.
    Show {
        /// The project: its id, name or DOMAIN/NAME.
        project: String,
    },
    /// Move all resources of a project into the recycle bin. Exits with 1 if one could not be deleted.
    Purge(ProjectPurgeArgs),
}

#[derive(Debug, clap::Args)]
pub struct ProjectPurgeArgs {
    /// The project: its id, name or DOMAIN/NAME.
    pub project: String,
    /// Show the plan, and change nothing.
    #[arg(long, alias = "dry-run")]
    pub plan: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    pub yes: bool,
}
