//! `cargo xtask cell`: builds the binary and the rig tool, and runs the latter as root.

#[path = "../../tests/src/bin/cell-lab/cell/args.rs"]
mod args;

use std::ffi::OsString;

use clap::Parser;

use self::args::{Args, Driver, Verb};
use crate::{build, host_image, package, packages, paths, run};

/// Creates or removes a rig; `args` are passed to the `cell` program of the cell tests.
pub(crate) fn cell(args: &[OsString]) -> anyhow::Result<()> {
    // The arguments after `in` belong to another program.
    let is_dir = |arg: &OsString| arg.to_string_lossy().split('=').next() == Some("--dir");
    let has_dir = args.first().is_none_or(|verb| verb == "help" || verb != "in" && args.iter().any(is_dir));
    let dir = ["--dir".into(), paths::target().join("cell").into()].into_iter().filter(|_| !has_dir);
    let args: Vec<OsString> = args.iter().take(1).cloned().chain(dir).chain(args.iter().skip(1).cloned()).collect();
    let verb = Args::parse_from(["cell".into()].iter().chain(&args)).verb;
    if !matches!(verb, Verb::Down { .. } | Verb::In { .. }) {
        packages::for_tests()?;
    }
    if matches!(verb, Verb::Up { driver: Some(Driver::Qemu), .. }) {
        build::guest_image()?;
    }
    build::mainstay()?;
    if matches!(verb, Verb::Up { control: None, nodes: None, driver: None, .. }) {
        packages::for_hosts()?;
        host_image::build(host_image::Release::Bookworm)?;
        package::current_for_tests()?;
    }
    let mut rig = packages::as_root(&build::program("cell-lab")?.display().to_string())?;
    run::check(rig.arg("cell").args(args))
}
