//! Runs the host's network programs.

use std::io::{Read, Seek};
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use super::LanError;

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// A DHCP client would wait for longer than the host may be unreachable.
const SECONDS_MAX: &str = "20";
/// The exit code of `timeout`.
const TIMED_OUT: i32 = 124;

/// Returns the program's standard output.
pub(super) fn run(program: &str, arguments: &[&str]) -> Result<String, LanError> {
    let failed = |output: String| LanError::Program { command: [&[program], arguments].concat().join(" "), output };
    let execute = || {
        // Not pipes, which a daemon that the program starts would keep open.
        let mut stdout = tempfile::tempfile_in("/run")?;
        let mut stderr = tempfile::tempfile_in("/run")?;
        let mut command = Command::new("timeout");
        command.args(["--kill-after=2", SECONDS_MAX, program]).args(arguments).env("PATH", PATH).env("LC_ALL", "C");
        let status = command.stdin(Stdio::null()).stdout(stdout.try_clone()?).stderr(stderr.try_clone()?).status()?;
        let file = if status.success() { &mut stdout } else { &mut stderr };
        let mut output = Vec::new();
        file.rewind()?;
        file.read_to_end(&mut output)?;
        Ok::<_, std::io::Error>((status, String::from_utf8_lossy(&output).into_owned()))
    };
    match execute() {
        Ok((status, output)) if status.success() => Ok(output),
        Ok((status, _)) if status.code() == Some(TIMED_OUT) => {
            Err(failed(format!("it took over {SECONDS_MAX} seconds")))
        }
        Ok((_, output)) => Err(failed(output.trim().to_owned())),
        Err(error) => Err(failed(error.to_string())),
    }
}

/// Runs a step that may have nothing to do, or whose failure must not stop a revert.
pub(super) fn attempt(program: &str, arguments: &[&str]) {
    if let Err(error) = run(program, arguments) {
        eprintln!("{error}");
    }
}

/// The objects that a command of `ip` lists.
pub(super) fn list(arguments: &[&str]) -> Result<Vec<Value>, LanError> {
    let output = run("ip", &[&["-json"], arguments].concat())?;
    Ok(serde_json::from_str(&output).unwrap_or_default())
}

pub(super) fn is_installed(program: &str) -> bool {
    PATH.split(':').any(|dir| Path::new(dir).join(program).exists())
}
