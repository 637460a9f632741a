//! Runs Ceph's tools and `systemctl`, each with a deadline.

use std::process::{Command, Stdio};

use serde::de::DeserializeOwned;

use super::CephError;

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const SECONDS_MAX: u32 = 120;
/// The exit code of `timeout`.
const TIMED_OUT: i32 = 124;

/// Returns the program's standard output. Other users can read its arguments, so they must contain no key.
pub fn run(program: &str, arguments: &[&str]) -> Result<String, CephError> {
    run_within(SECONDS_MAX, program, arguments)
}

pub(super) fn run_within(seconds: u32, program: &str, arguments: &[&str]) -> Result<String, CephError> {
    let failed = |output: String| CephError::Program { command: [&[program], arguments].concat().join(" "), output };
    let mut command = Command::new("timeout");
    command.args(["--kill-after=2", &seconds.to_string(), program]).args(arguments);
    command.env("PATH", PATH).env("LC_ALL", "C").env_remove("CEPH_CONF").env_remove("CEPH_ARGS");
    let output = command.stdin(Stdio::null()).output().map_err(|error| failed(error.to_string()))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    if output.status.code() == Some(TIMED_OUT) {
        return Err(failed(format!("it took over {seconds} seconds")));
    }
    let text = String::from_utf8_lossy(&output.stderr);
    Err(failed(text.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("no error output").to_owned()))
}

pub(super) fn parse<T: DeserializeOwned>(command: &str, output: &str) -> Result<T, CephError> {
    serde_json::from_str(output).map_err(|source| CephError::Output { command: command.to_owned(), source })
}

pub(super) fn enable(unit: &str) -> Result<(), CephError> {
    run("systemctl", &["enable", "--no-reload", unit])?;
    run("systemctl", &["start", unit]).map(drop)
}

pub(super) fn disable(unit: &str) -> Result<(), CephError> {
    run("systemctl", &["disable", "--no-reload", unit])?;
    run("systemctl", &["stop", unit]).map(drop)
}

pub(super) fn give_to_ceph(path: &str) -> Result<(), CephError> {
    run("chown", &["--recursive", "--no-dereference", "ceph:ceph", path]).map(drop)
}
