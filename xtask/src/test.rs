//! `cargo xtask test`: the gate that every change must pass, followed by the long suites with `--all`.
//!
//! The gate has no varying seeds, no chaos tests, and no cell that waits in real time for a product timeout. Those are
//! separate [`suites`]. A test target with `test = false` in its `Cargo.toml` is a long one, and everything else is the
//! gate, so a plain `cargo test` runs the same tests.
//!
//! Nothing here modifies the sources.

mod acme;
mod client;
mod count;
mod doctests;
mod executables;
mod lints;
mod passed;
mod suites;

use std::process::Command;

use steps::Stages;

use crate::run::{self, cargo};
use crate::{packages, paths, proto, tidy};

/// Options of `cargo xtask test`.
#[derive(clap::Args)]
pub(crate) struct TestOptions {
    /// Run only the checks that need no cell and no guest: format, tidy, lints, unit tests.
    #[arg(long, conflicts_with = "all")]
    quick: bool,
    /// Run the gate and then every long suite, except those that have passed with identical sources.
    #[arg(long)]
    all: bool,
    /// Run only this suite of `--all`; may be repeated. An unknown name lists the suites.
    #[arg(long = "suite", value_name = "NAME")]
    suites: Vec<String>,
    /// With `--all`: also rerun the suites that have passed with these sources.
    #[arg(long)]
    again: bool,
}

/// `cargo xtask test`.
pub(crate) fn test(options: &TestOptions) -> anyhow::Result<()> {
    if options.all || !options.suites.is_empty() {
        return suites::run(&options.suites, options.again);
    }
    let mut stages = Stages::new();
    let result = gate(&mut stages, options.quick);
    stages.print();
    let count = result?;
    println!("\n{count}");
    Ok(())
}

/// Runs the stages, cheapest first.
fn gate(stages: &mut Stages, quick: bool) -> anyhow::Result<count::Count> {
    stages.run("packages", packages::for_tests)?;
    stages.run("format", || run::check(&mut cargo(["fmt", "--all", "--check"])))?;
    stages.run("tidy", tidy::tidy)?;
    stages.run("protocols", proto::check)?;
    if !quick {
        stages.run("guest image", || guest_image::build(&paths::guest_image(), &mut |line| println!("{line}")))?;
    }
    stages.run("build and lints", build)?;
    let which: &[&str] = if quick { &["--lib", "--bins"] } else { &["--tests"] };
    stages.run("tests", || executables::run(built().args(["test", "--workspace", "--locked"]).args(which)))
}

/// Builds the product and every test, long suites too, and lints them in the same pass.
///
/// Cargo adds the programs of packages with integration tests. `bench` and `xtask` are compiled only as tests.
fn build() -> anyhow::Result<()> {
    lints::none(built().args(["build", "--workspace", "--bin", "mainstay", "--tests", "--locked"]))?;
    // Cargo cannot select the long targets and the others in one invocation.
    let long = suites::TARGETS.iter().flat_map(|target| ["--test", target]);
    lints::none(built().args(["build", "--workspace", "--locked"]).args(long))
}

/// `cargo xtask client`: runs only that suite. `MAINSTAY_BIN` selects an existing binary.
pub(crate) fn client() -> anyhow::Result<()> {
    let mut stages = Stages::new();
    stages.run("packages", packages::for_tests)?;
    stages.run("guest image", || guest_image::build(&paths::guest_image(), &mut |line| println!("{line}")))?;
    if std::env::var_os("MAINSTAY_BIN").is_none() {
        stages.run("build", || run::check(built().args(["build", "--package", "mainstay", "--locked"])))?;
    }
    let result = stages.run("openstack client", client::client);
    stages.print();
    result
}

/// `cargo xtask fix`.
pub(crate) fn fix() -> anyhow::Result<()> {
    run::check(&mut cargo(["clippy", "--workspace", "--all-targets", "--fix", "--allow-dirty", "--allow-staged"]))?;
    run::check(&mut cargo(["fmt", "--all"]))
}

/// The cargo command for all stages. Clippy's driver is the compiler with more lints, so one pass both lints and
/// builds.
fn built() -> Command {
    let mut command = cargo::<&str>([]);
    command.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
    if std::env::var_os("CI").is_some() {
        // A clean build gains nothing from incremental compilation or debug info.
        command.env("CARGO_INCREMENTAL", "0").env("CARGO_PROFILE_DEV_DEBUG", "none");
    }
    command
}
