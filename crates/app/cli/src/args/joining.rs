//! Arguments for creating a cell and for joining hosts to it.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use daemon::flag_values::parse_ttl;
use daemon::home::{DriverKind, INSTALLED, StoredAt};
use pki::Role;
use proto::join::v1 as wire;

use super::{ClientArgs, OutputArgs};
use crate::request::{MembersRequest, Request};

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
    #[arg(long, env = "MAINSTAY_JOIN_TOKEN", hide_env_values = true, required = true, num_args = 1..)]
    pub token: Vec<String>,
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
        /// How long the token is valid, such as 10m or 1h30m; at most 30d.
        #[arg(long, default_value = "1h", value_parser = parse_ttl)]
        ttl: Duration,
    },
    /// List tokens that are valid or expired within the last day.
    List,
    /// Revoke a token. Processes that joined with it remain members.
    Revoke {
        /// The id that `list` shows, or a prefix of it.
        id: String,
    },
}

impl From<TokenCommand> for Request {
    fn from(request: TokenCommand) -> Request {
        Request::Members(match request {
            TokenCommand::Create { role, name, ttl } => MembersRequest::CreateToken(wire::CreateTokenRequest {
                role: role.to_string(),
                name: name.unwrap_or_default(),
                ttl_secs: ttl.as_secs(),
            }),
            TokenCommand::List => MembersRequest::Tokens,
            TokenCommand::Revoke { id } => MembersRequest::RevokeToken(id),
        })
    }
}
