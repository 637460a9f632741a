//! `cargo xtask cell`: builds the program and what makes a rig of it, and starts the latter as root.

use std::ffi::OsString;

use crate::run::{self, cargo};
use crate::{host_image, house, package, packages};

/// Makes or ends a rig; `args` go to the program `cell` beside the tests of whole cells.
pub(crate) fn cell(args: &[OsString]) -> anyhow::Result<()> {
    let verb = args.first().map(|verb| verb.to_string_lossy()).unwrap_or_default();
    // What stands behind `in` is for another program.
    let options = if verb == "in" { &[] } else { args };
    let has = |word: &str| options.iter().any(|arg| arg.to_string_lossy().split('=').any(|part| part == word));
    let helps = has("--help") || has("-h") || verb.is_empty();
    if !helps && !["down", "in"].contains(&&*verb) {
        packages::for_tests()?;
    }
    if has("qemu") {
        guest_image::build(&house::guest_image(), &mut |line| println!("{line}"))?;
    }
    run::check(&mut cargo(["build", "--package", "mainstay", "--package", "cell-tests", "--bins", "--locked"]))?;
    let light = ["--control", "--nodes", "--driver"].into_iter().any(has);
    if verb == "up" && !light && !helps {
        packages::for_hosts()?;
        host_image::build(host_image::Release::Bookworm)?;
        package::current_for_tests()?;
    }
    let mut rig = packages::as_root(&house::target().join("debug/cell").display().to_string())?;
    rig.args(args.first());
    if !has("--dir") && !helps {
        rig.arg("--dir").arg(house::target().join("cell"));
    }
    rig.args(args.iter().skip(1));
    run::check(&mut rig)
}
