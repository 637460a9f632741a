//! The conveniences of the command line that need a running cell, a shell or a terminal.

use std::process::{Command, Stdio};

use cell_tests::{Cell, command};
use serde_json::json;

/// Runs a bash script with the program in `$M` and the cell's home in `$H`, and returns its output.
fn run_bash(cell: &Cell, script: &str) -> String {
    let mut bash = Command::new("bash");
    bash.args(["-c", script]).env("M", command().get_program()).env("H", cell.home()).env("SHELL", "/bin/sh");
    let output = bash.stdin(Stdio::null()).output().expect("bash is installed");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn nodes_are_shown_disabled_and_completed() {
    let cell = Cell::start(2);
    let disabled = cell.operator(&["node", "disable", "node-1", "--reason", "new disk"]);
    assert_eq!(disabled, json!({ "name": "node-1", "enabled": false, "reason": "new disk" }));
    let shown = run_bash(&cell, r#""$M" --home "$H" node show node-1"#);
    assert!(shown.contains("disabled        new disk") && shown.contains("VCPU"), "{shown}");
    assert_eq!(cell.operator(&["node", "enable", "node-1"])["enabled"], true);
    assert_eq!(cell.operator(&["node", "show", "node-1"])["disabled"], "");
    for verb in ["show", "disable", "enable"] {
        let error = cell.try_operator(&["node", verb, "node-3"]).unwrap_err();
        assert!(error.contains("there is no node"), "{error}");
    }
    assert_eq!(cell.operator(&["config", "list"]), cell.operator(&["config", "get", "--all"]));

    let script = r#"source <("$M" completion bash)
        COMP_WORDS=("$M" --home "$H" node drain no); COMP_CWORD=5; _mainstay "$M" no drain; echo "${COMPREPLY[*]}"
        COMP_WORDS=("$M" node dr); COMP_CWORD=2; _mainstay "$M" dr node; echo "${COMPREPLY[*]}""#;
    // Completion gives up if the machine stalls.
    cell_tests::until("bash completes the names", std::time::Duration::from_secs(60), || {
        let completed = run_bash(&cell, script);
        if completed == "node-1 node-2\ndrain\n" { Ok(()) } else { Err(completed) }
    });
}

#[test]
fn bare_key_rotation_asks_only_on_a_terminal() {
    const ROTATE: &str = r#""$M" keys rotate --home "$H""#;
    let cell = Cell::start(1);
    let answer_with = |answer: &str| run_bash(&cell, &format!("echo {answer} | script -qc '{ROTATE}' /dev/null"));
    let declined = answer_with("");
    assert!(declined.contains("[y/N]") && declined.contains("no key was rotated"), "{declined}");
    for output in [answer_with("Y"), run_bash(&cell, ROTATE)] {
        assert!(output.contains("signs with a new key"), "{output}");
    }
}
