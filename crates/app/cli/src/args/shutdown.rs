//! The arguments of `mainstay shutdown`.

use super::output::ClientArgs;

/// `mainstay shutdown`.
#[derive(clap::Args, Debug)]
pub struct ShutdownArgs {
    #[command(flatten)]
    pub ask: ClientArgs,
    /// Shut down. Without it, only the plan is shown.
    #[arg(long)]
    pub yes: bool,
    /// Only show the plan.
    #[arg(long, conflicts_with = "yes")]
    pub plan: bool,
    /// Stop the servers, and leave the hosts on.
    #[arg(long)]
    pub servers_only: bool,
    /// Start the servers again that a shutdown has stopped.
    #[arg(long, conflicts_with_all = ["plan", "servers_only"])]
    pub cancel: bool,
}
