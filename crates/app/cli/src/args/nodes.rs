//! `mainstay node`.

use std::path::PathBuf;

use clap::Subcommand;
use pki::Role;
use proto::join::v1 as join;

use super::{ClientArgs, DisableArgs, EnableArgs, Maintenance, SpareArgs};
use crate::request::{MembersRequest, Request};

#[derive(Debug, clap::Args)]
pub struct Nodes {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: NodesCommand,
}

#[derive(Debug, Subcommand)]
pub enum NodesCommand {
    #[command(flatten)]
    Query(NodesQuery),
    #[command(flatten)]
    Maintenance(Maintenance),
    /// Schedule no new servers to a node. Its servers keep running there.
    #[command(alias = "cordon")]
    Disable(DisableArgs),
    /// Schedule new servers to a disabled node again.
    #[command(alias = "uncordon")]
    Enable(EnableArgs),
    /// Hold a node's capacity for host failures: only evacuations and drains place servers on it.
    Spare(SpareArgs),
    /// List this host's PCI devices, and whether each could be offered to guests. Needs no cell.
    Devices,
    /// Check this host's KVM, vhost, IOMMU, huge pages and clock, then boot a guest on it and migrate it live. Exits with 1 if
    /// a check fails.
    Check(NodeCheck),
}

#[derive(Debug, clap::Args)]
pub struct NodeCheck {
    /// Also measure CPU, disk and network in the guest and on the bare host.
    #[arg(long)]
    pub bench: bool,
    /// An administrator's credentials [default: openrc in the cell's home].
    #[arg(long, value_name = "FILE")]
    pub openrc: Option<PathBuf>,
    /// The name of this host's node [default: the node with an address of this host].
    #[arg(long, value_name = "NAME")]
    pub node: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum NodesQuery {
    /// List nodes, their capacity, and guests that the cell does not know.
    List,
    /// Show a node's state, release and capacity.
    Show {
        /// The name of the node.
        node: String,
    },
    /// List processes that joined with a token, and those that were removed.
    Members,
    /// Let nodes return that were off until their certificates expired, or while the CA was replaced. `mainstay status` lists them.
    Approve {
        /// The nodes. Another process is named as ROLE/NAME.
        #[arg(required_unless_present = "all", conflicts_with = "all", value_delimiter = ',')]
        names: Vec<String>,
        /// Approve all that wait.
        #[arg(long)]
        all: bool,
    },
    /// Remove a process from the cell. Its key is refused everywhere and its connections end at once. A node's guests keep
    /// running, unmanaged. A process of the home that created the cell must be stopped first, and its key stays valid.
    Remove {
        /// The name of the process.
        name: String,
        /// The role of the process.
        #[arg(long, default_value = "agent")]
        role: Role,
        /// Remove it even if it has servers, or the only copy of a volume, a snapshot, an image or a backup.
        #[arg(long)]
        force: bool,
    },
}

impl From<NodesQuery> for Request {
    fn from(request: NodesQuery) -> Request {
        match request {
            NodesQuery::List => Request::Nodes,
            NodesQuery::Show { node } => Request::Node(node),
            NodesQuery::Members => Request::Members(MembersRequest::Members),
            NodesQuery::Approve { names, all } => {
                Request::Members(MembersRequest::Approve(join::ApproveMembersRequest { names, all }))
            }
            NodesQuery::Remove { name, role, force } => {
                let role = role.to_string();
                Request::Members(MembersRequest::Remove(join::RemoveMemberRequest { role, name, force }))
            }
        }
    }
}
