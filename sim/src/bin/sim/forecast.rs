//! `forecast`: measures the forecast of host failures in a large cell.

use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use sim::forecast::scale::{self, Scale};

use crate::begin;

/// The allowed time: 5 s for 50,000 servers.
const LIMIT_PER_SERVER: Duration = Duration::from_micros(100);

/// Measures the forecast for the loss of each node. Fails if it takes more than 5 s per 50,000 servers.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The number of nodes.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=5000))]
    nodes: u32,
    /// The number of servers on each node.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    servers_per_node: u32,
    /// The allocated share of each node's memory, in percent.
    #[arg(long, default_value_t = 80, value_parser = clap::value_parser!(u64).range(1..=100))]
    full: u64,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let servers = args.nodes * args.servers_per_node;
    let scale =
        Scale { nodes: args.nodes.into(), servers_per_node: args.servers_per_node.into(), full_percent: args.full };
    scale::run(scale, move |cell| async move {
        let began = begin();
        let mut longest_turn = Duration::ZERO;
        let mut forecast = pin!(migration::forecast::lose_each(&cell.world, &cell.view, &cell.nodes));
        let nodes = std::future::poll_fn(|context| {
            let turn = begin();
            let polled = forecast.as_mut().poll(context);
            longest_turn = longest_turn.max(turn.elapsed());
            polled
        })
        .await?;
        let took = began.elapsed();
        let evacuated: u64 = nodes.iter().map(|node| node.evacuated).sum();
        let stranded: u64 = nodes.iter().flat_map(|node| node.stranded.values()).sum();
        println!("{} nodes, {evacuated} servers with a destination, {stranded} without", nodes.len());
        println!("{took:.2?} in total, at most {longest_turn:.1?} without yielding");
        anyhow::ensure!(evacuated + stranded == u64::from(servers), "the forecast lacks some of {servers} servers");
        Ok(if took <= LIMIT_PER_SERVER * servers { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    })
}
