//! `mainstay monitoring`.

use std::path::PathBuf;

use clap::Subcommand;
use config::ClientKeys;

use super::ClientArgs;

#[derive(Debug, clap::Args)]
pub struct MonitoringArgs {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: MonitoringCommand,
}

#[derive(Debug, Subcommand)]
pub enum MonitoringCommand {
    /// Let a Prometheus server read metrics. Writes its key, its configuration, the alert rules and the dashboard.
    Add(AddMonitoringClient),
    /// List the clients that may read metrics, and the URLs of service discovery.
    List,
    /// Revoke the key of a client.
    Remove {
        /// The client's name.
        name: String,
    },
}

#[derive(Debug, clap::Args)]
pub struct AddMonitoringClient {
    /// A name for the client.
    #[arg(value_parser = client_name)]
    pub name: String,
    /// The directory for the files. If it has this client's key already, only the other files are replaced.
    #[arg(long, value_name = "DIR")]
    pub to: PathBuf,
    /// The server of service discovery, such as a DNS name of all control hosts [default: each control host].
    #[arg(long, value_name = "HOST:PORT", value_parser = discovery_server)]
    pub discovery: Vec<String>,
    /// The location of the manual, for the links in alerts.
    #[arg(long, value_name = "URL", default_value = monitoring::files::INSTALLED_MANUAL, value_parser = manual_url)]
    pub manual_url: String,
}

fn client_name(text: &str) -> Result<String, String> {
    let name = ClientKeys::is_name(text).then(|| text.to_owned());
    name.ok_or_else(|| "a name has 1 to 63 letters, digits, dots, hyphens and underscores".to_owned())
}

/// Parses HOST:PORT, also within a discovery URL.
fn discovery_server(text: &str) -> Result<String, String> {
    let server = text.strip_prefix("https://").unwrap_or(text).trim_end_matches('/');
    let server = server.strip_suffix(monitoring::discovery::PATH).unwrap_or(server);
    let is_complete = |parsed: &http::uri::Authority| !parsed.host().is_empty() && parsed.port_u16().is_some();
    let parsed = server.parse::<http::uri::Authority>().ok().filter(is_complete);
    parsed.map(|parsed| parsed.to_string()).ok_or_else(|| "expected HOST:PORT, such as cloud.example:5003".to_owned())
}

/// The URL becomes part of a quoted template in the rules.
fn manual_url(text: &str) -> Result<String, String> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"\\{}#".contains(&byte));
    let url = (is_plain && text.contains("://")).then(|| text.to_owned());
    url.ok_or_else(|| "expected the URL of a directory, such as https://docs.example/mainstay".to_owned())
}
