//! `mainstay status --check` fails for each missing process and etcd member, until it returns or is removed.

use std::time::Duration;

use cell_tests::{Hosts, Process, command, free_port, until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(60);

/// The exit code and the output of `status --check --json` on `host`.
fn check(hosts: &Hosts, host: &str) -> (Option<i32>, Value) {
    let mut command = command();
    let output = command.args(["status", "--check", "--json", "--home"]).arg(hosts.home(host)).output();
    let output = output.expect("the program can be started");
    (output.status.code(), serde_json::from_slice(&output.stdout).unwrap_or_default())
}

/// Waits for exactly the problems `KIND SUBJECT` in `expected`, and for the exit `code`.
#[track_caller]
fn reports(hosts: &Hosts, host: &str, code: i32, expected: &[&str]) -> Value {
    until(&format!("status reports {expected:?}"), WITHIN, || {
        let (exit, status) = check(hosts, host);
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let problems = status["problems"].as_array().into_iter().flatten();
        let found: Vec<_> = problems.map(|it| format!("{} {}", text(&it["kind"]), text(&it["subject"]))).collect();
        if exit == Some(code) && found == expected { Ok(status) } else { Err(format!("{exit:?} {status}")) }
    })
}

#[test]
fn missing_processes_are_problems_until_removed() {
    let mut hosts = Hosts::init();
    hosts.join("n1", &hosts.token("first", "agent"), "n1");
    hosts.agent("n1", "n1");
    // This node and this scheduler have their certificates from the first home, and never join.
    let home = hosts.home("first").display().to_string();
    let start = |words: &[&str]| {
        let words: Vec<String> = words.iter().chain(&["--home", home.as_str()]).map(|it| (*it).to_owned()).collect();
        let mut process = Process::start(&words, &hosts.home(&format!("{}.log", words[0])));
        process.ready();
        process
    };
    let mut scheduler = start(&["serve", "--roles", "scheduler", "--name", "s2"]);
    let status = reports(&hosts, "first", 0, &[]);
    let purposes = status["certificates"].to_string();
    assert!(["\"ca\"", "\"api\"", "agent/n1"].iter().all(|it| purposes.contains(it)), "{purposes}");
    assert!(status["processes"].as_array().unwrap().iter().all(|it| it["clock_skew_us"] == 0), "{status}");
    let admin = hosts.admin("first");
    let id = admin.post("/compute/v2.1/servers", &admin.server("web")).is(202).text("/server/id");
    admin.reaches(&id, "ACTIVE");

    let mut spare = start(&["agent", "--driver", "fake", "--node", "spare"]);
    until("the spare node is drained", WITHIN, || hosts.try_operator("first", &["node", "drain", "spare"]));
    let running = hosts.try_operator("first", &["node", "remove", "spare"]).unwrap_err();
    assert!(running.contains("stop it first"), "{running}");
    spare.terminate();
    reports(&hosts, "first", 0, &["node-in-maintenance agent/spare"]);
    hosts.operator("first", &["node", "remove", "spare"]);

    scheduler.terminate();
    hosts.kill("n1");
    let server_down = format!("server-down {id}");
    let missing = [server_down.as_str(), "control-process-down scheduler/s2", "node-down agent/n1"];
    let down = reports(&hosts, "first", 1, &missing)["problems"][2].clone();
    assert_eq!((&down["servers"], &down["server_count"]), (&json!([{ "id": id, "name": "web" }]), &json!(1)));
    let (succeeded, text) = hosts.run_binary(&["status", "--home", &home]);
    assert!(succeeded && text.contains("trouble: agent/n1 does not answer") && text.contains("\"web\""), "{text}");
    until("the dead node is logged", WITHIN, || {
        let log = hosts.log("first");
        let is_logged = log.lines().any(|line| line.contains("WARN") && line.contains("a node is unreachable"));
        if is_logged { Ok(()) } else { Err(log) }
    });

    hosts.kill("first");
    assert_eq!(check(&hosts, "first"), (Some(3), Value::Null));
    hosts.first();
    reports(&hosts, "first", 1, &missing);
    hosts.operator("first", &["node", "remove", "s2", "--role", "scheduler"]);
    hosts.agent("n1", "n1");
    reports(&hosts, "first", 0, &[]);
}

#[test]
fn dead_etcd_member_is_named_without_a_quorum() {
    let url = format!("https://127.0.0.1:{}", free_port());
    let mut hosts = Hosts::create(&["--store", &format!("etcd:{url}")]);
    let dir = hosts.home("etcd").display().to_string();
    let written = hosts.operator("first", &["quorum", "member", "--host", "127.0.0.1", "--to", &dir]);
    assert_eq!(written["directory"], dir);
    let peer = format!("http://127.0.0.1:{}", free_port());
    let arguments = vec![
        "--name=c1".to_owned(),
        format!("--data-dir={dir}/data"),
        format!("--listen-client-urls={url}"),
        format!("--advertise-client-urls={url}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
        format!("--initial-cluster=c1={peer}"),
        format!("--trusted-ca-file={dir}/authority.crt"),
        format!("--cert-file={dir}/member.crt"),
        format!("--key-file={dir}/member.key"),
        "--client-cert-auth=true".to_owned(),
    ];
    let mut etcd = Process::start_other("etcd", &arguments, &hosts.home("etcd.log"));
    until("etcd has its users", WITHIN, || hosts.try_operator("first", &["quorum", "users"]));
    hosts.first();
    let status = reports(&hosts, "first", 0, &[]);
    let member = &status["etcd_members"][0];
    assert_eq!((&member["name"], &member["address"], &member["healthy"]), (&json!("c1"), &json!(url), &json!(true)));
    let purposes = status["certificates"].to_string();
    assert!(["\"etcd\"", "etcd-ca", "etcd-client"].iter().all(|it| purposes.contains(it)), "{purposes}");

    etcd.kill();
    let status = reports(&hosts, "first", 1, &["store-unavailable cell", &format!("etcd-member-down {url}")]);
    assert!(status["troubles"][1].as_str().unwrap().contains("no quorum: 0 of 1 members"), "{status}");
}
