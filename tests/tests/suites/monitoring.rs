//! Debian's Prometheus against a real cell: each shipped alert fires for its fault and clears after the repair, and each
//! query of the dashboard returns data.

mod prometheus;
mod site;

use std::collections::BTreeSet;
use std::path::PathBuf;

use cell_tests::Storage;
use serde_json::{Value, json};

use prometheus::Prometheus;
use site::{CELL, Site};

const TROUBLESHOOTING: &str = include_str!("../../../docs/operator/troubleshooting.md");
const CONTROL: [&str; 2] = ["control/main", "control/c2"];
/// All processes, after n3 was removed.
const PROCESSES: [&str; 4] = ["control/main", "control/c2", "agent/n1", "agent/n2"];

/// A cell with its Prometheus.
struct MonitoredCell {
    prometheus: Prometheus,
    site: Site,
    /// The directory of `mainstay monitoring add`.
    files: PathBuf,
    /// The alerts that have fired.
    fired: BTreeSet<String>,
}

impl MonitoredCell {
    fn start() -> MonitoredCell {
        let site = Site::start();
        let files = site.hosts.home("files");
        site.hosts.operator("first", &["monitoring", "add", "central", "--to", &files.display().to_string()]);
        let prometheus = Prometheus::start(&files, &site.hosts.home("prometheus"));
        prometheus.has_targets(&[PROCESSES.as_slice(), &["agent/n3"]].concat(), &[]);
        prometheus.is_quiet();
        MonitoredCell { prometheus, site, files, fired: BTreeSet::new() }
    }

    /// Waits for the alert, and checks that it links to the section `anchor`.
    fn fires(&mut self, name: &str, labels: &[(&str, &str)], anchor: &str) {
        assert_eq!(self.prometheus.fires(name, labels), anchor);
        let mut headings = TROUBLESHOOTING.lines().filter_map(|line| Some(line.strip_prefix('#')?.split_once(' ')?.1));
        assert!(headings.any(|heading| heading.to_lowercase().replace(' ', "-") == anchor), "no section {anchor}");
        self.fired.insert(name.to_owned());
    }

    fn operator(&self, args: &[&str]) {
        self.site.hosts.operator("first", args);
    }

    /// Another Prometheus, which has no targets from before a fault.
    fn fresh_prometheus(&self, name: &str) -> Prometheus {
        Prometheus::start(&self.files, &self.site.hosts.home(name))
    }
}

/// One node is repaired, and the other is removed with its server.
fn dead_nodes(cell: &mut MonitoredCell) {
    let admin = cell.site.hosts.admin("first");
    let mut body = admin.server("lost");
    body["server"]["availability_zone"] = json!("nova:n3");
    let server = admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
    admin.reaches(&server, "ACTIVE");
    ["n2", "n3"].into_iter().for_each(|node| cell.site.hosts.kill(node));
    for node in ["n2", "n3"] {
        cell.fires("MainstayNodeDown", &[("node", node)], "node-down");
        cell.fires("MainstayScrapeFailing", &[("process", &format!("agent/{node}"))], "metrics-are-missing");
    }
    cell.site.run("n2");
    cell.operator(&["node", "remove", "n3", "--force"]);
    cell.fires("MainstayTenantsAffected", &[("kind", "server-lost")], "server-lost");
    admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
    cell.prometheus.has_targets(&PROCESSES, &[]);
}

fn broken_hypervisor(cell: &mut MonitoredCell) {
    let marker = cell.site.hosts.home("n1").join("agents/n1/fake/broken-n1");
    std::fs::write(&marker, "error while loading shared libraries").expect("the fake driver's directory");
    // Servers are spread, so one is tried on n1, which starts its self-check.
    let admin = cell.site.hosts.admin("first");
    for name in ["one", "two", "three"] {
        admin.reaches(&admin.create(name), "ACTIVE");
    }
    cell.fires("MainstayNodeCannotStartGuests", &[("node", "n1")], "node-cannot-start-guests");
    std::fs::remove_file(marker).expect("the marker exists");
}

fn low_capacity_and_failed_backup(cell: &mut MonitoredCell) {
    // A fake node has 16 TiB.
    cell.operator(&["config", "set", "compute.reserved_memory_mib", &((16 << 20) - 128).to_string()]);
    let blocked = cell.site.hosts.home("backups");
    std::fs::write(&blocked, "").expect("a file in place of the directory");
    let to = format!("{}/", blocked.display());
    let backup = ["backup", "--to", &to, "--overdue-after", "26h"];
    cell.site.command(&backup).expect_err("the destination is not a directory");
    cell.fires("MainstayCapacityLow", &[("class", "MEMORY_MB"), ("zone", "nova")], "capacity-is-low");
    cell.fires("MainstayProblem", &[("kind", "backup-failed"), ("subject", "control/main")], "backup-failed");
    cell.operator(&["config", "unset", "compute.reserved_memory_mib"]);
    std::fs::remove_file(&blocked).and_then(|()| std::fs::create_dir(&blocked)).expect("a directory");
    cell.site.command(&backup).expect("a backup");
}

fn missed_scheduled_backup(cell: &mut MonitoredCell) {
    cell.operator(&["config", "set", "volume.backup_interval_min_seconds", "1"]);
    let admin = cell.site.hosts.admin("first");
    let set_quota = |backups: i64| {
        let (path, body) =
            (format!("/volume/v3/os-quota-sets/{}", admin.project), json!({ "quota_set": { "backups": backups } }));
        admin.ask("PUT", &path, Some(&body)).expect("an answer").is(200);
    };
    set_quota(0);
    let storage = Storage(admin.clone());
    let volume = storage.create(&json!({ "size": 1, "metadata": { "mainstay:backup": "every 10 seconds, keep 1" } }));
    let labels = [("kind", "scheduled-backup-failed"), ("subject", &format!("volume/{volume}"))];
    cell.fires("MainstayProblem", &labels, "scheduled-backup-failed");
    set_quota(10);
    cell.prometheus.is_quiet();
    storage.delete("volume", &volume);
}

fn dead_etcd_members(cell: &mut MonitoredCell) {
    cell.site.etcd[2].kill();
    cell.fires("MainstayEtcdMemberDown", &[("member", "m2")], "etcd-member-down");
    cell.site.etcd[1].pause();
    let fresh = cell.fresh_prometheus("without-quorum");
    cell.fires("MainstayCriticalProblem", &[("kind", "store-unavailable")], "store-unavailable");
    fresh.has_targets(&PROCESSES, &[]);
    cell.site.etcd[1].resume();
    cell.site.etcd[2].restart();
}

fn dead_control_hosts(cell: &mut MonitoredCell) {
    cell.site.hosts.kill("first");
    let fresh = cell.fresh_prometheus("without-first");
    let labels = [("kind", "control-process-down"), ("subject", "control/main")];
    cell.fires("MainstayCriticalProblem", &labels, "control-process-down");
    fresh.has_targets(&PROCESSES[1..], &CONTROL[..1]);
    cell.site.hosts.kill("c2");
    cell.fires("MainstayControlPlaneUnreachable", &[("cell", CELL)], "metrics-are-missing");
    cell.site.run("first");
    cell.site.run("c2");
    cell.prometheus.has_targets(&PROCESSES, &[]);
}

/// Prometheus still has the file of the old CA.
fn rotated_ca_and_revoked_key(cell: &mut MonitoredCell) {
    cell.operator(&["keys", "rotate", "ca"]);
    cell.fresh_prometheus("after-rotation").has_targets(&PROCESSES, &[]);
    cell.operator(&["monitoring", "remove", "central"]);
    cell.prometheus.has_targets(&[], &PROCESSES);
    cell.fires("MainstayControlPlaneUnreachable", &[("cell", CELL)], "metrics-are-missing");
    cell.operator(&["monitoring", "add", "central", "--to", &cell.files.display().to_string()]);
    prometheus::install(&cell.files, &cell.site.hosts.home("prometheus"));
    cell.prometheus.has_targets(&PROCESSES, &[]);
}

/// Each query must have had a value at some time during the faults.
fn check_dashboard(cell: &MonitoredCell) {
    let text = std::fs::read_to_string(cell.files.join("mainstay-dashboard.json")).expect("the dashboard");
    let dashboard: Value = serde_json::from_str(&text).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels");
    let targets: Vec<&Value> = panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten().collect();
    assert!(targets.len() > 20);
    for target in targets {
        let query = target["expr"].as_str().expect("a query").replace("$cell", CELL).replace("$__rate_interval", "20s");
        let query = format!("count_over_time(({query})[1h:2s])");
        let data = cell.prometheus.get("query", &[("query", &query)]).expect("a valid query");
        assert!(data["result"].as_array().is_some_and(|series| !series.is_empty()), "{query} has no data");
    }
}

#[test]
fn each_alert_fires_for_its_fault_and_clears() {
    let mut cell = MonitoredCell::start();
    for case in [
        dead_nodes,
        broken_hypervisor,
        low_capacity_and_failed_backup,
        missed_scheduled_backup,
        dead_etcd_members,
        dead_control_hosts,
        rotated_ca_and_revoked_key,
    ] {
        let took = cell_tests::timed(|| {
            case(&mut cell);
            cell.prometheus.is_quiet();
        });
        println!("{took:.0?}: {:?}", cell.fired);
    }
    assert_eq!(cell.fired, cell.prometheus.rules(), "each alert needs a case");
    check_dashboard(&cell);
}
