//! `mainstay status --wait` outlasts a cell that hangs or restarts, and succeeds only when every process is back.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use cell_tests::{Cell, Hosts, Signal, command, signal, until};
use serde_json::{Value, json};

fn build_wait(hosts: &Hosts, timeout: &str) -> Command {
    let mut wait = command();
    wait.args(["status", "--json", "--wait", timeout, "--home"]).arg(hosts.home("first"));
    wait
}

#[test]
fn restarted_cell_is_ready_only_with_its_node() {
    let mut hosts = Hosts::init();
    hosts.join("n1", &hosts.token("first", "agent"), "n1");
    hosts.agent("n1", "n1");
    hosts.kill("first");
    hosts.kill("n1");

    let mut waiting = build_wait(&hosts, "2m").stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(waiting.stderr.take().unwrap()).lines().map_while(Result::ok);
    assert!(lines.next().unwrap().starts_with("waiting: "));
    // The new coordinator has never seen the node, so every process that it lists is up.
    hosts.first();
    assert!(lines.any(|line| line.starts_with("waiting: agent/n1 does not answer")));
    until("a short wait names the node", std::time::Duration::from_secs(60), || {
        let output = build_wait(&hosts, "1").output().unwrap();
        assert!(!output.status.success(), "{output:?}");
        let status: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let is_named = output.status.code() == Some(1) && status["waiting_for"].to_string().contains("agent/n1");
        if is_named { Ok(()) } else { Err(format!("{output:?}")) }
    });

    hosts.agent("n1", "n1");
    let output = waiting.wait_with_output().unwrap();
    assert!(output.status.success(), "{:?}", lines.collect::<Vec<_>>());
    let status: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(status["waiting_for"], json!([]));
    assert_eq!(status["nodes_up"], 1);
}

#[test]
fn wait_for_a_hanging_cell_exits_with_3() {
    let cell = Cell::start(1);
    signal(cell.dev_pid(), Signal::STOP);
    let output = cell.command(&["status", "--wait", "1s"]).output().unwrap();
    signal(cell.dev_pid(), Signal::CONT);
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    assert!(output.stdout.is_empty(), "{output:?}");
}
