//! Arguments for creating a cell and for joining hosts to it.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Subcommand;
use pki::Role;
use proto::join::v1 as wire;

use super::{ClientArgs, OutputArgs};
use crate::cli::request::{MembersRequest, Request};
use crate::home::{DriverKind, INSTALLED, StoredAt};

#[derive(Debug, clap::Args)]
pub struct Init {
    /// The cell's home directory.
    #[arg(long, env = "MAINSTAY_HOME", default_value = INSTALLED)]
    pub home: PathBuf,
    /// The cell's name, a DNS name. It is in every certificate and never changes [default: a generated name].
    #[arg(long)]
    pub name: Option<String>,
    /// The address of the public API.
    #[arg(long)]
    pub listen: Option<SocketAddr>,
    /// The driver that runs guests.
    #[arg(long, default_value = "qemu")]
    pub driver: DriverKind,
    /// The cell's store: `embedded` (the default) or `etcd:URL,URL`.
    #[arg(long)]
    pub store: Option<StoredAt>,
    #[command(flatten)]
    pub format: OutputArgs,
}

#[derive(Debug, clap::Args)]
pub struct JoinArgs {
    /// The home directory to create.
    #[arg(long, env = "MAINSTAY_HOME")]
    pub home: PathBuf,
    /// The token that `mainstay token create` printed. Other users of this host cannot see it in the environment variable.
    #[arg(long, env = "MAINSTAY_JOIN_TOKEN", hide_env_values = true)]
    pub token: String,
    /// Join addresses of control hosts (their --join-listen). One reachable address is enough.
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT", required = true)]
    pub at: Vec<String>,
    /// The name of the process. For an agent, the name of its node.
    #[arg(long)]
    pub name: String,
    /// The role to join with [default: the token's].
    #[arg(long)]
    pub role: Option<Role>,
    #[command(flatten)]
    pub format: OutputArgs,
}

#[derive(Debug, clap::Args)]
pub struct Token {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: TokenCommand,
}

#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a token and print it. It cannot be shown again.
    Create {
        /// The role that the token is for: agent for a node, control for a control host, or a single control role.
        #[arg(long)]
        role: Role,
        /// Restrict the token to this name [default: any unused name].
        #[arg(long)]
        name: Option<String>,
        /// How long the token is valid: a number with s, m, h or d, at most 30d.
        #[arg(long, default_value = "1h", value_parser = parse_duration)]
        ttl: u64,
    },
    /// List tokens that are valid or expired within the last day.
    List,
    /// Revoke a token. Processes that joined with it remain members.
    Revoke {
        /// The id that `list` shows, or a prefix of it.
        id: String,
    },
}

/// Parses a duration such as `90s`, `10m`, `1h` or `2d` into seconds.
fn parse_duration(text: &str) -> Result<u64, String> {
    let bad = || format!("{text:?} is not a duration, such as 10m, 1h or 2d");
    let unit = text.chars().last().ok_or_else(bad)?;
    let secs = match unit {
        's' => 1,
        'm' => 60,
        'h' => 3600,
        'd' => 86_400,
        _ => return Err(bad()),
    };
    let number: u64 = text[..text.len() - 1].parse().map_err(|_| bad())?;
    number.checked_mul(secs).filter(|secs| *secs > 0).ok_or_else(bad)
}

impl From<TokenCommand> for Request {
    fn from(request: TokenCommand) -> Request {
        Request::Members(match request {
            TokenCommand::Create { role, name, ttl } => MembersRequest::CreateToken(wire::CreateTokenRequest {
                role: role.to_string(),
                name: name.unwrap_or_default(),
                ttl_secs: ttl,
            }),
            TokenCommand::List => MembersRequest::Tokens,
            TokenCommand::Revoke { id } => MembersRequest::RevokeToken(id),
        })
    }
}
