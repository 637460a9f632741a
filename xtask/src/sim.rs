//! `cargo xtask sim` and `cargo xtask sweep`: the programs of the simulator, and the budgets of `cargo xtask test --all`.
//!
//! Suites have a fixed seed, so that a fix is tested with the run that failed. `MAINSTAY_SEED` selects another.

use std::ffi::OsString;

use anyhow::Context as _;

use crate::test::suites::read_seed;
use crate::{build, paths, run};

/// An optimised profile that builds faster than release, for runs that take minutes.
pub(crate) const PROFILE: &str = "profiling";

/// Number of seeds that every change is tested with, in every scenario.
const SEEDS: u64 = 24;
/// Number of fault pairs of each kind per workflow; single faults are always swept completely.
const PAIRS: usize = 24;

/// Runs one of the simulator's commands: the unoptimised build for short runs, else the optimised one.
pub(crate) fn by_hand(verb: &str, args: &[OsString]) -> anyhow::Result<()> {
    let is = |words: &[&str]| args.iter().any(|arg| words.iter().any(|word| arg.to_string_lossy().starts_with(word)));
    let is_short = if verb == "sweep" { is(&["--strikes", "--pairs", "--help", "-h"]) } else { !is(&["--minutes"]) };
    if is_short { run::check(run::command(build::program("sim")?).arg(verb).args(args)) } else { optimised(verb, args) }
}

/// Runs one of the simulator's commands, optimised.
pub(crate) fn optimised(verb: &str, args: &[OsString]) -> anyhow::Result<()> {
    // The whole workspace has the features that the gate compiles, and that reproduce a finding without optimisation.
    let built = build::targets(&["--profile", PROFILE, "--bin", "sim"])?;
    let program = built.first().context("cargo has built no `sim`")?;
    run::check(run::command(&program.path).arg(verb).args(args))
}

/// Runs the suite's seeds in every scenario.
pub(crate) fn run_seeds() -> anyhow::Result<()> {
    let first = read_seed()?;
    optimised("sim", &[format!("--seeds={first}..{}", first.saturating_add(SEEDS)).into()])
}

/// Sweeps every boundary of every workflow, and a sample of the pairs. Resumes an interrupted run.
pub(crate) fn sweep() -> anyhow::Result<()> {
    let pairs = format!("--pairs={PAIRS}");
    let seed = format!("--seed={}", read_seed()?);
    let passed = paths::target().join("passed-cases");
    optimised("sweep", &[pairs.into(), seed.into(), "--resume".into(), passed.into()])
}
