//! `cargo xtask integrity`: checks with real guests that an acknowledged write is never lost silently.
//!
//! The simulator assumes how QEMU, file systems and S3 behave. This suite injects its faults into those, and uses the
//! cell only through its API and commands. Each scenario runs in its own network, mount and PID namespaces, so no
//! fault or packet reaches anything else.

mod aborts;
mod api;
mod block;
mod bucket;
mod checker;
mod disk;
pub(crate) mod embedded;
mod file_faults;
mod fuse;
// `image` compiles it for the guests. It is a module here for the formatter and the lints.
#[cfg(test)]
#[expect(dead_code, reason = "only guests run it")]
mod guest_program;
mod image;
mod layered;
mod power_cut;
mod random;
mod server;
pub(crate) mod site;
mod tally;

use std::path::{Path, PathBuf};

use anyhow::ensure;
use clap::ValueEnum;

use crate::run::prepend_path;
use crate::{build, isolation, packages, qemu, run};

const OPERATIONS: usize = 1000;
const FAULTS: usize = 100;
const ABORTS: usize = 200;

/// The options of `cargo xtask integrity`.
#[derive(Clone, clap::Args)]
pub(crate) struct Options {
    /// The seed of all random choices.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The scenarios [default: all].
    #[arg(long, value_delimiter = ',')]
    only: Vec<Scenario>,
    /// The least number of completed operations in `random`.
    #[arg(long, default_value_t = OPERATIONS)]
    operations: usize,
    /// The least number of faults that take effect in `random`.
    #[arg(long, default_value_t = FAULTS)]
    faults: usize,
    /// The operations and faults that `random` draws [default: all].
    #[arg(long, value_delimiter = ',')]
    steps: Vec<random::Step>,
    /// The number of aborted migrations in `aborts`.
    #[arg(long, default_value_t = ABORTS)]
    aborts: usize,
    /// End `random` and `aborts` after this time each, even if they have not reached those numbers.
    #[arg(long)]
    minutes: Option<u64>,
    /// Use the QEMU of Debian 13, and not the one in PATH.
    #[arg(long)]
    later_qemu: bool,
    /// The guests' image. It marks the process inside the namespaces.
    #[arg(long, hide = true)]
    isolated_with: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Scenario {
    /// Random storage operations and faults.
    Random,
    /// Live migrations that are aborted at random moments.
    Aborts,
    /// Live migrations of a huge, sparse volume with a snapshot.
    Layered,
    /// Power cuts of an emulated host that exports a volume.
    PowerCut,
}

impl Options {
    fn full_size(seed: u64, only: &[Scenario]) -> Options {
        Options {
            seed,
            only: only.to_vec(),
            operations: OPERATIONS,
            faults: FAULTS,
            steps: Vec::new(),
            aborts: ABORTS,
            minutes: None,
            later_qemu: false,
            isolated_with: None,
        }
    }
}

/// Installs the programs of the long suite.
pub(crate) fn prepare() -> anyhow::Result<()> {
    packages::for_pools()?;
    packages::for_later_qemu()?;
    qemu::later()?;
    power_cut::prepare()
}

/// The long suite.
pub(crate) fn run_suite(seed: u64) -> anyhow::Result<()> {
    check(&Options::full_size(seed, &[]))?;
    check(&Options { later_qemu: true, ..Options::full_size(seed, &[Scenario::Aborts, Scenario::Layered]) })
}

/// The release check: every operation and every fault once.
pub(crate) fn run_sample(seed: u64) -> anyhow::Result<()> {
    check(&Options { operations: 0, faults: 0, ..Options::full_size(seed, &[Scenario::Random]) })
}

/// Runs the selected scenarios.
pub(crate) fn check(options: &Options) -> anyhow::Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "real guests require root: run this with sudo");
    let seed = options.seed;
    if let Some(image) = &options.isolated_with {
        return run_isolated(options, image, seed);
    }
    let binary = build::binary_under_test()?;
    packages::for_a_cell()?;
    let image = image::build()?;
    let scenarios = if options.only.is_empty() { Scenario::value_variants() } else { &options.only };
    for scenario in scenarios {
        match scenario {
            Scenario::Random => packages::for_pools()?,
            Scenario::PowerCut => power_cut::prepare()?,
            Scenario::Aborts | Scenario::Layered => {}
        }
        let mut child = isolation::command()?;
        child.args(["integrity", "--isolated-with"]).arg(&image);
        child.arg(format!("--only={}", format_value(scenario))).arg(format!("--seed={seed}"));
        child.arg(format!("--operations={}", options.operations)).arg(format!("--faults={}", options.faults));
        child.arg(format!("--aborts={}", options.aborts));
        child.args(options.minutes.map(|minutes| format!("--minutes={minutes}")));
        child.args(options.steps.iter().map(|step| format!("--steps={}", format_value(step))));
        if options.later_qemu {
            packages::for_later_qemu()?;
            prepend_path(&mut child, qemu::later()?)?;
        }
        let status = child.env(build::BINARY_VARIABLE, &binary).status()?;
        ensure!(status.success(), "the scenario {} has failed with the seed {seed}", format_value(scenario));
    }
    Ok(())
}

fn run_isolated(options: &Options, image: &Path, seed: u64) -> anyhow::Result<()> {
    let [scenario] = options.only[..] else { anyhow::bail!("each scenario needs its own namespaces") };
    let version = run::output(run::command("qemu-system-x86_64").arg("--version"))?;
    println!("{}, seed {seed}, {}", format_value(&scenario), version.lines().next().unwrap_or_default());
    // The emulated host is the second node of its scenario.
    let nodes = if scenario == Scenario::PowerCut { 1 } else { site::NODES.len() };
    let mut site = site::Site::start(image, nodes, tally::Tally::new(options.minutes))?;
    let result = match scenario {
        Scenario::Random => {
            let plan =
                random::Plan { seed, operations: options.operations, faults: options.faults, steps: &options.steps };
            random::run(&mut site, &plan)
        }
        Scenario::Aborts => aborts::run(&site, seed, options.aborts),
        Scenario::Layered => layered::run(&site, seed),
        Scenario::PowerCut => power_cut::run(&mut site, seed),
    };
    site.finish(result)
}

fn format_value(value: &impl ValueEnum) -> String {
    value.to_possible_value().expect("no variant is skipped").get_name().to_owned()
}
