//! The cost of many nodes in one network: the rate of creates with 1,000 nodes, relative to that with 50.

use super::rounds::{self, CreateLoad, Round};
use crate::Settings;
use crate::cell::{Cell, Plan};
use crate::table::{Aim, Row};

const NODES: usize = 1000;

pub async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let nodes = settings.nodes.unwrap_or(NODES);
    let few = measure_first_round(settings, rounds::NODES).await?;
    let many = measure_first_round(settings, nodes).await?;
    let share = 100.0 * many.rate() / few.rate();
    Ok(vec![
        Row::new(format!("{nodes} nodes: servers created to ACTIVE"), many.rate(), "/s"),
        Row::new(format!("{nodes} nodes: of the rate with {}", rounds::NODES), share, "%").aim(Aim::AtLeast(80.0)),
        Row::new(format!("{nodes} nodes: CPU of control and store per create"), many.control_ms + many.etcd_ms, "ms"),
        Row::new(format!("{nodes} nodes: CPU of the agents per create"), many.agents_ms, "ms"),
    ])
}

async fn measure_first_round(settings: &Settings, nodes: usize) -> anyhow::Result<Round> {
    let cell = Cell::settled(settings, Plan::fake(nodes)).await?;
    let mut load = CreateLoad::connect(&cell, settings).await?;
    let round = load.run_round(&cell).await?;
    eprintln!("    {:.0}/s with {nodes} nodes", round.rate());
    load.check_all_active().await?;
    cell.end().await?;
    // The writeback of this cell must not burden the next.
    rustix::fs::sync();
    Ok(round)
}
