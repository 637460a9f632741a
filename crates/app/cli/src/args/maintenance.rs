//! `mainstay node drain`, `undrain`, `fence`, `disable`, `enable` and `spare`, and `mainstay rebalance`.

use std::path::PathBuf;

use super::output::ClientArgs;

/// The node, and options for migrating its servers.
#[derive(Debug, clap::Args)]
pub struct DrainArgs {
    /// The name of the node.
    pub node: String,
    /// The number of concurrent migrations.
    #[arg(long, alias = "at-once", default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub concurrency: u32,
    /// Only show the plan for each server and volume, with the destinations of the servers.
    #[arg(long)]
    pub plan: bool,
    /// Do not wait for completion. Interrupting the wait does not cancel the migrations either.
    #[arg(long)]
    pub no_wait: bool,
}

#[derive(Debug, clap::Subcommand)]
pub enum Maintenance {
    /// Migrate a node's servers, volumes and snapshots to other nodes, and schedule no new ones to it. Exits with 0 if
    /// the node is empty.
    Drain(DrainArgs),
    /// End a drain: start no further migrations, and allow new servers on the node.
    Undrain {
        #[command(flatten)]
        of: DrainArgs,
        /// Migrate the drained servers back to the node.
        #[arg(long, alias = "back")]
        migrate_back: bool,
    },
    /// Power a node off with its fence program, and start its servers elsewhere. Exits with 0 if no server is left.
    Fence {
        #[command(flatten)]
        of: DrainArgs,
        /// Confirm that the node is powered off, and skip the fence program. If the node is still on, its servers run
        /// twice.
        #[arg(long, alias = "is-off")]
        powered_off: bool,
        /// Also evacuate servers with a local disk: they are rebuilt from their images, and that disk enters the
        /// recycle bin.
        #[arg(long, alias = "anew")]
        rebuild: bool,
    },
}

#[derive(Debug, clap::Args)]
pub struct EnableArgs {
    /// The name of the node.
    pub node: String,
    /// An administrator's credentials [default: openrc in the cell's home].
    #[arg(long, value_name = "FILE")]
    pub openrc: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub struct DisableArgs {
    #[command(flatten)]
    pub target: EnableArgs,
    /// The reason, which `node list` shows.
    #[arg(long, alias = "disable-reason")]
    pub reason: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct SpareArgs {
    /// The name of the node.
    pub node: String,
    /// Allow new servers on the node again.
    #[arg(long)]
    pub release: bool,
}

#[derive(Debug, clap::Args)]
pub struct RebalanceArgs {
    #[command(flatten)]
    pub ask: ClientArgs,
    /// The maximum number of migrations.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=200))]
    pub max_migrations: u32,
    /// The number of concurrent migrations.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub concurrency: u32,
    /// Only show the migrations.
    #[arg(long)]
    pub plan: bool,
    /// Do not wait for completion. Interrupting the wait does not cancel the migrations either.
    #[arg(long)]
    pub no_wait: bool,
}
