//! Overload: twenty times a cell's capacity in server creates, and its effect on goodput and on a quiet tenant.
//!
//! Throughput falls as a cell fills, and depends on the number of projects. So every run has a fresh cell and the same
//! duration, and each scenario is compared with a capacity run that has the same projects and the same fault.
//! docs/internals/measuring.md describes the method.

mod census;
mod flood;
mod quiet;
mod report;
mod run;
mod testbed;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use anyhow::ensure;
use clap::ValueEnum;

use crate::Settings;
use crate::table::Row;
use flood::{Demand, Retry};
use run::Setup;
use testbed::Fault;

/// The demand of a flood, as a multiple of the capacity.
const FACTOR: f64 = 20.0;
/// The measured time of each run, unless `--seconds` is given.
const SECONDS: u64 = 8;
const MANY_PROJECTS: usize = 50;

/// A kind of overload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// One project, whose clients obey Retry-After.
    OneObeys,
    /// One project, whose clients ignore Retry-After.
    OneIgnores,
    /// Fifty projects, whose clients obey Retry-After.
    FiftyObey,
    /// Fifty projects, whose clients ignore Retry-After.
    FiftyIgnore,
    /// As fifty-obey, while the store's process is paused for 15 of every 20 ms.
    SlowStore,
    /// As fifty-obey, while a tenth of the nodes is paused for 450 of every 500 ms.
    SlowNode,
    /// As fifty-obey, with all clients connecting at once when the killed cell is ready again.
    Outage,
}

impl Scenario {
    fn plan(self) -> (usize, Fault, Retry) {
        match self {
            Scenario::OneObeys => (1, Fault::None, Retry::Obey),
            Scenario::OneIgnores => (1, Fault::None, Retry::Ignore),
            Scenario::FiftyObey => (MANY_PROJECTS, Fault::None, Retry::Obey),
            Scenario::FiftyIgnore => (MANY_PROJECTS, Fault::None, Retry::Ignore),
            Scenario::SlowStore => (MANY_PROJECTS, Fault::SlowStore, Retry::Obey),
            Scenario::SlowNode => (MANY_PROJECTS, Fault::SlowNode, Retry::Obey),
            Scenario::Outage => (MANY_PROJECTS, Fault::Outage, Retry::Obey),
        }
    }
}

pub async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let span = Duration::from_secs(settings.seconds.unwrap_or(SECONDS));
    ensure!(!span.is_zero(), "--seconds must be at least 1");
    ensure!(settings.flood_clients >= 2 * MANY_PROJECTS, "--flood-clients must be at least {}", 2 * MANY_PROJECTS);
    let (mut rows, mut capacities) = (Vec::new(), BTreeMap::new());
    for scenario in Scenario::value_variants() {
        if !settings.scenario.is_empty() && !settings.scenario.contains(scenario) {
            continue;
        }
        let name = scenario.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default();
        let (projects, fault, retry) = scenario.plan();
        let lasting = if fault == Fault::Outage { Fault::None } else { fault };
        let capacity = match capacities.entry((projects, lasting)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                eprintln!("    {name}: measuring the capacity");
                let demand = Demand::closed_loop(settings.clients);
                unknown.insert(run::once(settings, Setup { projects, fault: lasting, demand, span }).await?)
            }
        };
        ensure!(capacity.goodput() > 0.0, "{name}: no server became ACTIVE while the capacity was measured");
        eprintln!("    {name}: flooding a cell whose capacity is {:.0}/s", capacity.goodput());
        let demand = Demand::paced(settings.flood_clients, FACTOR * capacity.goodput(), retry);
        let flooded = run::once(settings, Setup { projects, fault, demand, span }).await?;
        rows.extend(report::rows(&name, capacity, &flooded));
    }
    Ok(rows)
}
