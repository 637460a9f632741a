//! The arguments of `mainstay bundle`.

use std::path::PathBuf;
use std::time::Duration;

use daemon::flag_values::parse_bundle_timeout;

use super::output::ClientArgs;

#[derive(Debug, clap::Args)]
pub struct BundleArgs {
    #[command(flatten)]
    pub ask: ClientArgs,
    /// The file to write, a tar.gz archive. An existing file is replaced.
    #[arg(long, value_name = "FILE")]
    pub to: PathBuf,
    /// The start of the period: an age such as 30m, 2h or 7d, or a date and time in UTC.
    #[arg(long, value_name = "TIME", default_value = "1h", allow_hyphen_values = true)]
    pub since: String,
    /// Collect only the records, spans and operations of this server, of any age. It may have been deleted.
    #[arg(long, value_name = "ID_OR_NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub server: Option<String>,
    /// How long each process has to answer.
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = parse_bundle_timeout)]
    pub timeout: Duration,
}
