//! `cargo xtask bench`: a cell's throughput and cost, compared with bare baselines (peers) under the same load.
//!
//! ```text
//! cargo xtask bench                                   all figures but `scale` and `volumes`, about half an hour
//! cargo xtask bench --only creates --seconds 20       one of them, shorter
//! cargo xtask bench volumes --part backups            one part of one
//! cargo xtask bench --against HEAD~5                  the ratios to an earlier revision
//! cargo xtask bench --page                            regenerates the performance page
//! cargo xtask bench --binary target/profiling/mainstay --only creates,alone
//! ```
//!
//! Each benchmark is one file under `figures`. It starts its own cells, in its own directory and on loopback only, and
//! returns rows for the table that is printed at the end. Each baseline is one file under `peers`: the same bytes at
//! the same concurrency, without our code. Ours and the baseline alternate, and the median of the rounds is printed: on
//! a small shared machine, only adjacent measurements are comparable.
//!
//! This process is the load generator. Daemons and baseline servers are separate processes, and are killed by PID. As
//! root it first enters its own network namespace, so that the traffic on `lo` is the cell's alone.
//!
//! There are deliberately no thresholds that fail a build: results from a laptop are only informative.

#![expect(
    unreachable_pub,
    reason = "a binary exports nothing: `pub` marks the items that a module offers to its siblings"
)]
#![expect(clippy::disallowed_methods, reason = "a benchmark is about real processes in real time")]

mod against;
mod api;
mod cell;
mod cluster;
mod echo;
mod figures;
mod fleet;
mod history;
mod http_client;
mod inside;
mod load;
mod many;
mod metrics;
mod page;
mod peers;
mod probe;
mod serve;
mod stats;
mod syncs;
mod table;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};

use figures::Figure;
use figures::overload::Scenario;
use figures::packets::Traffic;
use figures::scale::{Layout, Phase};

/// Benchmark Mainstay cells and their components.
#[derive(Debug, Clone, Parser)]
#[command(name = "bench")]
pub struct Settings {
    /// Run only these benchmarks.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Figure>,
    /// How long to create servers, in seconds [default: 60; 10 for each round of `rounds`, `cluster`, `nodes` and `mixed`;
    /// 8 for each run of `overload`; until the cell is full for each layout of `scale`].
    #[arg(long)]
    seconds: Option<u64>,
    /// Run only these scenarios of `overload`.
    #[arg(long, value_delimiter = ',')]
    scenario: Vec<Scenario>,
    /// Number of clients that flood the cell in `overload`, each with its own connection.
    #[arg(long, default_value_t = 1900)]
    flood_clients: usize,
    /// The binary to measure.
    #[arg(long)]
    binary: PathBuf,
    /// Also measure this binary, and print ratios. `cargo xtask bench --against REV` builds it from a git revision.
    /// Without `--only`, the benchmark is `rounds`.
    #[arg(long)]
    against_binary: Option<PathBuf>,
    /// How often each of the two binaries is measured.
    #[arg(long, default_value = "2")]
    pairs: NonZeroUsize,
    /// Number of rounds in `rounds`.
    #[arg(long, default_value = "4")]
    rounds: NonZeroUsize,
    /// Add rounds until the cell has this many servers.
    #[arg(long, value_name = "SERVERS")]
    until: Option<usize>,
    /// Create the servers of `rounds` without a network.
    #[arg(long)]
    no_network: bool,
    /// Run only these layouts of `scale`.
    #[arg(long, value_delimiter = ',')]
    layout: Vec<Layout>,
    /// Run only these phases of `scale`, after the cell is filled.
    #[arg(long, value_delimiter = ',')]
    phase: Vec<Phase>,
    /// How often `scale` restarts the control process.
    #[arg(long, default_value = "3")]
    restarts: NonZeroUsize,
    /// Send only this traffic in `packets`.
    #[arg(long, value_delimiter = ',')]
    traffic: Vec<Traffic>,
    /// Divide the sizes of `scale` by this number.
    #[arg(long, default_value = "1")]
    shrink: NonZeroUsize,
    /// Number of concurrent clients that create servers.
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// Number of fake nodes in the cell in which servers are created [default: 100; 50 for `rounds`; 500 on a
    /// cluster; 1,000 for `nodes`].
    #[arg(long)]
    nodes: Option<usize>,
    /// Number of servers for the measurements of a full cell, and for `import`.
    #[arg(long, default_value_t = 10_000)]
    servers: usize,
    /// Number of servers to create and delete when measuring residue. A small number also shortens `undo`.
    #[arg(long, default_value_t = 10_000)]
    cycles: usize,
    /// Number of servers in the store when measuring start-up.
    #[arg(long, default_value_t = 100_000)]
    stored: usize,
    /// How long to observe the idle cell, in seconds.
    #[arg(long, default_value_t = 300)]
    idle_seconds: u64,
    /// How long to observe the idle cell with a thousand sessions, in seconds.
    #[arg(long, default_value_t = 60)]
    quiet_seconds: u64,
    /// The store backend of the cells.
    #[arg(long, value_enum, default_value = "embedded")]
    store: StoreBackend,
    /// Spread the clients of a cluster over its three addresses.
    #[arg(long)]
    spread: bool,
    /// Directory for the cells' homes; it must be on a disk, not in memory.
    #[arg(long)]
    dir: PathBuf,
    /// Output format.
    #[arg(long, value_enum, default_value = "table")]
    output: Output,
    /// Set if this process is already in its own network namespace.
    #[arg(long, hide = true)]
    inside: bool,
    #[command(flatten)]
    volumes: figures::volumes::Options,
    #[command(flatten)]
    page: page::PageOptions,
}

impl Settings {
    /// The number of fake nodes.
    fn nodes(&self) -> usize {
        self.nodes.unwrap_or(100)
    }

    /// How long to create servers.
    fn span(&self) -> Duration {
        Duration::from_secs(self.seconds.unwrap_or(60))
    }
}

/// The store backend of a cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum StoreBackend {
    /// Embedded in the control process.
    Embedded,
    /// A single-member etcd on this machine.
    Etcd,
    /// The cluster that the manual builds, with three control processes. Only for `mixed`.
    Cluster,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Output {
    /// A human-readable table.
    Table,
    /// Machine-readable JSON.
    Json,
}

fn main() -> ExitCode {
    let ended = serve::run_if_requested().unwrap_or_else(|| {
        let settings = Settings::parse();
        if !settings.inside {
            // Returns only if no namespace can be created.
            inside::enter();
        }
        run(&settings)
    });
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(settings: &Settings) -> anyhow::Result<()> {
    std::fs::create_dir_all(&settings.dir)?;
    // A flood has more connections than the usual soft limit allows.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    // One thread, because the generator competes for the same CPUs as the system under test.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let measured = async {
        let mut terminate = signal(SignalKind::terminate())?;
        // Dropping a benchmark stops the processes that it started.
        tokio::select! {
            ended = Box::pin(measure(settings)) => ended,
            _ = terminate.recv() => Err(anyhow::anyhow!("terminated by SIGTERM")),
            _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
        }
    };
    runtime.block_on(measured)
}

async fn measure(settings: &Settings) -> anyhow::Result<()> {
    if let Some(root) = &settings.page.root {
        return page::generate(settings, root).await;
    }
    let (rows, failed) = figures::all(settings).await?;
    let rows: Vec<_> = rows.iter().map(against::tabulate).collect();
    match settings.output {
        Output::Table => print!("{}", table::render(&rows)),
        Output::Json => println!("{}", serde_json::to_string_pretty(&rows)?),
    }
    if failed.is_empty() { Ok(()) } else { anyhow::bail!("not measured: {}", failed.join(", ")) }
}
