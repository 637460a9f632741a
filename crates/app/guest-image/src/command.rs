//! Runs a host tool, returning its output on success and including it in the error on failure. Tools never see the
//! terminal.

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, bail};

use super::PACKAGES;

/// The output of a tool that succeeded.
pub(super) struct ToolOutput {
    pub(super) out: String,
    /// Its standard error; some tools, debugfs one of them, report failures only here.
    pub(super) err: String,
}

/// Runs `program` and returns its output.
pub(super) fn run<S: AsRef<OsStr>>(program: &str, args: impl IntoIterator<Item = S>) -> anyhow::Result<ToolOutput> {
    run_in(Path::new("."), program, args)
}

/// The same, with `dir` as the working directory.
pub(super) fn run_in<S: AsRef<OsStr>>(
    dir: &Path,
    program: &str,
    args: impl IntoIterator<Item = S>,
) -> anyhow::Result<ToolOutput> {
    let mut command = Command::new(program);
    // Force English output, which we parse. The system's tools (mke2fs, debugfs) are in sbin, which an ordinary user's
    // PATH on Debian omits.
    let search = std::env::var("PATH").unwrap_or_default();
    command
        .args(args)
        .current_dir(dir)
        .stdin(Stdio::null())
        .env("LC_ALL", "C")
        .env("PATH", format!("{search}:/usr/sbin:/sbin"));
    let output = command.output().with_context(|| {
        format!("cannot run {program}; `apt-get install {}` installs the missing tools", PACKAGES.join(" "))
    })?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let tool_output = ToolOutput { out: text(&output.stdout), err: text(&output.stderr) };
    if !output.status.success() {
        bail!("{program} failed ({}): {} {}", output.status, tool_output.err.trim(), tool_output.out.trim());
    }
    Ok(tool_output)
}
