//! The simulator's commands, which `cargo xtask` runs.

mod forecast;
mod liveness;
mod seeds;
mod sweep;

use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use planted::Bug;

/// With the C library's allocator, allocation takes a fifth of a sweep.
#[global_allocator]
static HEAP: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Verb {
    Sim(seeds::Args),
    Sweep(sweep::Args),
    #[command(override_usage = "cargo xtask bench liveness [OPTIONS]")]
    Liveness(liveness::Args),
    #[command(override_usage = "cargo xtask bench forecast [OPTIONS]")]
    Forecast(forecast::Args),
}

fn main() -> anyhow::Result<ExitCode> {
    match Verb::parse() {
        Verb::Sim(args) => seeds::run(&args),
        Verb::Sweep(args) => sweep::run(&args),
        Verb::Liveness(args) => Ok(liveness::run(&args)),
        Verb::Forecast(args) => forecast::run(&args),
    }
}

fn parse_bug(name: &str) -> anyhow::Result<Bug> {
    if let Some(bug) = Bug::ALL.iter().find(|bug| bug.name() == name) {
        return Ok(*bug);
    }
    let known: String = Bug::ALL.iter().map(|bug| format!("\n  {:<28}  {}", bug.name(), bug.what())).collect();
    anyhow::bail!("there are{known}")
}

#[expect(clippy::disallowed_methods, reason = "the simulator's own speed is measured in real time")]
fn begin() -> Instant {
    Instant::now()
}
