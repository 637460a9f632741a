//! `cargo xtask sim` and `cargo xtask sweep`: the programs of the simulator, and the budgets of `cargo xtask test --all`.
//!
//! Seeds are derived from the commit hash, so they change with each commit and are the same on every machine.

use std::ffi::OsString;

use crate::{paths, run};

/// An optimised profile that builds faster than release, for runs that take minutes.
pub(crate) const PROFILE: &str = "profiling";

/// Number of seeds that every change is tested with, in every scenario.
const SEEDS: u64 = 24;
/// Number of fault pairs of each kind per workflow; single faults are always swept completely.
const PAIRS: usize = 24;

/// Runs one of the simulator's programs: the dev build for short runs, else the optimised one.
pub(crate) fn by_hand(program: &str, args: &[OsString]) -> anyhow::Result<()> {
    let is = |words: &[&str]| args.iter().any(|arg| words.iter().any(|word| arg.to_string_lossy().starts_with(word)));
    let short = if program == "sweep" { is(&["--strikes", "--pairs", "--help", "-h"]) } else { !is(&["--minutes"]) };
    let profile = if short { "dev" } else { PROFILE };
    let mut command = run::cargo(["run", "--quiet", "--package", "sim", "--profile", profile, "--bin", program, "--"]);
    run::check(command.args(args))
}

/// Runs one of the simulator's programs, optimised.
pub(crate) fn optimised(program: &str, args: &[OsString]) -> anyhow::Result<()> {
    let mut command = run::cargo(["run", "--quiet", "--package", "sim", "--profile", PROFILE, "--bin", program, "--"]);
    run::check(command.args(args))
}

/// Seeds of this commit, in every scenario.
pub(crate) fn fresh() -> anyhow::Result<()> {
    let first = of_commit();
    let seeds = format!("{first}..{}", first + SEEDS);
    println!("seeds {seeds}");
    optimised("sim", &["--seeds".into(), seeds.into()])
}

/// Sweeps every boundary of every workflow, and pairs sampled with this commit's seed. Resumes an interrupted run.
pub(crate) fn sweep() -> anyhow::Result<()> {
    let (pairs, seed) = (PAIRS.to_string(), of_commit().to_string());
    let passed = paths::target().join("passed-cases");
    optimised(
        "sweep",
        &["--pairs".into(), pairs.into(), "--seed".into(), seed.into(), "--resume".into(), passed.into()],
    )
}

/// A number derived from the commit hash; 1 if there is no commit.
fn of_commit() -> u64 {
    let name = std::process::Command::new("git").args(["rev-parse", "--short=8", "HEAD"]).output();
    let name = name.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned()).unwrap_or_default();
    u64::from_str_radix(&name, 16).map_or(1, |number| number * 1000)
}
