//! The benchmarks, in the order of the result table.

mod allocations;
mod alone;
mod answers;
mod audit;
mod balancers;
mod binary;
mod cluster;
mod creates;
mod cycles;
mod etcd;
mod failover;
mod first;
mod footprint;
mod full;
mod guests;
mod idle;
mod import;
mod lists;
mod liveness;
mod migrations;
mod mixed;
mod nodes;
pub mod overload;
pub mod packets;
mod placement;
mod plugs;
mod ports;
mod reads;
mod real_server;
mod restarts;
mod rounds;
pub mod rpc;
pub mod scale;
mod scheduler;
mod store;
mod tokens;
mod undo;
pub mod volumes;

use std::time::Duration;

use clap::ValueEnum;

use crate::Settings;
use crate::table::Row;

/// A benchmark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Figure {
    /// Concurrent server creates until ACTIVE: throughput, cost per server, and that none is lost.
    Creates,
    /// Creates in consecutive rounds: rate, CPU and memory as the cell fills; then a search, and a list after a restart.
    Rounds,
    /// Creates on a cluster of three control hosts with 500 nodes: the rate, and CPU, transactions, keys and bytes per create.
    Cluster,
    /// The rate of creates with 1,000 nodes, relative to that with 50.
    Nodes,
    /// Nine reads to one create: requests per second and their latency.
    Mixed,
    /// Up to 5,000 nodes and 500,000 servers in 20,000 projects: creates, lists, idle cost and recovery. Only by name.
    Scale,
    /// Twenty times the capacity in creates: goodput, fairness, a quiet tenant's latency, memory and recovery.
    Overload,
    /// One create at a time.
    Alone,
    /// Reads of one server and of server lists, compared with bare axum.
    Reads,
    /// Allocations that other services make through the placement API.
    Allocations,
    /// Logins, compared with bare argon2.
    Tokens,
    /// Calls between processes, compared with bare tonic.
    Rpc,
    /// Endpoint failover under load, compared with bare tonic's balancing; server migration, compared with plain QEMU.
    Moves,
    /// Restart of a killed agent with fifty real guests.
    Restarts,
    /// Allocation candidates and claims, with a thousand and with ten thousand providers.
    Placement,
    /// Scheduling: decisions per second, races between schedulers, a replayed month, and shadow policies.
    Scheduler,
    /// Commits, compared with bare SQLite.
    Store,
    /// Commits that share a bounded counter on real etcd, compared with plain etcd transactions and a naive retry loop.
    Etcd,
    /// Repeated server creation and deletion, and the residue in the store.
    Cycles,
    /// From exec to `ready`, and memory: a new cell, and one with many servers.
    Full,
    /// From exec to the first responses, with a hundred thousand servers in the store.
    Answers,
    /// The size of the binary.
    Binary,
    /// From exec on a new home to the first real server.
    First,
    /// The writes of an idle cell with a thousand nodes.
    Idle,
    /// A thousand sessions: detection time of deaths, partitions and changes, and their idle cost.
    Liveness,
    /// Packets between servers, across hosts and routers and to external networks, compared with bare kernel paths.
    Packets,
    /// A network with a thousand ports on a hundred nodes: propagation time and cost of one more port.
    Ports,
    /// One more port on a real node with 500 of a network's 10,000, compared with an empty node; a node joining a router.
    Plugs,
    /// Load balancers: the first response, changes under load, failover, memory, and throughput compared with bare HAProxy.
    Balancers,
    /// Volumes: creates, writes, attachments, snapshots, images, backups and 10 TB, compared with the bare tools. About an
    /// hour and 15 GiB of memory with the default sizes. Only by name.
    Volumes,
    /// Disk and network speed inside guests, compared with plain QEMU with the options of Proxmox.
    Guests,
    /// Pages of every list of the APIs, with a thousand to a hundred thousand records of each kind.
    Lists,
    /// Archiving, queries and verification of an audit log with a million entries.
    Audit,
    /// The takeover of ten thousand servers with their ports and disks, without a source cloud.
    Import,
    /// The undo of a hundred servers with volumes, and the cost of the recycle bin for creates and deletes.
    Undo,
}

impl Figure {
    /// Whether it starts `--binary`. The others measure the code that is linked into this program.
    pub fn uses_binary(self) -> bool {
        !matches!(
            self,
            Figure::Rpc
                | Figure::Store
                | Figure::Etcd
                | Figure::Packets
                | Figure::Plugs
                | Figure::Lists
                | Figure::Audit
        )
    }
}

/// Pause between two benchmarks, so that the writeback of one does not burden the next.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs the selected benchmarks. Returns the rows, and the names of those that failed.
pub async fn all(settings: &Settings) -> anyhow::Result<(Vec<Row>, Vec<String>)> {
    let (mut rows, mut failed) = (Vec::new(), Vec::new());
    for figure in Figure::value_variants() {
        let name = figure.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default();
        if !is_chosen(*figure, settings) {
            continue;
        }
        eprintln!("=== {name}");
        // Boxed: each is a large future, and only one is alive at a time.
        let measure = async |settings: &Settings| crate::load::local(Box::pin(one(*figure, settings))).await;
        let measured = match settings.against_binary.as_ref().filter(|_| figure.uses_binary()) {
            Some(other) => crate::against::compare(settings, other, measure).await,
            None => measure(settings).await,
        };
        match measured {
            Ok(measured) => {
                measured.iter().for_each(|row| eprintln!("    {}", crate::against::tabulate(row).line()));
                rows.extend(measured);
            }
            Err(error) => {
                eprintln!("    {name} failed: {error:#}");
                failed.push(name);
            }
        }
        rustix::fs::sync();
        tokio::time::sleep(PAUSE).await;
    }
    Ok((rows, failed))
}

fn is_chosen(figure: Figure, settings: &Settings) -> bool {
    match (settings.only.is_empty(), &settings.against_binary) {
        (false, _) => settings.only.contains(&figure),
        (true, Some(_)) => figure == Figure::Rounds,
        (true, None) => !matches!(figure, Figure::Scale | Figure::Volumes),
    }
}

async fn one(figure: Figure, settings: &Settings) -> anyhow::Result<Vec<Row>> {
    match figure {
        Figure::Creates => creates::measure(settings).await,
        Figure::Rounds => rounds::measure(settings).await,
        Figure::Cluster => cluster::measure(settings).await,
        Figure::Nodes => nodes::measure(settings).await,
        Figure::Mixed => mixed::measure(settings).await,
        Figure::Scale => scale::measure(settings).await,
        Figure::Overload => overload::measure(settings).await,
        Figure::Alone => alone::measure(settings).await,
        Figure::Reads => reads::measure(settings).await,
        Figure::Allocations => allocations::measure(settings).await,
        Figure::Tokens => tokens::measure(settings).await,
        Figure::Rpc => rpc::measure().await,
        Figure::Restarts => restarts::measure(settings).await,
        Figure::Moves => {
            Ok(migrations::measure(settings).await?.into_iter().chain(failover::measure().await?).collect())
        }
        Figure::Placement => placement::measure(settings).await,
        Figure::Scheduler => scheduler::measure(settings).await,
        Figure::Store => store::measure(settings).await,
        Figure::Etcd => etcd::measure().await,
        Figure::Cycles => cycles::measure(settings).await,
        Figure::Full => full::measure(settings).await,
        Figure::Answers => answers::measure(settings).await,
        Figure::Binary => binary::measure(settings),
        Figure::First => first::measure(settings).await,
        Figure::Idle => idle::measure(settings).await,
        Figure::Liveness => liveness::measure(settings).await,
        Figure::Packets => packets::measure(settings).await,
        Figure::Plugs => plugs::measure().await,
        Figure::Ports => ports::measure(settings).await,
        Figure::Balancers => balancers::measure(settings).await,
        Figure::Volumes => volumes::measure(settings).await,
        Figure::Guests => guests::measure(settings).await,
        Figure::Audit => audit::measure(settings).await,
        Figure::Import => import::measure(settings).await,
        Figure::Undo => undo::measure(settings).await,
        Figure::Lists => lists::measure().await,
    }
}
