//! The arguments of `mainstay operator`.

use super::output::ClientArgs;

#[derive(Debug, clap::Args)]
pub struct OperatorArgs {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: OperatorCommand,
}

#[derive(Debug, clap::Subcommand)]
pub enum OperatorCommand {
    /// Assign the operator role to a user or a group, or change its assignment.
    Add {
        #[command(flatten)]
        holder: HolderArgs,
        /// Allow no changes, and no access to secrets.
        #[arg(long)]
        read_only: bool,
        /// An identity provider whose logins have the role; may be repeated. By default, the user's or group's own.
        #[arg(long = "provider", value_name = "NAME")]
        providers: Vec<String>,
    },
    /// List the users and groups that have the role.
    List,
    /// Revoke the role. That also ends running commands that read or watch.
    Remove(HolderArgs),
}

#[derive(Debug, clap::Args)]
pub struct HolderArgs {
    /// The user: its name, NAME@DOMAIN, or its id.
    #[arg(required_unless_present = "group", conflicts_with = "group")]
    pub user: Option<String>,
    /// A group instead of a user, named in the same way.
    #[arg(long)]
    pub group: Option<String>,
    /// The name or id of the domain, if several domains have that name.
    #[arg(long)]
    pub domain: Option<String>,
}
