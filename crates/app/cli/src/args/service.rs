//! Arguments of `mainstay service`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::ClientArgs;

#[derive(Debug, Args)]
pub struct ServiceArgs {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: ServiceCommand,
}

#[derive(Debug, Subcommand)]
pub enum ServiceCommand {
    /// Create a service's user and endpoints, and print its settings. A repetition prints the same password.
    Add(ServiceFlags),
    /// List the services beside the cell.
    List,
    /// Remove a service's users and endpoints. Its own data remains.
    Remove {
        /// The service's name or type.
        name: String,
        /// Confirm that tenants lose access to Barbican's secrets, or that Heat's stacks lose their trusts.
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Args)]
pub struct ServiceFlags {
    /// The name of the service and its user: radosgw, designate, heat, barbican, or any other with --type.
    pub name: String,
    /// The address at which tenants reach it. Required for a new service.
    #[arg(long, alias = "public-url")]
    pub url: Option<String>,
    /// The address at which other services reach it. Default: the same.
    #[arg(long, value_name = "URL")]
    pub internal_url: Option<String>,
    /// Its type in the catalog.
    #[arg(long = "type", value_name = "TYPE")]
    pub service_type: Option<String>,
    /// Set the user's password from this file; `-` is standard input or a prompt. Default: generated once.
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Generate new passwords. The service fails until it is restarted with them.
    #[arg(long, conflicts_with = "password_file")]
    pub new_password: bool,
    /// Write the CA certificates of the cell's API to this file.
    #[arg(long, value_name = "FILE")]
    pub save_ca: Option<PathBuf>,
    /// The path of those certificates on the service's hosts. Default: /etc/NAME/mainstay-ca.crt.
    #[arg(long, value_name = "PATH")]
    pub ca_path: Option<String>,
}
