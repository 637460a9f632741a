//! Arguments of the commands that explain and simulate placement.

use std::path::PathBuf;

use clap::Subcommand;
use daemon::flag_values::parse_days;
use proto::operator::v1 as wire;

use super::ClientArgs;
use crate::request::{PlacementsRequest, Request};

#[derive(Debug, clap::Args)]
pub struct Why {
    #[command(flatten)]
    pub ask: ClientArgs,
    /// The name or id of a server, or of a volume, a snapshot, a backup or a load balancer.
    pub server: String,
}

#[derive(Debug, clap::Args)]
pub struct WhyNot {
    #[command(flatten)]
    pub ask: ClientArgs,
    /// The server's name or id.
    pub server: String,
    /// The node.
    pub node: String,
}

const NEW_SERVER_OPTIONS: [&str; 5] = ["count", "zone", "project", "image", "group"];

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("question").required(true).args(["flavor", "lose", "lose_each"]))]
pub struct WhatIf {
    #[command(flatten)]
    pub ask: ClientArgs,
    /// Show the outcome for each server if this node or zone fails. Repeat it for several that fail together.
    #[arg(long, value_name = "NODE|ZONE", value_delimiter = ',', num_args = 1.., conflicts_with_all = NEW_SERVER_OPTIONS)]
    pub lose: Vec<String>,
    /// Show for each node how many servers recover if it fails.
    #[arg(long, conflicts_with_all = NEW_SERVER_OPTIONS)]
    pub lose_each: bool,
    /// Show whether new servers of this flavor would fit: its name or id.
    #[arg(long)]
    pub flavor: Option<String>,
    /// The number of servers.
    #[arg(long, default_value = "1")]
    pub count: u32,
    /// Only in this availability zone.
    #[arg(long, default_value = "")]
    pub zone: String,
    /// The name or id of the project that owns them. Some hosts are reserved for some projects.
    #[arg(long, default_value = "")]
    pub project: String,
    /// The name or id of their image, which may have host requirements.
    #[arg(long, default_value = "")]
    pub image: String,
    /// The policy of a server group that they would be in, such as anti-affinity.
    #[arg(long, default_value = "")]
    pub group: String,
}

impl From<WhatIf> for Request {
    fn from(args: WhatIf) -> Request {
        Request::Placements(PlacementsRequest::WhatIf(wire::SimulatePlacementRequest {
            flavor: args.flavor.unwrap_or_default(),
            count: args.count,
            availability_zone: args.zone,
            project: args.project,
            image: args.image,
            group_policy: args.group,
        }))
    }
}

#[derive(Debug, clap::Args)]
pub struct SchedArgs {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: SchedCommand,
}

#[derive(Debug, Subcommand)]
pub enum SchedCommand {
    /// Show the policy of each scheduler.
    Policy,
    /// Compare a policy in shadow mode (`config set scheduler.shadow`) with the real one.
    Shadow,
    /// Record a trace for `replay` until interrupted: one line for each server that is created or deleted.
    Record {
        /// The file.
        file: PathBuf,
    },
    /// Replay a trace on a simulated cell, under one or more policies. Needs no running cell.
    Replay(Replay),
}

#[derive(Debug, clap::Args)]
pub struct Replay {
    /// The trace, as comma-separated values that `record` writes [default: a generated one].
    #[arg(long)]
    pub trace: Option<PathBuf>,
    /// The seed of a generated trace.
    #[arg(long, default_value = "1")]
    pub seed: u64,
    /// New servers in a generated trace, in addition to those at its start.
    #[arg(long, default_value = "1000000")]
    pub arrivals: u64,
    /// The length of a generated trace in days.
    #[arg(long, default_value = "30", value_parser = parse_days)]
    pub days: u64,
    /// The load of a generated trace, in per cent of the cell's vCPUs.
    #[arg(long, default_value = "90")]
    pub load: u64,
    /// The hosts: COUNT, or COUNTxVCPUSxMEMORY_GIBxDISK_GIB. Separate several kinds by commas.
    #[arg(long, default_value = "10000")]
    pub cell: scheduler_core::replay::Cell,
    /// A policy, such as "spread=1, holes=0.2", or the address of a policy program. Repeat it to compare several.
    #[arg(long = "policy", default_values = ["spread=1", "pack=1"])]
    pub policies: Vec<String>,
    /// The number of hosts that are weighed for a decision.
    #[arg(long, default_value = "64", value_parser = clap::value_parser!(u16).range(1..=4096))]
    pub sample: u16,
    /// A directory for plots and their data.
    #[arg(long)]
    pub out: Option<PathBuf>,
    /// Also write the trace to this file.
    #[arg(long)]
    pub write_trace: Option<PathBuf>,
}
