//! The runner of the [`long`] suites and of the [`release`] check.
//!
//! It builds the current sources once, and gives every suite a copy of that build, which later builds do not change.
//! Prerequisites are installed before the first suite starts. Earlier failures run first, a failure does not stop the
//! other suites, and an interrupted run resumes from its [`results`].

mod inputs;
mod long;
mod release;
mod results;
pub(crate) mod selection;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, bail, ensure};

use self::inputs::Inputs;
use self::results::{Outcome, Results, SuiteResult};
use crate::isolation::in_pid_namespace;
use crate::{build, packages, paths, run};

/// The test targets with `test = false` in a `Cargo.toml`.
pub(super) const LONG_TARGETS: &[&str] = &["suites", "simulations", "real_guest", "kernel", "balancer_rate"];

/// The tests of whole cells that take the most CPU time. The suite `slow-cells` runs them instead of the gate.
pub(super) const SLOW_CELL_TESTS: [&str; 7] = [
    "guests::volumes::",
    "guests::released::",
    "guests::local_disks::",
    "guests::iso_install::",
    "every_route::wrong_types",
    "every_route::bad_paths",
    "every_route::bad_headers",
];
/// The seed of all random choices, unless `MAINSTAY_SEED` has another.
const DEFAULT_SEED: u64 = 1;
const SEED_VARIABLE: &str = "MAINSTAY_SEED";
/// The number of lines that are printed from the log of a failed check.
const LOG_LINES_SHOWN: usize = 40;

/// A long suite or one of its parts, or a check of the release.
struct Suite {
    name: &'static str,
    description: &'static str,
    /// Prefixes of the test files and documents that it uses; see [`inputs`].
    files: &'static [&'static str],
    /// Installs or builds its prerequisites.
    prepare: fn() -> anyhow::Result<()>,
    run: fn() -> anyhow::Result<()>,
}

/// A list of suites with its own results.
#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
pub(crate) enum Tier {
    Long,
    Release,
}

impl Tier {
    fn name(self) -> &'static str {
        match self {
            Tier::Long => "long",
            Tier::Release => "release",
        }
    }

    /// The suites that run unless others are named.
    fn required(self) -> &'static [Suite] {
        match self {
            Tier::Long => long::SUITES,
            Tier::Release => release::CHECKS,
        }
    }

    /// The named suites, or else the required ones.
    fn select(self, names: &[String]) -> anyhow::Result<Vec<&'static Suite>> {
        if names.is_empty() {
            return Ok(self.required().iter().collect());
        }
        let found: anyhow::Result<Vec<_>> = names.iter().map(|name| self.find(name)).collect();
        Ok(found?.concat())
    }

    /// All parts of the suite `name`, or else the part with that name.
    fn find(self, name: &str) -> anyhow::Result<Vec<&'static Suite>> {
        let optional = if self == Tier::Long { long::OPTIONAL } else { &[] };
        let suites = self.required().iter().chain(optional);
        let wanted = name.replace('_', "-").to_ascii_lowercase();
        let is_wanted = |suite: &&Suite| suite.name == wanted || suite.name.split('/').any(|it| it == wanted);
        let found: Vec<_> = suites.clone().filter(is_wanted).collect();
        if !found.is_empty() {
            return Ok(found);
        }
        let known: String = suites.map(|suite| format!("\n  {:<24} {}", suite.name, suite.description)).collect();
        bail!("there is no suite `{name}`; there are{known}")
    }
}

/// Options of `cargo xtask release-check`.
#[derive(clap::Args)]
pub(crate) struct ReleaseOptions {
    /// Run only these checks, separated by commas. An unknown name lists them.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    only: Vec<String>,
    /// Also rerun the checks that have passed with identical inputs.
    #[arg(long)]
    again: bool,
}

/// `cargo xtask release-check`.
pub(crate) fn check_release(options: &ReleaseOptions) -> anyhow::Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "the release check creates namespaces. Run it as root");
    run_tier(Tier::Release, &options.only, options.again)
}

/// Runs the named long suites, or else all; in the latter case without `again`, only those that have not passed yet.
pub(crate) fn run_long(names: &[String], again: bool) -> anyhow::Result<()> {
    run_tier(Tier::Long, names, again)
}

/// `cargo xtask prepare`.
pub(crate) fn prepare(tier: Tier, names: &[String]) -> anyhow::Result<()> {
    let suites = tier.select(names)?;
    packages::for_tests()?;
    build::guest_image()?;
    install_prerequisites(&suites)
}

fn install_prerequisites(suites: &[&Suite]) -> anyhow::Result<()> {
    for suite in suites {
        (suite.prepare)().with_context(|| format!("cannot install the prerequisites of `{}`", suite.name))?;
    }
    Ok(())
}

/// The body of the process that the runner starts for each suite.
pub(crate) fn run_child(tier: Tier, name: &str) -> anyhow::Result<()> {
    ensure!(std::env::var_os(build::PREBUILT_VARIABLE).is_some(), "only the suite runner uses this command");
    tier.find(name)?.iter().try_for_each(|suite| (suite.run)())
}

/// The seed for the random choices of suites.
pub(crate) fn read_seed() -> anyhow::Result<u64> {
    let Ok(text) = std::env::var(SEED_VARIABLE) else { return Ok(DEFAULT_SEED) };
    text.trim().parse().with_context(|| format!("{SEED_VARIABLE} is `{text}`, and must be a number"))
}

fn run_tier(tier: Tier, names: &[String], again: bool) -> anyhow::Result<()> {
    let suites = tier.select(names)?;
    let seed = read_seed()?;
    let dir = paths::target().join("suites");
    fs::create_dir_all(dir.join("logs"))?;
    let lock = File::create(dir.join("lock"))?;
    lock.try_lock().context("suites are already running in this target directory. Wait until they have ended")?;

    packages::for_tests()?;
    build::guest_image()?;
    // Read before the build, so that an edit during the build invalidates the results.
    let inputs = Inputs::read()?;
    copy_build(&dir)?;
    let binary = inputs::hash_file(&dir.join("mainstay"))?;
    let commit = run::output(run::command("git").args(["describe", "--always", "--dirty", "--abbrev=8"]))?;

    let mut results = Results::read(dir.join(format!("{}.tsv", tier.name())));
    let mut pending = suites.clone();
    if names.is_empty() && !again {
        pending.retain(|suite| !results.has_passed(suite.name, &inputs.fingerprint(suite, &binary)));
    }
    pending.sort_by_key(|suite| results.last_outcome(suite.name));
    install_prerequisites(&pending)?;
    for (number, suite) in (1..).zip(&pending) {
        println!("=== {number} of {}, {}: {}", pending.len(), suite.name, suite.description);
        let mut result = SuiteResult {
            outcome: Outcome::Interrupted,
            seconds: 0,
            commit: commit.trim().to_owned(),
            binary: binary.clone(),
            inputs: inputs.fingerprint(suite, &binary),
        };
        results.save(suite.name, &result)?;
        let mut child = match tier {
            Tier::Long => run::command(dir.join("xtask")),
            Tier::Release => in_pid_namespace(&dir.join("xtask")),
        };
        child.args(["run-suite", tier.name(), suite.name]).stdin(Stdio::null()).env(SEED_VARIABLE, seed.to_string());
        child.env(build::PREBUILT_VARIABLE, &dir).env(build::BINARY_VARIABLE, dir.join("mainstay"));
        let started = steps::now();
        let has_passed = match tier {
            Tier::Long => child.status()?.success(),
            Tier::Release => run_logged(&mut child, &dir.join("logs").join(suite.name))?,
        };
        result.seconds = started.elapsed().as_secs();
        result.outcome = if has_passed { Outcome::Passed } else { Outcome::Failed };
        // Suites read scripts and documents from the working tree.
        if Inputs::read()?.fingerprint(suite, &binary) != result.inputs {
            println!("the sources have changed meanwhile: `{}` runs again next time", suite.name);
            result.inputs.clear();
        }
        results.save(suite.name, &result)?;
    }
    let names: Vec<&str> = suites.iter().map(|suite| suite.name).collect();
    println!("\n{}", results.format_table(&names));
    let failed = results.list_failed(&names);
    ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
    Ok(())
}

/// Builds the executables that suites use, and copies them to `dir`. `MAINSTAY_BIN` replaces the binary.
fn copy_build(dir: &Path) -> anyhow::Result<()> {
    build::copy_executable(&std::env::current_exe()?, &dir.join("xtask"))?;
    // The suite `slow-cells` runs tests of the gate's target `cell`.
    let mut options = vec!["--bin=mainstay", "--bin=cell-lab", "--bin=sim", "--test=cell"];
    options.extend(LONG_TARGETS.iter().flat_map(|target| ["--test", target]));
    for executable in build::targets(&options)? {
        build::copy_executable(&executable.path, &dir.join(executable.name))?;
    }
    if let Some(other) = std::env::var_os(build::BINARY_VARIABLE).map(PathBuf::from) {
        println!("{} is set: testing {}, not the current sources", build::BINARY_VARIABLE, other.display());
        build::copy_executable(&other, &dir.join("mainstay"))?;
    }
    Ok(())
}

/// Runs a suite with its output in `log`, and prints the end of that if it fails. Returns whether it has passed.
fn run_logged(child: &mut Command, log: &Path) -> anyhow::Result<bool> {
    let file = File::create(log)?;
    if child.stdout(file.try_clone()?).stderr(file).status()?.success() {
        return Ok(true);
    }
    let text = String::from_utf8_lossy(&fs::read(log)?).into_owned();
    for line in text.lines().skip(text.lines().count().saturating_sub(LOG_LINES_SHOWN)) {
        println!("    {line}");
    }
    println!("failed; the whole output is in {}", log.display());
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(name: &str) -> Vec<&'static str> {
        Tier::Long.find(name).unwrap().iter().map(|suite| suite.name).collect()
    }

    #[test]
    fn name_selects_a_suite_or_one_part() {
        assert_eq!(select("Packages"), ["packages/installed", "packages/disaster"]);
        assert_eq!(select("large_backup"), ["large/large-backup"]);
        assert!(Tier::Long.find("pack").is_err());
        for suite in long::SUITES {
            let part = suite.name.rsplit('/').next().unwrap();
            assert_eq!([select(suite.name), select(part)], [[suite.name]; 2], "a name is ambiguous");
        }
    }
}
