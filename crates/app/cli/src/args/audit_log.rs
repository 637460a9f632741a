//! The arguments of `mainstay audit log` and `mainstay operation history`.

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum AuditCommand {
    /// Show the audit log: each change with its actor, address and time, oldest first.
    Log(AuditLogArgs),
}

#[derive(Debug, clap::Args)]
pub struct AuditLogArgs {
    #[command(flatten)]
    pub filters: LogFilters,
    /// Only this action: create, update, delete, change (any of these), login, or words such as "stop" or "delete volume".
    #[arg(long, value_name = "WORDS", value_parser = words)]
    pub action: Option<String>,
    #[command(subcommand)]
    pub command: Option<AuditLogCommand>,
}

#[derive(Debug, clap::Args)]
pub struct HistoryArgs {
    #[command(flatten)]
    pub filters: LogFilters,
    /// Only operations whose kind has these words, such as "volume", "reboot" or "server.boot".
    #[arg(long, alias = "action", value_name = "WORDS", value_parser = words)]
    pub kind: Option<String>,
    /// The same as `--outcome failure`.
    #[arg(long, conflicts_with = "outcome")]
    pub failed: bool,
}

#[derive(Debug, clap::Args)]
pub struct LogFilters {
    /// Only entries about this resource, which may have been deleted.
    #[arg(long, value_name = "ID|NAME", value_parser = term)]
    pub resource: Option<String>,
    /// Only entries of this user or operator.
    #[arg(long, value_name = "ID|NAME", value_parser = term)]
    pub user: Option<String>,
    /// Only entries in which the token or a resource belongs to this project.
    #[arg(long, value_name = "ID|NAME", value_parser = term)]
    pub project: Option<String>,
    /// Only this outcome: success, failure, cancelled or denied.
    #[arg(long, value_parser = words)]
    pub outcome: Option<String>,
    /// The earliest time: yesterday, 2h, 2026-12-25 or "2026-12-25 14:30+01:00". UTC unless it has an offset.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub since: Option<String>,
    /// The latest time. A day is included completely.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub until: Option<String>,
    /// Only this many of the newest entries; 0 for all.
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(..=100_000))]
    pub limit: u32,
}

#[derive(Debug, Subcommand)]
pub enum AuditLogCommand {
    /// Check the hash chain and the signatures on every replica. Exits with 0 if all are intact.
    Verify,
}

/// Rejects an empty text, such as an unset shell variable, which would match every entry.
fn term(text: &str) -> Result<String, String> {
    if text.is_empty() { Err("it is empty; give an id or a name".to_owned()) } else { Ok(text.to_owned()) }
}

fn words(text: &str) -> Result<String, String> {
    if text.trim().is_empty() { Err("it is empty".to_owned()) } else { Ok(text.to_owned()) }
}
