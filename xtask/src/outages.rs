//! `cargo xtask outages`: checks that guests return by themselves, and that `status` hides no outage.
//!
//! Three packaged hosts (`cluster`) run servers and a load balancer (`workload`), which the `prober` uses as a tenant
//! would. Seeded `faults` strike one at a time, and the `observer` checks two invariants:
//!
//! 1. Whenever a probe fails for 60 s, `status --check` fails and names the cause. A restarted guest's `cpu_wait` does not count.
//! 2. Once a fault has ended, everything serves again without a command.
//!
//! With replicated storage, `failovers` has the faults, and `beacons` checks that no server runs twice.
//!
//! Out of scope: the loss of writes that a host has not synced (`integrity`).

#![expect(clippy::disallowed_methods, reason = "real hosts run in real time")]

mod beacons;
mod cluster;
mod cpu_wait;
mod failovers;
mod faults;
mod host_faults;
mod observer;
mod prober;
mod replacement;
mod status;
mod workload;

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use harness::SeededRng;

use self::cluster::Cluster;
use self::faults::{Fault, Injector};
use self::observer::{Observer, log};
use self::workload::Workload;
use crate::{build, host_image, integrity, isolation, package, packages, revision};

/// The number of outages in each layout of the long suite.
const OUTAGES: usize = 30;

/// The options of `cargo xtask outages`.
#[derive(Default, clap::Args)]
pub(crate) struct Options {
    /// The seed of all random choices.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of outages.
    #[arg(long, default_value_t = OUTAGES)]
    outages: usize,
    /// The faults to draw from; the first one comes first [default: all].
    #[arg(long, value_delimiter = ',')]
    faults: Vec<String>,
    /// Put all disks into the pool of `mainstay storage setup`, and use the faults of that layout.
    #[arg(long)]
    replicated: bool,
    /// End with the permanent loss of the first host, and its replacement. With replicated storage: of each host in turn.
    #[arg(long)]
    replace_host: bool,
    /// Test this binary, with the units of the working tree [default: $MAINSTAY_BIN, else the unoptimised build].
    #[arg(long, group = "subject")]
    binary: Option<PathBuf>,
    /// Test this git revision, with its own units.
    #[arg(long, group = "subject")]
    revision: Option<String>,
    /// Test this Debian package.
    #[arg(long, group = "subject")]
    package: Option<PathBuf>,
    /// The package. It marks the process inside the namespaces.
    #[arg(long, hide = true)]
    isolated_with: Option<PathBuf>,
}

/// Installs Ceph, and builds the hosts' root file system.
pub(crate) fn prepare() -> anyhow::Result<()> {
    packages::for_pools()?;
    packages::for_hosts()?;
    integrity::embedded::prepare()?;
    host_image::build(host_image::Release::BookwormNode)
}

/// Tests the working tree with all faults, on hosts with fence devices.
pub(crate) fn run_fenced(seed: u64) -> anyhow::Result<()> {
    check(&Options { seed, outages: OUTAGES, replace_host: true, ..Options::default() })
}

/// The same with replicated storage instead.
pub(crate) fn run_replicated(seed: u64) -> anyhow::Result<()> {
    check(&Options { seed, outages: OUTAGES, replace_host: true, replicated: true, ..Options::default() })
}

/// The sample of the release check. With replicated storage, replacing each host would take half of that check's time.
pub(crate) fn run_sample(seed: u64) -> anyhow::Result<()> {
    check(&Options { seed, outages: 5, replace_host: true, ..Options::default() })?;
    check(&Options { seed, outages: 2, replicated: true, ..Options::default() })
}

/// Builds the package, and runs the outages in new namespaces.
pub(crate) fn check(options: &Options) -> anyhow::Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "booting hosts requires root: run this with sudo");
    if let Some(package) = &options.isolated_with {
        return run_isolated(options, package);
    }
    let package = build_package(options)?;
    prepare()?;
    let mut child = isolation::command()?;
    child.args(["outages", "--isolated-with"]).arg(package);
    child.arg(format!("--seed={}", options.seed)).arg(format!("--outages={}", options.outages));
    child.args(options.faults.iter().map(|fault| format!("--faults={fault}")));
    child.args(options.replace_host.then_some("--replace-host"));
    child.args(options.replicated.then_some("--replicated"));
    ensure!(child.status()?.success(), "the suite has failed with the seed {}", options.seed);
    Ok(())
}

fn build_package(options: &Options) -> anyhow::Result<PathBuf> {
    let find = |path: &Path| path.canonicalize().with_context(|| format!("cannot open {}", path.display()));
    if let Some(package) = &options.package {
        return find(package);
    }
    if let Some(name) = &options.revision {
        let commit = revision::resolve(name)?;
        return package::previous_for_tests(&revision::binary(&commit, false)?, &commit);
    }
    let binary = match &options.binary {
        Some(binary) => find(binary)?,
        None => build::binary_under_test()?,
    };
    package::pack_for_tests(&binary, "outages")
}

fn run_isolated(options: &Options, package: &Path) -> anyhow::Result<()> {
    isolation::prepare()?;
    log(&format!("seed {}: installing {}", options.seed, package.display()));
    let mut cluster = Cluster::install(package, options.replicated)?;
    log("creating servers, volumes and a load balancer");
    let workload = Workload::create(&cluster);
    let mut observer = Observer::start(&workload);
    observer.await_recovery(&cluster).context("before the first outage")?;
    let mut rng = SeededRng::new(options.seed);
    if options.replicated {
        let schedule = faults::draw_schedule(&mut rng, &options.faults, options.outages)?;
        return failovers::run(&mut cluster, &workload, observer, rng, &schedule, options.replace_host);
    }
    let schedule: Vec<Fault> = faults::draw_schedule(&mut rng, &options.faults, options.outages)?;
    let mut injector = Injector::new(&mut cluster, &workload, observer, rng);
    for (number, fault) in (1..).zip(schedule) {
        log(&format!("outage {number}: {fault}"));
        injector.run_outage(fault).with_context(|| format!("outage {number} ({fault})"))?;
    }
    log(&format!("{} outages have passed", options.outages));
    injector.finish();
    if options.replace_host {
        log("the first host is lost");
        replacement::replace_first_host(&mut cluster, &workload)?;
    }
    Ok(())
}
