//! `cargo xtask upgrade`: builds the previous release and the working tree, and runs cells that switch between the two.
//!
//! The scenarios with fake guests are the program `upgrade` beside the tests of whole cells; [`packages`] and [`guest`] have those
//! with real guests.

mod guest;
mod packages;

use std::path::Path;

use anyhow::bail;

use crate::revision::{self, build_mainstay};
use crate::test::suites::read_seed;
use crate::{build, paths, run};

/// The commit of release 0.3.0.
pub(crate) const PREVIOUS_RELEASE: &str = "8d38a6ba";
const FLIPS: u32 = 10;

/// The options of the command.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The git revision to upgrade from and roll back to.
    #[arg(long, value_name = "REV", default_value = PREVIOUS_RELEASE)]
    from: String,
    /// How often every host switches to the other release, in the scenarios with fake guests.
    #[arg(long, value_name = "N", default_value_t = FLIPS)]
    flips: u32,
    /// Use optimised builds of both releases in the scenarios with fake guests, for measurements.
    #[arg(long)]
    release: bool,
    /// Seed for the order of restarts [default: random].
    #[arg(long)]
    seed: Option<u64>,
    /// Run one scenario [default: all].
    #[arg(long, value_enum)]
    only: Option<Scenario>,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Scenario {
    /// Three control hosts on etcd and four agents, with fake guests.
    Cluster,
    /// One machine with the embedded store, with fake guests.
    Single,
    /// Debian packages on hosts with systemd, with real guests and open SSH sessions.
    Packages,
    /// A Debian guest of the previous release, which then gets a snapshot, a revert and a clone, and moves into Ceph.
    Guest,
}

/// The long suite: all scenarios with the default options.
pub(crate) fn suite() -> anyhow::Result<()> {
    upgrade(&Options {
        from: PREVIOUS_RELEASE.into(),
        flips: FLIPS,
        release: false,
        seed: Some(read_seed()?),
        only: None,
    })
}

/// The sample of the release check: one upgrade and one rollback in each scenario with fake guests.
pub(crate) fn run_sample() -> anyhow::Result<()> {
    let seed = Some(read_seed()?);
    for scenario in [Scenario::Cluster, Scenario::Single] {
        upgrade(&Options { from: PREVIOUS_RELEASE.into(), flips: 2, release: false, seed, only: Some(scenario) })?;
    }
    Ok(())
}

/// Builds the previous release, unless it is cached.
pub(crate) fn prepare() -> anyhow::Result<()> {
    crate::packages::for_packages()?;
    revision::binary(&revision::resolve(PREVIOUS_RELEASE)?, false).map(drop)
}

/// The same, and what the scenarios with real guests need.
pub(crate) fn prepare_suite() -> anyhow::Result<()> {
    prepare()?;
    guest::prepare()?;
    packages::prepare()
}

/// Runs the chosen scenarios. A failing one does not stop the others.
pub(crate) fn upgrade(options: &Options) -> anyhow::Result<()> {
    crate::packages::for_tests()?;
    crate::packages::for_packages()?;
    let commit = revision::resolve(&options.from)?;
    let previous = revision::binary(&commit, options.release)?;
    let mut failed = Vec::new();
    for (scenario, name) in [
        (Scenario::Cluster, "cluster"),
        (Scenario::Single, "single"),
        (Scenario::Packages, "packages"),
        (Scenario::Guest, "guest"),
    ] {
        if options.only.is_some_and(|only| only != scenario) {
            continue;
        }
        let result = match scenario {
            Scenario::Cluster | Scenario::Single => with_fake_guests(name, &previous, options),
            Scenario::Packages => packages::run(&previous, &commit),
            Scenario::Guest => guest::run(&previous),
        };
        if let Err(error) = result {
            println!("{error:#}");
            failed.push(name);
        }
    }
    if !failed.is_empty() {
        bail!("failed scenarios of the upgrade from {}: {}", options.from, failed.join(", "));
    }
    Ok(())
}

fn with_fake_guests(scenario: &str, previous: &Path, options: &Options) -> anyhow::Result<()> {
    let target = paths::target();
    let current = if options.release {
        run::check(&mut build_mainstay(true))?;
        target.join("release/mainstay")
    } else {
        build::mainstay()?
    };
    let mut command = crate::packages::as_root(&build::program("cell-lab")?.display().to_string())?;
    command.args(["upgrade", "--only", scenario, "--flips", &options.flips.to_string()]);
    command.arg("--previous").arg(previous);
    command.arg("--current").arg(current);
    command.arg("--dir").arg(target.join("upgrade"));
    command.args(options.seed.map(|seed| format!("--seed={seed}")));
    run::check(&mut command)
}
