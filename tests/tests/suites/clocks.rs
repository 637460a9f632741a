//! Real processes under libfaketime. One host and then all have a wrong clock, while they run or from their start.

mod certificates;

use std::collections::BTreeSet;
use std::time::Duration;

use harness::{Client, Hosts, free_port, until};
use serde_json::{Value, json};

const DAY: i64 = 86_400;
const WITHIN: Duration = Duration::from_secs(120);
const ALL: [&str; 3] = ["first", "second", "n1"];
/// Longer than the interval of every task that watches the clock.
const WRONG_FOR: Duration = Duration::from_secs(35);

/// Two control hosts and a node, with a backup policy, a deleted network and a revoked token.
struct Cell {
    hosts: Hosts,
    admin: Client,
    revoked: Client,
}

impl Cell {
    fn start() -> Cell {
        let mut hosts = Hosts::init_with_clocks();
        hosts.join("second", &hosts.token("first", "control"), "second");
        hosts.serve("second", &["--rpc-listen", &format!("127.0.0.1:{}", free_port())]);
        hosts.join("n1", &hosts.token("first", "agent"), "n1");
        hosts.agent("n1", "n1");
        hosts.operator("first", &["config", "set", "audit.retention_days", "1"]);
        hosts.operator("first", &["config", "set", "volume.backup_interval_min_seconds", "1"]);
        let admin = hosts.admin("first");
        let revoked = hosts.admin("first");
        admin
            .send("DELETE", "/identity/v3/auth/tokens", &[("x-subject-token", revoked.token())], None)
            .expect("an answer")
            .is(204);
        let volume = json!({ "size": 1, "metadata": { "mainstay:backup": "every 20 seconds, keep 100" } });
        admin.post("/volume/v3/volumes", &json!({ "volume": volume })).is(202);
        let network = json!({ "network": { "name": "deleted" } });
        let network = admin.post("/network/v2.0/networks", &network).is(201).text("/network/id");
        admin.delete(&format!("/network/v2.0/networks/{network}")).is(204);
        let cell = Cell { hosts, admin, revoked };
        cell.wait_until_healthy();
        cell
    }

    fn wait_until_healthy(&self) {
        until("the status is clean", WITHIN, || {
            let problems = self.hosts.try_operator("first", &["status"])?["problems"].take();
            if problems == json!([]) { Ok(()) } else { Err(problems.to_string()) }
        });
    }

    fn list_backups(&self) -> BTreeSet<String> {
        let listed = self.admin.get("/volume/v3/backups").is(200).body;
        listed["backups"].as_array().into_iter().flatten().map(|backup| backup["id"].to_string()).collect()
    }

    fn list_audit_entries(&self) -> BTreeSet<String> {
        let (is_read, text) = self.hosts.run_on("first", &["audit", "log", "--json", "--limit", "10000"]);
        assert!(is_read, "{text}");
        text.lines().flat_map(serde_json::from_str::<Value>).map(|entry| entry["id"].to_string()).collect()
    }

    fn disturb_and_correct(&mut self, wrong: &[&str], offset: i64, restarts: bool) {
        println!("{wrong:?} wrong by {offset} s; restarted: {restarts}");
        let backups = self.list_backups();
        let entries = self.list_audit_entries();
        let restarted = if restarts { wrong } else { &[] };
        restarted.iter().for_each(|host| self.hosts.process(host).kill());
        wrong.iter().for_each(|host| self.hosts.clocks().set(host, offset));
        restarted.iter().for_each(|host| self.hosts.process(host).restart());
        let check_named = || {
            let status = self.hosts.run_on("first", &["status"]).1;
            if status.contains(" clock") { Ok(()) } else { Err(status) }
        };
        until("the status names the clock", WITHIN, check_named);
        harness::pause(WRONG_FOR);
        until("the status still names the clock", WITHIN, check_named);

        self.hosts.clocks().set_all(0);
        self.wait_until_healthy();
        for host in ["second", "first"] {
            self.admin = self.hosts.admin(host);
            let server = self.admin.create("proof");
            self.admin.reaches(&server, "ACTIVE");
            self.admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
        }
        self.revoked.get("/compute/v2.1/servers").is(401);
        let bin = self.admin.get("/recycle-bin/v1/entries?resource_id=deleted").is(200).body;
        assert_eq!(bin["entries"][0]["state"], "retained", "a wrong clock has ended a retention: {bin}");
        let retained = self.list_backups();
        assert!(retained.is_superset(&backups));
        until("backups resume", WITHIN, || {
            (self.list_backups() != retained).then_some(()).ok_or_else(|| "no new backup".to_owned())
        });
        assert!(!entries.is_empty() && self.list_audit_entries().is_superset(&entries));
        let (is_intact, report) = self.hosts.run_on("first", &["audit", "log", "verify"]);
        assert!(is_intact && !report.contains("expired"), "{report}");
    }

    fn is_usage_flagged(&self) -> bool {
        self.hosts.operator("first", &["usage"])["gaps"].to_string().contains("clock")
    }
}

fn try_offset(offset: i64) {
    let mut cell = Cell::start();
    for restarts in [false, true] {
        for wrong in [&["first"][..], &["n1"], &ALL] {
            cell.disturb_and_correct(wrong, offset, restarts);
        }
        // In all other cases the entries have the right times.
        assert_eq!(cell.is_usage_flagged(), restarts && offset > 0);
    }
}

#[test]
fn wrong_by_two_minutes_ahead() {
    try_offset(120);
}

#[test]
fn wrong_by_two_minutes_behind() {
    try_offset(-120);
}

#[test]
fn wrong_by_a_day_ahead() {
    try_offset(DAY);
}

#[test]
fn wrong_by_a_day_behind() {
    try_offset(-DAY);
}

#[test]
fn wrong_by_a_year_ahead() {
    try_offset(365 * DAY);
}

#[test]
fn wrong_by_a_year_behind() {
    try_offset(-365 * DAY);
}
