//! The figures, in the order of the table.

mod allocations;
mod alone;
mod answers;
mod binary;
mod creates;
mod cycles;
mod etcd;
mod first;
mod full;
mod idle;
mod left;
mod lists;
mod liveness;
mod migrations;
mod moves;
mod packets;
mod placement;
mod ports;
mod reads;
mod real_server;
mod restarts;
pub mod rpc;
mod scheduler;
mod store;
mod tokens;
mod volumes;

use std::time::Duration;

use clap::ValueEnum;

use crate::Settings;
use crate::table::Row;

/// What can be measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Figure {
    /// Servers created to ACTIVE by many clients, what each costs, and that none is lost.
    Creates,
    /// One create at a time.
    Alone,
    /// One server and lists of servers, beside bare axum.
    Reads,
    /// Allocations that other services make through the placement API.
    Allocations,
    /// Logins, beside bare argon2.
    Tokens,
    /// Calls between processes, beside bare tonic.
    Rpc,
    /// An endpoint that moves under load, beside bare tonic's balancing; servers that move, beside plain QEMU.
    Moves,
    /// An agent that is killed under fifty real guests.
    Restarts,
    /// Who could give what, and taking it: with a thousand and with ten thousand providers.
    Placement,
    /// Choosing hosts: decisions a second, races between schedulers, a month played again, and policies that are only tried.
    Scheduler,
    /// Commits, beside bare SQLite.
    Store,
    /// Commits that share a bounded counter, on real etcd, beside transactions of etcd's and the naive loop.
    Etcd,
    /// Servers created and deleted again and again, and what that leaves in the store.
    Cycles,
    /// From exec to `ready`, and memory: a new cell, and one with many servers.
    Full,
    /// From exec to the first answers, over a store with a hundred thousand servers.
    Answers,
    /// The size of the binary.
    Binary,
    /// From exec on a new home to the first real server.
    First,
    /// What a cell with a thousand nodes writes when nothing happens.
    Idle,
    /// A thousand sessions: how soon deaths, cuts and changes are heard of, and what they cost when nothing happens.
    Liveness,
    /// Packets between servers, across hosts, routers and to outside, beside bare paths of the kernel.
    Packets,
    /// A network with a thousand ports on a hundred nodes: how soon they know of one more, and what that costs.
    Ports,
    /// Volumes: how many are made, and with a real guest what they carry and how soon they come and go, beside bare QEMU.
    Volumes,
    /// Pages of every list of the APIs, with a thousand to a hundred thousand records of each kind.
    Lists,
}

/// Between two figures: what the one before has left to the kernel to write must not be the next one's burden.
const PAUSE: Duration = Duration::from_secs(1);

/// Measures what is wanted: the rows, and the figures that failed.
pub async fn all(settings: &Settings) -> anyhow::Result<(Vec<Row>, Vec<String>)> {
    let (mut rows, mut failed) = (Vec::new(), Vec::new());
    for figure in Figure::value_variants() {
        let name = figure.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default();
        if !settings.only.is_empty() && !settings.only.contains(figure) {
            continue;
        }
        eprintln!("=== {name}");
        // Boxed: each is a large future, and only one is alive at a time.
        match crate::load::local(Box::pin(one(*figure, settings))).await {
            Ok(measured) => {
                measured.iter().for_each(|row| eprintln!("    {}", row.line()));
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

async fn one(figure: Figure, settings: &Settings) -> anyhow::Result<Vec<Row>> {
    match figure {
        Figure::Creates => creates::measure(settings).await,
        Figure::Alone => alone::measure(settings).await,
        Figure::Reads => reads::measure(settings).await,
        Figure::Allocations => allocations::measure(settings).await,
        Figure::Tokens => tokens::measure(settings).await,
        Figure::Rpc => rpc::measure().await,
        Figure::Restarts => restarts::measure(settings).await,
        Figure::Moves => Ok(migrations::measure(settings).await?.into_iter().chain(moves::measure().await?).collect()),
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
        Figure::Packets => packets::measure().await,
        Figure::Ports => ports::measure(settings).await,
        Figure::Volumes => volumes::measure(settings).await,
        Figure::Lists => lists::measure().await,
    }
}
