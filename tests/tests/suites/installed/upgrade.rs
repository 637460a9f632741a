//! A rolling upgrade from the previous release's package, a rollback, and the finished upgrade, with the commands of `docs/operator/upgrade.md`.
//!
//! Every host runs a guest with an open SSH session. After each step the same guests and sessions run, and the audit is clean.

use std::time::Duration;

use cell_tests::rig::manual::Page;
use cell_tests::rig::site::{Package, Release};
use cell_tests::until;
use serde_json::Value;

use super::site::{Server, Session, Site};

const PAGE: &str = "operator/upgrade.md";
const HOSTS: [&str; 4] = ["c1", "c2", "c3", "n1"];
const WITHIN: Duration = Duration::from_secs(120);

#[test]
fn guests_survive_upgrade_rollback_and_finish() {
    let cluster = Cluster::install();
    let (site, c1) = (&cluster.site, cluster.site.host("c1"));
    cluster.check("installed", &[]);

    cluster.follow("Back up");
    cluster.follow("Upgrade the control hosts");
    cluster.check("control hosts upgraded", &HOSTS[..3]);
    health_check_detects_stopped_services(&cluster);
    finish_is_refused_for_old_node(&cluster);
    cluster.follow("Upgrade the nodes");
    cluster.check("nodes upgraded", &HOSTS);
    let before = cluster.upgrade_status();
    assert!(before["format"].as_u64() < before["newest_format"].as_u64(), "{before}");
    let created_by_new = site.server("created by the new release");

    cluster.follow("Roll back");
    cluster.check("rolled back", &[]);
    created_by_new.ssh_output(site.host(&created_by_new.host), "true");
    created_by_new.delete();
    let created_by_old = site.server("created by the old release");

    cluster.follow("Upgrade the control hosts");
    cluster.follow("Upgrade the nodes");
    cluster.check("upgraded again", &HOSTS);
    assert!(cluster.follow("Check progress").contains("mainstay upgrade finish"));
    assert_eq!(cluster.upgrade_status()["format"], before["format"]);
    cluster.follow("Finish");
    assert_eq!(cluster.upgrade_status()["format"], before["newest_format"]);
    created_by_old.delete();
    cluster.check("finished", &HOSTS);

    c1.must("cd; mainstay backup --to after-finish; dpkg-deb --extract old/*.deb extracted");
    c1.must("cd; extracted/usr/bin/mainstay backup verify before-upgrade");
    let verified = c1.run("cd; extracted/usr/bin/mainstay backup verify after-finish");
    assert!(verified.is_err(), "the old release accepts a backup of the new format: {verified:?}");
    old_package_refuses_to_start(&cluster);
    cluster.check("recovered from a late downgrade", &HOSTS);
    cluster.follow("Register the hosts");
    cluster.check("registered", &HOSTS);
    site.server("created after the upgrade").delete();
    c1.must("mainstay audit");
}

/// The manual's loop does not pass while a service is down.
fn health_check_detects_stopped_services(cluster: &Cluster) {
    for (host, unit) in [("c3", "mainstay-control"), ("n1", "mainstay-agent")] {
        cluster.site.host(host).must(&format!("systemctl stop {unit}"));
        let waited = cluster.site.host("c1").must("mainstay status --wait 3 2>&1 || echo \"exit $?\"");
        assert!(waited.ends_with("exit 1"), "without {unit}: {waited}");
        cluster.site.host(host).must(&format!("systemctl start {unit}"));
        cluster.site.host("c1").must("mainstay status --wait");
    }
}

/// `finish` names the node with the old release, whether it is connected or offline.
fn finish_is_refused_for_old_node(cluster: &Cluster) {
    let format = cluster.upgrade_status()["format"].clone();
    for verb in ["stop", "start"] {
        let output = cluster.site.host("c1").must("mainstay upgrade finish 2>&1 || echo \"exit $?\"");
        assert!(output.contains("agent/n1") && output.ends_with("exit 1"), "before the {verb} of n1: {output}");
        cluster.site.host("n1").must(&format!("systemctl {verb} mainstay-agent"));
    }
    assert_eq!(cluster.upgrade_status()["format"], format);
}

/// After `finish`, both services of the old package exit at each start. The new package repairs the host.
fn old_package_refuses_to_start(cluster: &Cluster) {
    let (c1, c3) = (cluster.site.host("c1"), cluster.site.host("c3"));
    let install = |dir: &str| {
        c1.must(&format!("scp -q ~/{dir}/*.deb c3:/tmp/mainstay.deb"));
        // A service that neither starts nor exits would block apt forever.
        c3.must("timeout 300 apt-get -y --allow-downgrades install /tmp/mainstay.deb");
    };
    install("old");
    for unit in ["mainstay-control", "mainstay-agent"] {
        let property = |name: &str| c3.must(&format!("systemctl show --value --property={name} {unit}"));
        let restarts = || property("NRestarts").parse::<u32>().expect("a count");
        let (first, last_ready) = (restarts(), property("ActiveEnterTimestampMonotonic"));
        until(&format!("the old {unit} fails twice more"), WITHIN, || {
            if restarts() >= first + 2 { Ok(()) } else { Err(c3.must(&format!("journalctl --unit={unit} --lines=20"))) }
        });
        assert_eq!(property("ActiveEnterTimestampMonotonic"), last_ready, "the old {unit} became ready");
        println!("{}", c3.must(&format!("journalctl --unit={unit} --lines=8 --output=cat")));
    }
    cluster.guests_are_undisturbed();
    install("new");
    c1.must("mainstay status --wait");
}

/// A guest as it was before the upgrade.
struct Guest {
    server: Server,
    incarnation: (String, String),
    session: Session,
}

struct Cluster {
    site: Site,
    guests: Vec<Guest>,
}

impl Cluster {
    /// Installs the previous release by hand, as the manual of 0.2.0 says, and starts a guest on each host.
    fn install() -> Cluster {
        let site = Site::new(33, Release::BookwormNode, &HOSTS);
        site.form_released_cluster(&Package::Previous.file());
        site.follow("operator/events.md", "Send events to NATS");
        site.run_manual_block(&Page::read_released("nodes.md").find_commands("Add a node"));
        site.run_manual_block("mkdir old new; mv mainstay_*.deb old");
        site.copy_package(&Package::Current.file());
        site.run_manual_block("mv mainstay_*.deb new");
        until("every node is up", WITHIN, || site.nodes_up(HOSTS.len()));
        let servers: Vec<Server> = (1..=HOSTS.len()).map(|number| site.server(&format!("web-{number}"))).collect();
        let mut placed: Vec<&str> = servers.iter().map(|server| server.host.as_str()).collect();
        placed.sort_unstable();
        assert_eq!(placed, HOSTS);
        let guest = |server: Server| {
            let host = site.host(&server.host);
            Guest { incarnation: server.incarnation(host), session: server.session(host), server }
        };
        let guests = servers.into_iter().map(guest).collect();
        Cluster { site, guests }
    }

    /// Runs the commands of a section of the manual.
    #[track_caller]
    fn follow(&self, heading: &str) -> String {
        self.site.follow(PAGE, heading)
    }

    fn upgrade_status(&self) -> Value {
        self.json("mainstay upgrade status --output json")
    }

    fn json(&self, command: &str) -> Value {
        serde_json::from_str(&self.site.host("c1").must(command)).expect("the output is JSON")
    }

    /// Asserts that exactly the hosts `upgraded` run the new package, that the cell is healthy, and that no guest was disturbed.
    fn check(&self, step: &str, upgraded: &[&str]) {
        for name in HOSTS {
            let dir = if upgraded.contains(&name) { "new" } else { "old" };
            let version = self.site.run_manual_block(&format!("dpkg-deb --field {dir}/*.deb Version"));
            let host = self.site.host(name);
            assert_eq!(host.must("dpkg-query --show --showformat='${Version}' mainstay"), version, "{step}: {name}");
            // A process that was not restarted runs a deleted file.
            let running =
                host.must("for pid in $(pgrep -x mainstay); do readlink /proc/$pid/exe || true; done | sort -u");
            assert_eq!(running, "/usr/bin/mainstay", "{step}: {name}");
        }
        until(&format!("{step}: every node is up"), WITHIN, || self.site.nodes_up(HOSTS.len()));
        let status = self.json("mainstay status --output json");
        let serving = status["processes"].as_array().into_iter().flatten().filter(|process| process["serving"] == true);
        assert_eq!(serving.count(), 3 + HOSTS.len(), "{step}: {status}");
        self.guests_are_undisturbed();
        until(&format!("{step}: the audit is clean"), WITHIN, || self.site.host("c1").run("mainstay audit"));
        println!("{step}: {} guests and their SSH sessions are undisturbed, the audit is clean", self.guests.len());
    }

    fn guests_are_undisturbed(&self) {
        for Guest { server, incarnation, session } in &self.guests {
            assert_eq!(server.incarnation(self.site.host(&server.host)), *incarnation, "the guest on {}", server.host);
            session.assert_alive(&self.site);
        }
    }
}
