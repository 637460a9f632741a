//! Runs a command of the binary to completion, and interprets its output.

use std::process::Command;

use serde_json::Value;

/// Returns whether the command succeeded, and its stdout followed by its stderr.
pub(crate) fn read_text(command: &mut Command) -> (bool, String) {
    let output = command.output().expect("the program can be started");
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&text).into_owned())
}

/// Requests JSON output, and parses it. The error of a failed command is its stderr.
pub(crate) fn read_json(command: &mut Command) -> Result<Value, String> {
    let output = command.args(["--output", "json"]).output().map_err(|error| error.to_string())?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    serde_json::from_slice(&output.stdout).map_err(|error| error.to_string())
}

/// Checks that exactly `expected` nodes are up in the output of `node list`.
pub(crate) fn check_nodes_up(nodes: &Value, expected: usize) -> Result<(), String> {
    let up = nodes.as_array().into_iter().flatten().filter(|node| node["up"] == true).count();
    if up == expected { Ok(()) } else { Err(format!("{up} of {expected}: {nodes}")) }
}
