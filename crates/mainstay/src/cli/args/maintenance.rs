//! `mainstay node drain`, `undrain` and `fence`.

/// The node, and how its servers move.
#[derive(Debug, clap::Args)]
pub struct Emptying {
    /// The name of the node.
    pub node: String,
    /// How many servers move at a time.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub at_once: u32,
    /// Only show what would become of each server and volume.
    #[arg(long)]
    pub plan: bool,
    /// Do not wait for the end. Interrupting the wait stops nothing either.
    #[arg(long)]
    pub no_wait: bool,
}

#[derive(Debug, clap::Subcommand)]
pub enum Maintenance {
    /// Migrate a node's servers, volumes and snapshots to other nodes, and give it no new ones. Exits with 0 if it is empty.
    Drain(Emptying),
    /// End a drain: no further server leaves, and new ones may come.
    Undrain {
        #[command(flatten)]
        of: Emptying,
        /// Bring back the servers that the drain has moved.
        #[arg(long)]
        back: bool,
    },
    /// Cut a node's power with its fence program, and start its servers elsewhere. Exits with 0 if none is left.
    Fence {
        #[command(flatten)]
        of: Emptying,
        /// Give your word that the node is off; no program is run. If it is not, its servers run twice.
        #[arg(long)]
        is_off: bool,
        /// Also start servers whose disk is on the node: they begin anew from their images, and that disk is lost.
        #[arg(long)]
        anew: bool,
    },
}
