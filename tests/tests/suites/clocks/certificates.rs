//! Certificates, rejoining and fencing under wrong clocks, and after long shutdowns.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

use harness::{Hosts, free_port, unchanged, until};
use pki::Validity;
use serde_json::json;

const DAY: i64 = 86_400;
const YEAR: i64 = 365 * DAY;
const WITHIN: Duration = Duration::from_secs(120);
/// Several rounds of automatic fencing.
const FENCE_ROUNDS: Duration = Duration::from_secs(10);

/// A control host, and nodes on hosts of their own names.
fn start_cell(nodes: &[&str]) -> Hosts {
    let mut hosts = Hosts::init_with_clocks();
    for node in nodes {
        hosts.join(node, &hosts.token("first", "agent"), node);
        let listen = format!("127.0.0.1:{}", free_port());
        hosts.start(node, &["agent", "--driver", "fake", "--node", node, "--rpc-listen", &listen]);
    }
    wait_for_nodes(&hosts, nodes.len());
    hosts
}

fn restart(hosts: &mut Hosts, names: &[&str]) {
    for name in names {
        hosts.process(name).restart();
        hosts.process(name).ready();
    }
}

fn power_off(hosts: &mut Hosts, names: &[&str]) {
    for name in names {
        hosts.process(name).kill();
    }
}

fn wait_for_nodes(hosts: &Hosts, count: usize) {
    until("the nodes are up", WITHIN, || {
        let listed = hosts.try_operator("first", &["node", "list"])?;
        let up = listed.as_array().into_iter().flatten().filter(|node| node["up"] == true).count();
        if up == count { Ok(()) } else { Err(listed.to_string()) }
    });
}

/// Waits until exactly `subjects` have a problem of `kind`.
fn wait_for_problems(hosts: &Hosts, kind: &str, subjects: &[&str]) {
    until(kind, WITHIN, || {
        let status = hosts.try_operator("first", &["status"])?;
        let problems = status["problems"].as_array().into_iter().flatten().filter(|problem| problem["kind"] == kind);
        let found: Vec<&str> = problems.filter_map(|problem| problem["subject"].as_str()).collect();
        if found == subjects { Ok(()) } else { Err(status["problems"].to_string()) }
    });
}

/// Boots a server, through a client that verifies the API at the real time.
fn boot_server(hosts: &Hosts) {
    // The API notices a corrected clock at its next tick, which can be after the nodes have rejoined.
    until("the API's certificate is valid", WITHIN, || hosts.anonymous("first").ask("GET", "/identity/v3", None));
    let admin = hosts.admin("first");
    admin.reaches(&admin.create("proof"), "ACTIVE");
}

fn read_validity(file: PathBuf) -> Validity {
    Validity::from_pem(&fs::read_to_string(file).expect("a certificate file")).expect("a certificate")
}

fn wait_for_renewal(hosts: &Hosts, old: Validity) {
    until("n1 has another certificate", WITHIN, || {
        if read_validity(hosts.home("n1/pki/agent-n1.crt")) == old { Err(hosts.log("n1")) } else { Ok(()) }
    });
}

/// Gives n1 a power switch that only creates the returned file.
fn add_fence_device(hosts: &Hosts, fence_seconds: &str) -> PathBuf {
    let switched = hosts.home("switched");
    let program = hosts.home("switch");
    let write = |file: PathBuf, text: String, mode| {
        fs::write(&file, text).expect("a file can be written");
        fs::set_permissions(file, fs::Permissions::from_mode(mode)).expect("its mode can be set");
    };
    write(program.clone(), format!("#!/bin/sh\ncat >> {}\n", switched.display()), 0o700);
    fs::create_dir_all(hosts.home("first/fence")).expect("the directory of fence files");
    write(hosts.home("first/fence/n1"), format!("agent={}\n", program.display()), 0o600);
    hosts.operator("first", &["config", "set", "node.fence_seconds", fence_seconds]);
    switched
}

#[test]
fn control_host_that_started_wrong_recovers_unaided() {
    let mut hosts = start_cell(&["n1"]);
    for offset in [YEAR, -YEAR] {
        power_off(&mut hosts, &["first"]);
        hosts.clocks().set("first", offset);
        restart(&mut hosts, &["first"]);
        wait_for_problems(&hosts, "clock-skew", &["agent/n1"]);
        wait_for_problems(&hosts, "node-awaits-approval", &[]);
        hosts.clocks().set("first", 0);
        wait_for_nodes(&hosts, 1);
        boot_server(&hosts);
        wait_for_problems(&hosts, "clock-skew", &[]);
    }
}

#[test]
fn node_that_renewed_at_a_wrong_issuer_recovers_unaided() {
    let mut hosts = start_cell(&["n1"]);
    let old = read_validity(hosts.home("n1/pki/agent-n1.crt"));
    power_off(&mut hosts, &["n1"]);
    hosts.clocks().set_all(40 * DAY);
    // Otherwise the new certificate would cover the real time too.
    hosts.operator("first", &["clock", "confirm"]);
    wait_for_problems(&hosts, "clock-jump", &[]);
    restart(&mut hosts, &["n1"]);
    wait_for_renewal(&hosts, old);
    let postdated = read_validity(hosts.home("n1/pki/agent-n1.crt"));
    assert!(!postdated.contains(old.start + pki::CLOCK_SKEW_MAX * 2));
    power_off(&mut hosts, &["n1"]);
    hosts.clocks().set_all(0);
    restart(&mut hosts, &["n1"]);
    wait_for_renewal(&hosts, postdated);
    wait_for_nodes(&hosts, 1);
    boot_server(&hosts);
}

#[test]
fn node_renews_weekly_and_its_absence_is_reported() {
    let mut hosts = start_cell(&["n1"]);
    let old = read_validity(hosts.home("n1/pki/agent-n1.crt"));
    hosts.clocks().set_all(8 * DAY);
    wait_for_renewal(&hosts, old);
    power_off(&mut hosts, &["n1"]);
    hosts.clocks().set_all(95 * DAY);
    wait_for_problems(&hosts, "certificate-expiring", &["agent/n1"]);
    restart(&mut hosts, &["n1"]);
    wait_for_nodes(&hosts, 1);
    wait_for_problems(&hosts, "certificate-expiring", &[]);
}

#[test]
fn cell_that_was_off_for_a_year_needs_one_approval() {
    let mut hosts = start_cell(&["n1", "n2", "removed"]);
    hosts.operator("first", &["node", "remove", "removed"]);
    power_off(&mut hosts, &["first", "n1", "n2", "removed"]);
    hosts.clocks().set_all(YEAR);
    restart(&mut hosts, &["removed", "first"]);
    wait_for_problems(&hosts, "certificate-expired", &["agent/n1", "agent/n2"]);
    restart(&mut hosts, &["n1", "n2"]);
    wait_for_problems(&hosts, "node-awaits-approval", &["agent/n1", "agent/n2"]);
    wait_for_nodes(&hosts, 0);
    assert_eq!(hosts.operator("first", &["node", "approve", "--all"])["approved"], json!(["agent/n1", "agent/n2"]));
    wait_for_nodes(&hosts, 2);
    boot_server(&hosts);
    hosts.try_operator("first", &["node", "approve", "removed"]).expect_err("it is no member");
    assert_ne!(hosts.status("first", "agent/removed"), "alive");
}

#[test]
fn command_that_cannot_connect_names_the_clock() {
    let hosts = start_cell(&[]);
    hosts.join("second", &hosts.token("first", "control"), "second");
    hosts.clocks().set("second", -YEAR);
    let error = hosts.try_operator("second", &["status"]).expect_err("no certificate is valid yet");
    assert!(error.contains("365 days behind that of control/main"), "{error}");
}

#[test]
fn control_host_finds_the_cell_after_a_wrong_first_start() {
    let mut hosts = start_cell(&[]);
    hosts.join("second", &hosts.token("first", "control"), "second");
    hosts.clocks().set("second", -YEAR);
    hosts.launch("second", &["serve", "--listen", &format!("127.0.0.1:{}", free_port())]);
    wait_for_problems(&hosts, "clock-skew", &["control/second"]);
    power_off(&mut hosts, &["second"]);
    hosts.clocks().set("second", 0);
    restart(&mut hosts, &["second"]);
    wait_for_problems(&hosts, "control-process-down", &[]);
}

#[test]
fn etcd_and_nats_renew_before_their_start_on_any_clock() {
    let hosts = Hosts::create_with_clocks(&[]);
    for (service, command, holder) in [("etcd", "quorum", "member"), ("nats", "bus", "server")] {
        let unit = format!("{}/../packaging/systemd/mainstay-{service}.service", env!("CARGO_MANIFEST_DIR"));
        let unit = fs::read_to_string(unit).expect("the unit");
        for dependency in ["Wants", "After"] {
            assert!(unit.contains(&format!("\n{dependency}=mainstay-{service}-certificate.service\n")));
        }
        let dir = hosts.home(service);
        let renew_at = |offset| {
            hosts.clocks().set("first", offset);
            hosts.operator("first", &[command, holder, "--host", "127.0.0.1", "--to", &dir.to_string_lossy()]);
            read_validity(dir.join(format!("{holder}.crt")))
        };
        let today = renew_at(0).start + pki::CLOCK_SKEW_MAX;
        assert!(renew_at(-YEAR).contains(today));
        let ahead = renew_at(YEAR);
        assert!(ahead.contains(today) && ahead.contains(today + pki::LEAF_VALID * 4));
    }
}

#[test]
fn wrong_clocks_fence_neither_early_nor_a_running_host() {
    let mut hosts = start_cell(&["n1", "n2"]);
    let switched = add_fence_device(&hosts, "3600");
    let assert_not_fenced = || {
        unchanged("the power switch", FENCE_ROUNDS, WITHIN, || switched.exists());
        assert!(!switched.exists());
    };
    hosts.process("n1").pause();
    until("n1 is unreachable", WITHIN * 2, || {
        let status = hosts.status("first", "agent/n1");
        if status == "unreachable" { Ok(()) } else { Err(status) }
    });
    hosts.clocks().set("first", DAY);
    assert_not_fenced();
    hosts.clocks().set("first", 0);

    // Its connections have timed out, and it now rejects the certificate of every new one.
    hosts.clocks().set("n1", YEAR);
    hosts.process("n1").resume();
    wait_for_problems(&hosts, "fence-withheld", &["control/main"]);
    wait_for_problems(&hosts, "clock-skew", &["agent/n1"]);
    hosts.operator("first", &["config", "set", "node.fence_seconds", "5"]);
    assert_not_fenced();

    hosts.process("n1").pause();
    until("the hung host is fenced", WITHIN, || if switched.exists() { Ok(()) } else { Err(hosts.log("first")) });
}
