//! Runs `mainstay node check`.

use std::collections::BTreeMap;
use std::process::Command;

use serde_json::Value;

use crate::{Cell, binary};

/// Checks `node-1` with these further arguments, and prints the report. Returns the last result of each check.
pub fn node_check(cell: &Cell, args: &[&str]) -> BTreeMap<String, String> {
    let mut command = Command::new(binary::path());
    command.args(["node", "check", "--json", "--node", "node-1"]).args(args).arg("--home").arg(cell.home());
    let output = command.output().expect("the program can be started");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"));
    assert_eq!(report["passed"], output.status.success());
    let lines = report["checks"].as_array().into_iter().flatten().inspect(|line| println!("{line}"));
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    lines.map(|line| (text(&line["check"]), text(&line["result"]))).collect()
}
