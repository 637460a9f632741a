//! The scenarios of `cargo xtask upgrade` that use fake guests. That command builds both binaries and passes them here.

use std::path::PathBuf;
use std::process::ExitCode;

use cell_tests::chaos::any_seed;
use cell_tests::upgrade::{self, Options, Scenario};
use clap::Parser;

/// Upgrades cells and rolls them back under load, then finishes the upgrade.
#[derive(Parser)]
pub(crate) struct Args {
    /// The binary of the previous release.
    #[arg(long)]
    previous: PathBuf,
    /// The binary of the release under test.
    #[arg(long)]
    current: PathBuf,
    /// The directory for homes and logs. Each scenario replaces its own subdirectory, and keeps it after a failure.
    #[arg(long)]
    dir: PathBuf,
    /// How often every host switches to the other release.
    #[arg(long, default_value = "10")]
    flips: u32,
    /// Decides the order of restarts [default: random].
    #[arg(long)]
    seed: Option<u64>,
    /// Run one scenario [default: both].
    #[arg(long, value_enum)]
    only: Option<Scenario>,
    /// The number of the cluster's network, 10.214.NUMBER.0/24. Concurrent runs need different ones.
    #[arg(long, default_value = "40")]
    network: u8,
    /// Skip `upgrade finish` and the tests of the fence, for two binaries with the same format.
    #[arg(long)]
    no_finish: bool,
}

pub(crate) fn run(args: Args) -> ExitCode {
    let Args { previous, current, dir, flips, seed, only, network, no_finish } = args;
    let absolute = |path| std::path::absolute(path).expect("the working directory exists");
    let (previous, current, dir) = (absolute(previous), absolute(current), absolute(dir));
    let seed = seed.unwrap_or_else(any_seed);
    let options = Options { previous, current, flips, seed, network, finish: !no_finish };
    let mut code = ExitCode::SUCCESS;
    for scenario in only.map_or_else(|| vec![Scenario::Cluster, Scenario::Single], |only| vec![only]) {
        let (name, dir) = (scenario.name(), dir.join(scenario.name()));
        println!("=== {name}, seed {seed}");
        let report = upgrade::run(scenario, &options, &dir);
        println!("\n{name}: {}\n{report}", if report.passed() { "passed" } else { "FAILED" });
        if !report.passed() {
            println!("Homes and logs are kept in {}. To repeat the run:", dir.display());
            println!("    cargo xtask upgrade --only {name} --flips {flips} --seed {seed}\n");
            code = ExitCode::FAILURE;
        }
    }
    code
}
