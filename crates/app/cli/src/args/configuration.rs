//! Arguments of `mainstay config`.

use clap::Subcommand;
use config::keys::stored_name;
use pki::Role;
use proto::operator::v1 as wire;

use super::ClientArgs;
use crate::request::{ConfigRequest, Request};

#[derive(Debug, clap::Args)]
pub struct Config {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// List all keys with their values, including defaults.
    List,
    /// Show values that were set.
    Get {
        /// The key [default: all that were set].
        key: Option<String>,
        /// Include keys with their default value.
        #[arg(long)]
        all: bool,
    },
    /// Set a key for the cell, a zone, a role or a node. The most specific value wins: node, role, zone, cell.
    Set {
        /// The key.
        key: String,
        /// The value.
        #[arg(allow_hyphen_values = true)]
        value: String,
        #[command(flatten)]
        scope: Scope,
    },
    /// Remove the value of a key for the cell, a zone, a role or a node.
    Unset {
        /// The key.
        key: String,
        #[command(flatten)]
        scope: Scope,
    },
    /// Show the history of changes with author and time, newest first.
    History {
        /// The key [default: all].
        key: Option<String>,
    },
    /// Set everything as it was at a revision. This is a change like any other and can be rolled back, too.
    Rollback {
        /// A revision that `history` shows, or any other of the store.
        revision: u64,
    },
    /// Document a key, and show which value applies and why.
    Explain {
        /// The key.
        key: String,
        /// The value for this node, in its zone.
        #[arg(long)]
        node: Option<String>,
        /// The value for processes with this role.
        #[arg(long)]
        role: Option<Role>,
        /// For this availability zone.
        #[arg(long)]
        zone: Option<String>,
    },
}

/// The scope of a key: at most one of these; by default the whole cell.
#[derive(Debug, clap::Args)]
#[group(multiple = false)]
pub struct Scope {
    /// For this availability zone.
    #[arg(long)]
    pub zone: Option<String>,
    /// For processes with this role.
    #[arg(long)]
    pub role: Option<Role>,
    /// For this node.
    #[arg(long)]
    pub node: Option<String>,
}

impl From<Scope> for config::Scope {
    fn from(scope: Scope) -> config::Scope {
        let zone = scope.zone.map(config::Scope::Zone);
        let role = scope.role.map(config::Scope::Role);
        let node = scope.node.map(config::Scope::Node);
        node.or(role).or(zone).unwrap_or(config::Scope::Cell)
    }
}

impl From<ConfigCommand> for Request {
    fn from(command: ConfigCommand) -> Request {
        let stored = |key: &str| stored_name(key).to_owned();
        let at = |scope: Scope| config::Scope::from(scope).to_string();
        Request::Config(match command {
            ConfigCommand::List => ConfigRequest::Get(wire::GetConfigRequest { key: String::new(), all: true }),
            ConfigCommand::Get { key, all } => {
                ConfigRequest::Get(wire::GetConfigRequest { key: stored(&key.unwrap_or_default()), all })
            }
            ConfigCommand::Set { key, value, scope } => {
                ConfigRequest::Set(wire::SetConfigRequest { key: stored(&key), scope: at(scope), value })
            }
            ConfigCommand::Unset { key, scope } => {
                ConfigRequest::Unset(wire::UnsetConfigRequest { key: stored(&key), scope: at(scope) })
            }
            ConfigCommand::History { key } => {
                ConfigRequest::History(wire::ConfigHistoryRequest { key: stored(&key.unwrap_or_default()) })
            }
            ConfigCommand::Rollback { revision } => ConfigRequest::Rollback(wire::RollbackConfigRequest { revision }),
            ConfigCommand::Explain { key, node, role, zone } => ConfigRequest::Explain(wire::ExplainConfigRequest {
                key: stored(&key),
                zone: zone.unwrap_or_default(),
                role: role.map(|role| role.to_string()).unwrap_or_default(),
                node: node.unwrap_or_default(),
            }),
        })
    }
}
