//! Runs system programs, on the host or in a namespace.
//!
//! A node that syncs all its networks runs thousands, so each run must be cheap. Programs are named by absolute path,
//! since spawning would otherwise need a full fork. This process also enters the namespace itself, since `ip -n` and
//! similar would copy all mounts, and each namespace is a mount.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use crate::error::NetError;
use crate::netns;
use crate::sys::without_descriptors;

/// Search path for administration commands. An agent's own `PATH` often lacks the last two.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Runs the program `name` with `input` on stdin. A failure returns its stderr as the error.
pub(crate) fn run(namespace: Option<&str>, name: &str, arguments: &[&str], input: &str) -> Result<String, NetError> {
    #[cfg(test)]
    assert!(!crate::tests::INCREMENTAL_ONLY.get(), "{name} {arguments:?} was run unexpectedly");
    let what = || [&[name], arguments].concat().join(" ");
    let missing = |source| NetError::Io {
        what: format!(
            "run `{}` (the packages iproute2, nftables and wireguard-tools provide ip, tc, nft and wg)",
            what()
        ),
        source,
    };
    let path = namespace.map(netns::path);
    let output = without_descriptors(path.as_deref(), || Ok(feed(name, arguments, input)));
    let output = output.map_err(NetError::io(format!("enter the namespace {}", namespace.unwrap_or("of the host"))))?;
    let output = output.map_err(missing)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(NetError::Tool { command: what(), stderr: stderr.trim().chars().take(2000).collect() })
}

fn feed(name: &str, arguments: &[&str], input: &str) -> io::Result<Output> {
    let mut command = Command::new(find(name));
    command.args(arguments).env("PATH", PATH).env("LC_ALL", "C");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // A command that exits early closes the pipe; its exit status is more informative than the broken pipe.
        let _closed_early = stdin.write_all(input.as_bytes());
    }
    child.wait_with_output()
}

fn find(name: &str) -> PathBuf {
    let candidates = PATH.split(':').map(|folder| Path::new(folder).join(name));
    candidates.into_iter().find(|path| path.exists()).unwrap_or_else(|| name.into())
}
