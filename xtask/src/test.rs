//! `cargo xtask test`: the gate that every change must pass, parts of it, or the long suites.
//!
//! The gate has no varying seeds, no chaos tests, and no cell that waits in real time for a product timeout. Those are
//! separate [`suites`]. A test target with `test = false` in its `Cargo.toml` is a long one, and everything else is the
//! gate, so a plain `cargo test` runs the same tests.
//!
//! Nothing here modifies the sources.

mod changed;
mod client;
mod count;
mod doctests;
mod executables;
pub(crate) mod suites;
mod workspace;

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Context, ensure};
use steps::Stages;

use self::workspace::{CELL_TESTS, Package};
use crate::run::{self, cargo};
use crate::{build, packages, proto, scripts, tidy};

/// Options of `cargo xtask test`.
#[derive(clap::Args, Default)]
pub(crate) struct TestOptions {
    /// Omit the integration tests, which start whole cells.
    #[arg(long, conflicts_with_all = ["all", "suites"])]
    quick: bool,
    /// Run only the checks that the differences from a revision can affect [default: HEAD].
    #[arg(long, value_name = "REV", num_args = 0..=1, default_missing_value = "HEAD", group = "selection")]
    changed: Option<String>,
    /// Run only the lints and tests of this crate; may be repeated.
    #[arg(long = "package", short, value_name = "CRATE", group = "selection")]
    packages: Vec<String>,
    /// Run the gate and then every long suite, except those that have passed with identical inputs.
    #[arg(long, group = "selection")]
    all: bool,
    /// Run only this long suite, or this part of one; may be repeated. An unknown name lists the suites.
    #[arg(long = "suite", value_name = "NAME", group = "selection")]
    suites: Vec<String>,
    /// With `--all`: also rerun the suites that have passed.
    #[arg(long)]
    again: bool,
    /// Passed to each test executable, such as a part of a test's name or `--nocapture`.
    #[arg(last = true, conflicts_with_all = ["all", "suites"])]
    test_args: Vec<String>,
}

/// `cargo xtask test`.
pub(crate) fn test(options: &TestOptions) -> anyhow::Result<()> {
    if options.all || !options.suites.is_empty() {
        return suites::run_long(&options.suites, options.again);
    }
    let mut stages = Stages::new();
    let result = run_gate(&mut stages, options);
    stages.print();
    let count = result?;
    println!("\n{count}");
    ensure!(count.passed > 0 || options.test_args.is_empty(), "no test matches {}", options.test_args.join(" "));
    Ok(())
}

/// Runs the stages, cheapest first.
fn run_gate(stages: &mut Stages, options: &TestOptions) -> anyhow::Result<count::Count> {
    let workspace = workspace::read()?;
    let changed_files = options.changed.as_deref().map(changed::list_files).transpose()?;
    let groups = select_packages(&workspace, options, changed_files.as_deref())?;
    ensure!(
        run::succeeds(run::command("clippy-driver").arg("--version")),
        "Clippy is not installed. Run `rustup component add clippy`"
    );
    stages.run("packages", packages::for_tests)?;
    if options.packages.is_empty() {
        check_sources(stages, changed_files.as_deref())?;
    }
    stages.run("guest image", build::guest_image)?;
    let mut builds = Vec::new();
    for group in groups {
        // Whole cells take longest and wait most, so they run while the other tests are compiled.
        let (cells, crates): (Vec<_>, Vec<_>) = group.into_iter().partition(|package| package.name == CELL_TESTS);
        if !cells.is_empty() && !options.quick {
            builds.push(cargo_in_background(&["build", "--workspace", "--bin=mainstay"]));
        }
        builds.extend(plan_test_build(&cells, options.quick));
        builds.extend(plan_test_build(&crates, options.quick));
    }
    if options.packages.is_empty() && !options.quick {
        // The long suites are built for their lints.
        let mut long = cargo_in_background(&["build", "--workspace"]);
        long.args(suites::LONG_TARGETS.iter().map(|target| format!("--test={target}")));
        builds.push(long);
    }
    stages.run("build, lints and tests", || executables::build_and_run(builds, &options.test_args))
}

/// The packages to test, in groups whose results should appear in that order.
fn select_packages<'a>(
    workspace: &'a [Package],
    options: &TestOptions,
    changed_files: Option<&[String]>,
) -> anyhow::Result<Vec<Vec<&'a Package>>> {
    if let Some(files) = changed_files {
        let affected = changed::find_affected(workspace, files, &changed::list_manual_readers()?);
        let count = affected.edited.len() + affected.dependents.len();
        println!("{} changed files affect {count} of {} crates", files.len(), workspace.len());
        return Ok(vec![affected.edited, affected.dependents]);
    }
    if options.packages.is_empty() {
        return Ok(vec![workspace.iter().collect()]);
    }
    let mut named = Vec::new();
    for name in &options.packages {
        let package = workspace.iter().find(|package| package.name == name.replace('_', "-"));
        named.push(package.with_context(|| format!("there is no crate `{name}`. ARCHITECTURE.md lists them"))?);
    }
    Ok(vec![named])
}

/// Runs the checks that need no build.
fn check_sources(stages: &mut Stages, changed_files: Option<&[String]>) -> anyhow::Result<()> {
    stages.run("format", || run::check(&mut cargo(["fmt", "--all", "--check"])))?;
    stages.run("tidy", tidy::tidy)?;
    if changed_files.is_some_and(|files| files.iter().all(|file| is_rust_or_document(file))) {
        return Ok(());
    }
    stages.run("protocols", proto::check)?;
    stages.run("Python", scripts::check_python)?;
    stages.run("history checker", client::consistency::test_checker)?;
    stages.run("Lua", scripts::check_lua)?;
    stages.run("TypeScript", scripts::check_typescript)
}

/// Whether a file cannot affect the checks of other languages, which this crate implements.
fn is_rust_or_document(file: &str) -> bool {
    file.ends_with(".md") || (file.ends_with(".rs") && !file.starts_with("xtask/"))
}

/// The command that builds the tests of `packages`, if they have any.
fn plan_test_build(packages: &[&Package], only_unit_tests: bool) -> Option<Command> {
    let mut names = BTreeSet::from(build::FEATURE_ROOTS);
    let mut targets = BTreeSet::new();
    for package in packages {
        let integration_tests = package.integration_tests.iter().filter(|_| !only_unit_tests);
        for target in package.unit_tests.iter().chain(integration_tests) {
            names.insert(&package.name);
            targets.insert(target);
        }
    }
    let mut command = cargo_in_background(&["test", "--no-run"]);
    command.args(names.iter().map(|name| format!("--package={name}"))).args(&targets);
    (!targets.is_empty()).then_some(command)
}

fn cargo_in_background(args: &[&str]) -> Command {
    let mut command = run::in_background(run::cargo_program());
    command.args(args);
    command
}

/// `cargo xtask fix`.
pub(crate) fn fix() -> anyhow::Result<()> {
    // Applying fixes needs a pass of its own over the workspace, so the shared build decides whether there are any.
    let warnings = build::stream(&mut cargo(["build", "--workspace", "--tests"]), &mut drop)?;
    if warnings > 0 {
        run::check(&mut cargo(["clippy", "--workspace", "--all-targets", "--fix", "--allow-dirty", "--allow-staged"]))?;
    }
    run::check(&mut cargo(["fmt", "--all"]))?;
    scripts::fix()
}
