//! `cargo xtask cell`: builds the binary and the rig tool, and runs the latter as root.

use std::ffi::OsString;

use crate::run::{self, cargo};
use crate::{host_image, package, packages, paths};

/// Creates or removes a rig; `args` are passed to the `cell` program of the cell tests.
pub(crate) fn cell(args: &[OsString]) -> anyhow::Result<()> {
    let verb = args.first().map(|verb| verb.to_string_lossy()).unwrap_or_default();
    // The arguments after `in` belong to another program.
    let options = if verb == "in" { &[] } else { args };
    let has = |word: &str| options.iter().any(|arg| arg.to_string_lossy().split('=').any(|part| part == word));
    let helps = has("--help") || has("-h") || verb.is_empty();
    if !helps && !["down", "in"].contains(&&*verb) {
        packages::for_tests()?;
    }
    if has("qemu") {
        guest_image::build(&paths::guest_image(), &mut |line| println!("{line}"))?;
    }
    run::check(&mut cargo(["build", "--package", "mainstay", "--package", "cell-tests", "--bins", "--locked"]))?;
    let light = ["--control", "--nodes", "--driver"].into_iter().any(has);
    if verb == "up" && !light && !helps {
        packages::for_hosts()?;
        host_image::build(host_image::Release::Bookworm)?;
        package::current_for_tests()?;
    }
    let mut rig = packages::as_root(&paths::target().join("debug/cell").display().to_string())?;
    rig.args(args.first());
    if !has("--dir") && !helps {
        rig.arg("--dir").arg(paths::target().join("cell"));
    }
    rig.args(args.iter().skip(1));
    run::check(&mut rig)
}
