//! `cargo xtask fuzz`: builds the program of `crates/tools/fuzz` with coverage counters, and runs it.
//!
//! The counters come from LLVM's SanitizerCoverage, which the stable compiler can enable. A compiler wrapper adds them. Cargo
//! applies it only to the workspace's crates and stores their artifacts apart from the gate's, so third-party crates are not
//! rebuilt. The dev profile checks for overflows.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::Context;
use serde_json::Value;

use crate::{packages, paths, run};

/// The crates that contain parsers, as a shell pattern. Counters in others would cost time and guide nothing.
const CRATES: &str = "api|api_*|audit_archive|auth|balancers|bus|candidates|disk_format|dns|fuzz|identity|identity_backends|\
                      images|keypairs|members|networks|node_net|\
                      node_spec|pki|placement|rpc|servers|signing|unpack|volumes";
/// The flags for the counters and comparison hooks that libFuzzer reads.
const COVERAGE: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=3 \
                        -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
                        -Cllvm-args=-sanitizer-coverage-trace-compares";

/// Options of `cargo xtask fuzz`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The target [default: all, one after the other]. An unknown name lists the targets.
    target: Option<String>,
    /// The time for each target.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    minutes: u32,
}

/// `cargo xtask fuzz`.
pub(crate) fn fuzz(options: &Options) -> anyhow::Result<()> {
    packages::for_fuzzing()?;
    let mut command = run::command(build()?);
    command.args(&options.target).args(["--seconds", &(options.minutes * 60).to_string()]);
    run::check(command.arg("--corpus").arg(paths::target().join("fuzz/corpus")))
}

/// Builds the program and returns its path.
fn build() -> anyhow::Result<PathBuf> {
    // With `--workspace`, third-party crates have the same features as in the gate.
    let mut cargo = run::cargo(["build", "--workspace", "--locked", "--test", "fuzzer"]);
    cargo.arg("--message-format=json-render-diagnostics").env("RUSTC_WORKSPACE_WRAPPER", wrapper()?);
    let output = run::output(cargo.stderr(Stdio::inherit()))?;
    let messages = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let mut programs = messages.filter(|message| message["target"]["name"] == "fuzzer");
    programs.find_map(|message| message["executable"].as_str().map(PathBuf::from)).context("cargo built no fuzzer")
}

/// Writes the compiler wrapper. Its name follows its content, because cargo rebuilds only if the name changes.
fn wrapper() -> anyhow::Result<PathBuf> {
    let files = run::output(run::command("dpkg-query").args(["--search", "libclang_rt.fuzzer_no_main-x86_64.a"]))?;
    let library =
        files.lines().find_map(|line| Some(line.split_once(": ")?.1)).context("libFuzzer is not installed")?;
    let script = format!(
        "#!/bin/sh\ncase \"$CARGO_CRATE_NAME\" in\n\
         {CRATES}) exec \"$@\" {COVERAGE} ;;\n\
         fuzzer) exec \"$@\" -Clink-arg={library} -Clink-arg=-lstdc++ -Clink-arg=-lm ;;\n\
         *) exec \"$@\" ;;\nesac\n"
    );
    let digest = ring::digest::digest(&ring::digest::SHA256, script.as_bytes());
    let dir = paths::target().join("fuzz");
    let path = dir.join(format!("rustc-{}", hex::encode(&digest.as_ref()[..4])));
    fs::create_dir_all(&dir)?;
    fs::write(&path, script)?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    Ok(path)
}
