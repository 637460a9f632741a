//! Claim throughput of a whole cell with one to four independent scheduler processes.

use std::time::{Duration, Instant};

use anyhow::Context;
use harness::{ProcessSet, use_program};

use crate::Settings;
use crate::api::Admin;
use crate::figures::creates::drain;
use crate::load;
use crate::table::{Aim, Row};

const SCHEDULERS: [usize; 3] = [1, 2, 4];
const NODES: usize = 50;
const WARM_UP: Duration = Duration::from_secs(1);

pub(super) async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    use_program(&settings.binary);
    let mut rows = Vec::new();
    for count in SCHEDULERS {
        rows.push(with(settings, count).await?);
    }
    Ok(rows)
}

async fn with(settings: &Settings, schedulers: usize) -> anyhow::Result<Row> {
    let (cell, mut processes) = ProcessSet::with_new_cell();
    let live = ProcessSet::address();
    processes.set_bootstrap(&[&live]);
    processes.serve("main", "liveness,store,coordinator,api", &live, &[]);
    let names: Vec<String> = (0..schedulers).map(|number| format!("scheduler-{number}")).collect();
    names.iter().for_each(|name| processes.serve(name, "scheduler", "127.0.0.1:0", &[]));
    let nodes: Vec<String> = (1..=NODES).map(|number| format!("node-{number}")).collect();
    processes.agent("agents", &nodes.iter().map(String::as_str).collect::<Vec<_>>(), None, &[]);
    cell.nodes_up(NODES);

    let address = cell.url().strip_prefix("https://").context("the API speaks TLS")?.parse()?;
    let mut admin = Admin::at(&cell.home(), address).await?;
    admin.lift_quotas().await?;
    let network = admin.large_network().await?;
    let body = admin.server(&network);
    let mut connections = load::connect(&admin.endpoint, Some(&admin.token), settings.clients).await?;
    load::create(&mut connections, WARM_UP, &body).await?;
    drain(&mut admin).await?;
    let begun = Instant::now();
    let span = settings.span() / SCHEDULERS.len() as u32;
    let (load, _) = load::create(&mut connections, span, &body).await?;
    drain(&mut admin).await?;
    let rate = load.took_ms.len() as f64 / begun.elapsed().as_secs_f64();

    let policy = cell.operator(&["sched", "policy"]);
    let decisions: Vec<u64> =
        policy["schedulers"].as_array().into_iter().flatten().filter_map(|one| one["decisions"].as_u64()).collect();
    let total: u64 = decisions.iter().sum();
    let created = cell.operator(&["node", "list"]);
    let servers: u64 = created.as_array().into_iter().flatten().filter_map(|node| node["servers"].as_u64()).sum();
    let how = format!(
        "servers created to ACTIVE, all on two CPUs; {total} decisions ({decisions:?}) for {servers} servers, \
         none of which failed",
    );
    Ok(Row::new(format!("claims of {schedulers} schedulers in processes of their own"), rate, "/s")
        .aim(Aim::Stated)
        .against(how))
}
