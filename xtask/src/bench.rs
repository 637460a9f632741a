//! `cargo xtask bench`: builds the binary and the load generator, and runs the latter.
//!
//! Both are optimised: the binary as it is shipped, unless `--binary` names another, and the load generator in a
//! profile that builds incrementally.

use std::ffi::OsString;

use anyhow::Context;

use crate::run::{self, cargo};
use crate::{paths, revision, sim};

/// The profile of the load generator.
const PROFILE: &str = "profiling";

/// Runs benchmarks; `args` are passed to the load generator. A leading benchmark name is short for `--only` with that
/// name.
pub(crate) fn bench(args: &[OsString]) -> anyhow::Result<()> {
    if let Some((first, rest)) = args.split_first().filter(|(first, _)| *first == "liveness" || *first == "forecast") {
        return sim::optimised(&first.to_string_lossy(), rest);
    }
    if let Some((_, rest)) = args.split_first().filter(|(first, _)| *first == "--page") {
        return generate_page(rest);
    }
    // The name of one benchmark, or of an area with several.
    let args: Vec<OsString> = match args.split_first() {
        Some((first, rest)) if !first.as_encoded_bytes().starts_with(b"-") => {
            let figures = match first.to_str() {
                Some("placement") => "placement,scheduler".into(),
                Some("network") => "packets,ports,plugs".into(),
                Some(_) | None => first.clone(),
            };
            [OsString::from("--only"), figures].into_iter().chain(rest.iter().cloned()).collect()
        }
        Some(_) | None => args.to_vec(),
    };
    let args = with_other_binary(&args)?;
    let is = |words: &[&str]| args.iter().filter_map(|arg| arg.to_str()).any(|arg| words.contains(&arg));
    let asks = is(&["--help", "-h"]);
    run::check(&mut cargo(["build", "--profile", PROFILE, "--package", "bench"]))?;
    // Run in the caller's working directory, because paths in the arguments are relative to it.
    let mut command = std::process::Command::new(paths::target().join(PROFILE).join("bench"));
    command.args(&args);
    // Use the build directory, which is on a real disk: an in-memory home would make every sync free.
    if !is(&["--dir"]) {
        command.arg("--dir").arg(paths::target().join("bench"));
    }
    if !is(&["--binary"]) {
        if !asks {
            run::check(&mut cargo(["build", "--release", "--package", "mainstay"]))?;
        }
        command.arg("--binary").arg(paths::target().join("release/mainstay"));
    }
    let figures = args.iter().skip_while(|arg| *arg != "--only").nth(1).and_then(|only| only.to_str());
    if !asks && figures.is_some_and(|only| only.contains("volumes")) {
        crate::packages::for_volume_benchmarks()?;
    }
    if !asks {
        guest_image::build(&paths::guest_image(), &mut |line| eprintln!("{line}"))?;
    }
    run::check(&mut command)
}

/// Measures the release build of `HEAD` beside the previous release, and writes the performance page.
fn generate_page(args: &[OsString]) -> anyhow::Result<()> {
    // Pages are exempt, because an interrupted run has changed two of them.
    let changes = run::output(run::command("git").args(["status", "--porcelain", "--", ":!*.md"]))?;
    anyhow::ensure!(changes.trim().is_empty(), "the page names a commit, so commit these changes first:\n{changes}");
    let commit = revision::resolve("HEAD")?;
    crate::packages::for_tests()?;
    crate::packages::for_volume_benchmarks()?;
    guest_image::build(&paths::guest_image(), &mut |line| eprintln!("{line}"))?;
    let previous = revision::binary(&revision::resolve(crate::upgrade::PREVIOUS_RELEASE)?, true)?;
    // One build, because a second one would compile most crates again. The load generator's features only add code that
    // the binary never calls.
    let mut build = revision::build_mainstay(true);
    run::check(build.args(["--package", "bench", "--bin", "bench"]).env("MAINSTAY_COMMIT", &commit[..8]))?;
    let mut command = run::command(paths::target().join("release/bench"));
    command.arg("--page").arg(paths::root()).arg("--dir").arg(paths::target().join("bench"));
    command.arg("--binary").arg(paths::target().join("release/mainstay")).arg("--against-binary").arg(previous);
    run::check(command.args(args))
}

/// Replaces `--against REV` with the path of that revision's optimised binary, which is built unless it is cached.
fn with_other_binary(args: &[OsString]) -> anyhow::Result<Vec<OsString>> {
    let (mut replaced, mut args) = (Vec::new(), args.iter());
    while let Some(arg) = args.next() {
        let revision = match arg.to_str() {
            Some("--against") => {
                Some(args.next().and_then(|next| next.to_str()).context("--against needs a git revision")?)
            }
            Some(other) => other.strip_prefix("--against="),
            None => None,
        };
        match revision {
            Some(name) => {
                replaced.extend(["--against-binary".into(), revision::binary(&revision::resolve(name)?, true)?.into()]);
            }
            None => replaced.push(arg.clone()),
        }
    }
    Ok(replaced)
}
