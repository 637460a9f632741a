//! Arguments of `mainstay import`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use networks::address::Pool;

use super::ClientArgs;

const HEADING: &str = "Source cloud";

#[derive(Debug, Args)]
pub struct ImportArgs {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: ImportCommand,
}

#[derive(Debug, Subcommand)]
pub enum ImportCommand {
    /// Take over the projects of a running OpenStack, with their ids and addresses.
    Openstack(Box<OpenstackArgs>),
}

#[derive(Debug, Args)]
pub struct OpenstackArgs {
    #[command(flatten)]
    pub source: SourceFlags,
    #[command(subcommand)]
    pub command: PhaseCommand,
}

#[derive(Debug, Args)]
pub struct SourceFlags {
    /// The source's entry in clouds.yaml, with an administrator's credentials. Only `status` needs none.
    #[arg(long, value_name = "NAME", global = true, help_heading = HEADING)]
    pub source: Option<String>,
    /// The file with that entry [default: the usual clouds.yaml].
    #[arg(long, value_name = "FILE", global = true, help_heading = HEADING)]
    pub source_file: Option<PathBuf>,
    /// The source's region [default: that of the entry].
    #[arg(long, value_name = "NAME", global = true, help_heading = HEADING)]
    pub source_region: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum PhaseCommand {
    /// List the resources that would be imported, translated or refused. It only reads, and needs no cell.
    Plan {
        /// Projects, as NAME, DOMAIN/NAME or id [default: all].
        #[arg(value_name = "PROJECT")]
        projects: Vec<String>,
        /// Do not check conflicts and capacity in this machine's cell.
        #[arg(long)]
        no_cell: bool,
        #[command(flatten)]
        flags: ImportFlags,
    },
    /// Import projects, users, quotas, flavors, images and shared networks, without downtime.
    Prepare {
        /// Unused addresses of a shared subnet, which the cell allocates instead of the source. Repeatable.
        #[arg(long, value_name = "FIRST-LAST", value_delimiter = ',')]
        addresses: Vec<Pool>,
        #[command(flatten)]
        flags: ImportFlags,
    },
    /// Create a small project in the source, cut it over, roll it back, and remove it.
    Rehearse {
        #[command(flatten)]
        flags: ImportFlags,
    },
    /// Stop the servers of projects in the source, and start them here.
    Cutover {
        /// Projects, as NAME, DOMAIN/NAME or id. They are rolled back or committed together.
        #[arg(value_name = "PROJECT", required = true)]
        projects: Vec<String>,
        /// Do not ask if copied disks may not fit, or before reversing an unfinished rollback of such disks.
        #[arg(long, short)]
        yes: bool,
        #[command(flatten)]
        flags: ImportFlags,
    },
    /// Return a project to the source, with those that were cut over with it.
    Rollback {
        /// The project, as NAME, DOMAIN/NAME or id.
        project: String,
        /// Continue without this resource, which the source has lost. Its copy here is erased. Repeatable.
        #[arg(long, value_name = "ID", value_delimiter = ',')]
        abandon: Vec<String>,
        /// Do not ask before discarding the changes that were made here.
        #[arg(long, short)]
        yes: bool,
    },
    /// End the way back, and delete a project's imported resources in the source.
    Commit {
        /// The project, as NAME, DOMAIN/NAME or id.
        project: String,
        /// Do not ask.
        #[arg(long, short)]
        yes: bool,
    },
    /// Show the phase and step of each project.
    Status,
}

#[derive(Debug, Args)]
pub struct ImportFlags {
    /// An export of Keystone's password and application credential hashes. Repeatable.
    #[arg(long, value_name = "FILE")]
    pub hashes: Vec<PathBuf>,
    /// Nova's images_rbd_pool. Without it, root disks are copied [default: as in `prepare`].
    #[arg(long, value_name = "POOL")]
    pub nova_pool: Option<String>,
    /// Nova's dhcp_domain [default: as in `prepare`, or novalocal].
    #[arg(long, value_name = "NAME")]
    pub nova_domain: Option<String>,
    /// Nova's hw_machine_type for x86_64, such as q35 [default: as in `prepare`, or pc].
    #[arg(long, value_name = "TYPE")]
    pub nova_machine_type: Option<String>,
    /// The Ceph pool of a Cinder backend, or `copy` to copy its volumes. Repeatable [default: as in `prepare`, or detected].
    #[arg(long, value_name = "BACKEND=POOL", value_parser = parse_mapping, value_delimiter = ',')]
    pub cinder_pool: Vec<(String, String)>,
    /// The cell's name for a physical network of the source. Repeatable [default: as in `prepare`, or the same name].
    #[arg(long, value_name = "SOURCE=CELL", value_parser = parse_mapping, value_delimiter = ',')]
    pub physnet: Vec<(String, String)>,
    /// Copy the disks in Ceph too, instead of adopting them.
    #[arg(long)]
    pub copy_disks: bool,
    /// Import servers with empty ephemeral disks, instead of adopting or refusing them.
    #[arg(long)]
    pub discard_ephemeral: bool,
    /// Leave this resource in the source, or all resources of a service type such as `dns`. `dns-records`, `bgp`, `amphorae` and `logins` accept those differences. Repeatable.
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    pub leave: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
#[error("write two names with = between them")]
struct InvalidMapping;

fn parse_mapping(text: &str) -> Result<(String, String), InvalidMapping> {
    let (name, value) = text.split_once('=').filter(|(name, _)| !name.trim().is_empty()).ok_or(InvalidMapping)?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}
