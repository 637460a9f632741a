//! The protocols under `proto/`: style checks and backward compatibility.
//!
//! The frozen protocols are in `proto/frozen.binpb`, a descriptor set. Additions need no extra step. To freeze them
//! too, run [`freeze`] by hand, and commit and review its result. The crate `proto` compiles the protocols for Rust.

use std::process::Command;

use anyhow::Context;

use crate::{paths, python, run};

const FROZEN: &str = "proto/frozen.binpb";

/// Checks style, and for breaking changes against the frozen protocols.
pub(crate) fn check() -> anyhow::Result<()> {
    let buf = buf()?;
    run::check(buf(&["lint", "proto"]).current_dir(paths::root()))
        .context("the protocols do not follow the style in proto/buf.yaml")?;
    run::check(&mut buf(&["breaking", "proto", "--against", FROZEN])).context(
        "a frozen protocol was changed incompatibly with the processes or files of the last release; add a new \
         field instead, or, if it is unreleased, run `cargo xtask proto freeze` and say why in the commit",
    )
}

/// Rewrites [`FROZEN`] from the current protocols.
pub(crate) fn freeze() -> anyhow::Result<()> {
    let buf = buf()?;
    run::check(&mut buf(&["lint", "proto"]))?;
    run::check(&mut buf(&["build", "proto", "--as-file-descriptor-set", "--exclude-source-info", "-o", FROZEN]))?;
    println!("{FROZEN} matches the current protocols");
    Ok(())
}

fn buf() -> anyhow::Result<impl Fn(&[&str]) -> Command> {
    let program = python::environment("buf")?.join("buf");
    Ok(move |args: &[&str]| {
        let mut command = run::command(&program);
        command.args(args).env("BUF_CACHE_DIR", paths::target().join("tools/buf-cache"));
        command
    })
}
