//! The scheduler: decision rate, conflicts between several schedulers, and replay speed.
//!
//! [`decisions`], [`races`] and the replay use the service's real tables and logic, on one thread of this process.
//! [`shadow`] measures the cost of a shadow policy in a whole cell, and [`apart`] a cell with several schedulers.

mod apart;
mod decisions;
mod races;
mod shadow;

use std::time::Instant;

use scheduler_core::replay::{Cell, TraceSpec, generate, plot};
use scheduler_core::{Policy, Weigher};

use crate::Settings;
use crate::table::{Aim, Row};

const PLOT: &str = "scheduler.svg";
/// A month of a large cell.
const MONTH: TraceSpec = TraceSpec { seed: 1, arrivals: 1_000_000, days: 30, load: 90 };
const HOSTS: u64 = 10_000;

pub async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let (mut rows, mut plots) = decisions::measure()?;
    let (raced, plot) = races::measure();
    rows.extend(raced);
    plots.push(plot);
    let path = settings.dir.join(PLOT);
    std::fs::write(&path, plot::svg(&plots))?;
    eprintln!("    plotted in {}", path.display());
    rows.push(month());
    rows.extend(shadow::measure(settings).await?);
    rows.extend(apart::measure(settings).await?);
    Ok(rows)
}

fn month() -> Row {
    let cell = Cell::common(HOSTS);
    let trace = generate(&MONTH, &cell);
    let begun = Instant::now();
    let mut policy = Policy::weighing(&[(Weigher::Pack, 1.0), (Weigher::Balance, 0.5)]);
    let outcome = scheduler_core::replay::run(&trace, &cell, &mut policy, &|| begun.elapsed().as_nanos() as u64);
    let how = format!(
        "{} servers on {HOSTS} hosts, one thread; {:.1} % of the vCPUs refused; a decision took {:.1} µs, p99 \
         {:.1} µs",
        outcome.arrived,
        outcome.vcpus.1 as f64 * 100.0 / outcome.vcpus.0 as f64,
        outcome.latency_ns(500) as f64 / 1000.0,
        outcome.latency_ns(990) as f64 / 1000.0,
    );
    Row::new("replay of a month", begun.elapsed().as_secs_f64(), "s").aim(Aim::AtMost(120.0)).against(how)
}
