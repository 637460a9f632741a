//! Runs `nft` in this thread's namespace.

use std::io::{self, Write};
use std::process::{Command, Stdio};

use serde_json::Value;

pub(super) const TABLE: &str = "mainstay_balancer";
const TIMEOUT_SECONDS: &str = "30";

/// A chain, a named set or a counter of the table.
pub(super) struct Object {
    pub(super) kind: &'static str,
    pub(super) name: String,
    /// The values of a counter.
    pub(super) packets: u64,
    pub(super) bytes: u64,
}

/// Runs `nft` with `input`, and returns its output.
pub(super) fn run(arguments: &[&str], input: &str) -> io::Result<Vec<u8>> {
    let mut command = Command::new("/usr/bin/timeout");
    command.args(["--signal=KILL", TIMEOUT_SECONDS, "nft"]).args(arguments);
    command.env("PATH", "/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin").env("LC_ALL", "C");
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        let _reported_by_its_status = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output()?;
    if !output.status.success() {
        let reason: String = String::from_utf8_lossy(&output.stderr).trim().chars().take(500).collect();
        return Err(io::Error::other(format!("nft failed ({}): {reason}", output.status)));
    }
    Ok(output.stdout)
}

/// The objects of the table; none if it does not exist.
pub(super) fn objects() -> io::Result<Vec<Object>> {
    let listing: Value = serde_json::from_slice(&run(&["--json", "--terse", "list", "ruleset", "inet"], "")?)?;
    let mut objects = Vec::new();
    for entry in listing["nftables"].as_array().into_iter().flatten() {
        for kind in ["chain", "set", "counter"] {
            let object = &entry[kind];
            if let Some(name) = object["name"].as_str().filter(|_| object["table"] == TABLE) {
                let [packets, bytes] = ["packets", "bytes"].map(|field| object[field].as_u64().unwrap_or(0));
                objects.push(Object { kind, name: name.to_owned(), packets, bytes });
            }
        }
    }
    Ok(objects)
}
