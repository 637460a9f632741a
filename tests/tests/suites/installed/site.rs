//! A site of booted hosts, with an operator's and a tenant's actions on it.

use std::ops::{Deref, DerefMut};
use std::sync::Once;
use std::time::Duration;

use cell_tests::binary::target_dir;
use cell_tests::rig::booted::BootedHost;
use cell_tests::rig::manual::Page;
use cell_tests::rig::site::{self, Package, Release};
use cell_tests::{Client, base64, pause, until};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Allows for emulated guests on a busy machine.
const ANSWERS_WITHIN: Duration = Duration::from_secs(300);
const BEATS_WITHIN: Duration = Duration::from_secs(30);
/// The beginning of the problem of a node whose kernel lacks WireGuard.
const NO_WIREGUARD: &str = "networks end at ";
pub(crate) const SETTLES_WITHIN: Duration = Duration::from_secs(180);
pub(crate) const CONTROL: [&str; 3] = ["c1", "c2", "c3"];

pub(crate) struct Site {
    site: site::Site,
    dir: TempDir,
    ssh_allowed: Once,
}

impl Deref for Site {
    type Target = site::Site;
    fn deref(&self) -> &site::Site {
        &self.site
    }
}

impl DerefMut for Site {
    fn deref_mut(&mut self) -> &mut site::Site {
        &mut self.site
    }
}

impl Drop for Site {
    /// Saves the journals of a failed test.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for name in self.list_names() {
            let file = target_dir().join(format!("installed-{}-{name}.log", self.net().number()));
            let host = self.host(&name);
            if host.is_on() {
                let journal = host.run("journalctl --merge --output short-precise; timeout 20 mainstay status 2>&1");
                let _only_for_diagnosis = std::fs::write(&file, journal.unwrap_or_else(|output| output));
                println!("the journal of {name} is in {}", file.display());
            }
        }
        // After a panic, dropping a host would leave its cgroups behind.
        for name in self.list_names() {
            self.host_mut(&name).cut_power();
        }
    }
}

impl Site {
    /// Boots hosts.
    pub(crate) fn new(number: u8, release: Release, names: &[&str]) -> Site {
        let dir = tempfile::Builder::new().prefix("site-").tempdir_in(target_dir()).expect("a directory for hosts");
        Site { site: site::Site::new(number, dir.path(), release, names), dir, ssh_allowed: Once::new() }
    }

    /// Boots hosts, and installs the current package on each.
    pub(crate) fn with_packages(number: u8, release: Release, names: &[&str]) -> Site {
        let site = Site::new(number, release, names);
        names.iter().for_each(|name| site.install(name, &Package::Current.file()));
        site
    }

    /// Runs the commands of a section of the manual.
    #[track_caller]
    pub(crate) fn follow(&self, page: &str, heading: &str) -> String {
        self.run_manual_block(&Page::read(page).find_commands(heading))
    }

    /// Otherwise `status --check` cannot pass on a kernel without WireGuard.
    pub(crate) fn allow_unencrypted_networks(&self) {
        if self
            .host("c1")
            .run("command -v wireguard-go || { ip link add probe type wireguard && ip link delete probe; }")
            .is_err()
        {
            self.host("c1").must("mainstay config set network.encryption off");
        }
    }

    /// Waits until the cell has no problem, and exactly `count` nodes are up.
    pub(crate) fn await_nodes(&self, count: usize) {
        until(&format!("{count} nodes are up"), SETTLES_WITHIN, || self.nodes_up(count));
    }

    /// Waits until etcd itself lists exactly these numbers of members.
    pub(crate) fn await_members(&self, expected: Members) {
        until(&format!("etcd has {expected:?}"), SETTLES_WITHIN, || {
            let list = self.host("c1").run("mainstay quorum etcdctl member list")?;
            // The last column says whether the member is a learner.
            let count = |end: &str| list.lines().filter(|line| line.ends_with(end)).count();
            let found = Members { voters: count("false"), learners: count("true") };
            if found == expected && !list.contains("unstarted") { Ok(()) } else { Err(list) }
        });
    }

    /// Waits until `c1` to `c3` are a healthy cluster of three voters and three nodes.
    pub(crate) fn await_cluster(&self) {
        self.await_members(Members { voters: 3, learners: 0 });
        self.await_nodes(3);
        for name in CONTROL {
            self.host(name).must("mainstay status --wait 3m");
            for unit in ["mainstay-etcd", "mainstay-control", "mainstay-agent"] {
                self.host(name).must(&format!("systemctl is-enabled {unit}; systemctl is-active {unit}"));
            }
        }
    }

    /// Checks that `count` nodes are up and that `status` reports no problems.
    pub(crate) fn nodes_up(&self, count: usize) -> Result<(), String> {
        let output = self.host("c1").run("mainstay status --output json; mainstay node list --output json")?;
        let mut both = serde_json::Deserializer::from_str(&output).into_iter::<Value>().flatten();
        let (status, nodes) = (both.next().unwrap_or_default(), both.next().unwrap_or_default());
        let up = nodes.as_array().into_iter().flatten().filter(|node| node["up"] == true).count();
        // The underlying kernel may lack WireGuard.
        let is_ours = |problem: &Value| !problem.to_string().contains(NO_WIREGUARD) && problem["severity"] != "notice";
        // The previous release lists only texts.
        let problems = status.get("problems").unwrap_or(&status["troubles"]);
        let well = !problems.as_array().into_iter().flatten().any(is_ours);
        if up == count && well { Ok(()) } else { Err(format!("{up} are up, with the problems {problems}")) }
    }

    /// Whether control processes have published events, and lost none since they started.
    pub(crate) fn events_published(&self) -> Result<(), String> {
        let metrics =
            "for host in c1 c2 c3; do ssh $host curl -s 127.0.0.1:5002/metrics; done | grep ^mainstay_bus_events_total";
        let output = self.host("c1").run(metrics)?;
        let count = |outcome: &str| -> f64 {
            let lines = output.lines().filter(|line| line.contains(outcome));
            lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
        };
        if count("published") > 0.0 && count("dropped") == 0.0 { Ok(()) } else { Err(output) }
    }

    /// Logs in each time, because tokens are revoked with the host that issued them. The first call also allows SSH to all servers.
    pub(crate) fn admin(&self) -> Client {
        let admin = self.log_in_as_admin("c1", self.dir.path());
        self.ssh_allowed.call_once(|| self.allow_ssh(&admin));
        admin
    }

    fn allow_ssh(&self, admin: &Client) {
        let public = self.host("c1").must("cat ~/.ssh/id_ed25519.pub");
        admin
            .post("/compute/v2.1/os-keypairs", &json!({ "keypair": { "name": "root", "public_key": public } }))
            .is_created();
        let groups = format!("/network/v2.0/security-groups?name=default&project_id={}", admin.project);
        let group = admin.get(&groups).is(200).text("/security_groups/0/id");
        let rule = json!({ "security_group_rule": {
            "security_group_id": group, "direction": "ingress", "ethertype": "IPv4", "protocol": "tcp",
            "port_range_min": 22, "port_range_max": 22,
        }});
        let answer = admin.post("/network/v2.0/security-group-rules", &rule);
        // `mainstay up` may have created the rule.
        assert!(matches!(answer.status, 201 | 409), "{answer:?}");
    }

    /// Creates a server and waits until it is active.
    pub(crate) fn server(&self, name: &str) -> Server {
        self.server_with_user_data(name, None)
    }

    /// The same, with a script for its first boot.
    pub(crate) fn server_with_user_data(&self, name: &str, script: Option<&str>) -> Server {
        let admin = self.admin();
        let mut body = admin.server(name);
        if let Some(script) = script {
            body["server"]["user_data"] = json!(base64(script.as_bytes()));
        }
        body["server"]["key_name"] = json!("root");
        let id = admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
        let shown = admin.reaches(&id, "ACTIVE");
        let addresses = shown["addresses"].as_object().into_iter().flatten();
        let mut addresses = addresses.flat_map(|(_, list)| list.as_array().into_iter().flatten());
        let address = addresses.find(|address| address["version"] == 4).and_then(|address| address["addr"].as_str());
        let address = address.expect("it has an address").to_owned();
        let host = shown["OS-EXT-SRV-ATTR:host"].as_str().expect("administrators see the host").to_owned();
        Server { admin, id, address, host }
    }
}

/// The numbers of etcd's members.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Members {
    pub(crate) voters: usize,
    pub(crate) learners: usize,
}

/// The guest that `mainstay up` has started on `c1`, with an SSH session through its floating IP.
pub(crate) struct FirstGuest {
    /// The SSH command that `up` has printed.
    login: String,
    incarnation: String,
    session: Session,
}

impl FirstGuest {
    pub(crate) fn watch(site: &Site, output_of_up: &str) -> FirstGuest {
        let login = output_of_up.lines().map(str::trim).find(|line| line.starts_with("ssh -i "));
        let login = login.unwrap_or_else(|| panic!("no SSH command in: {output_of_up}")).to_owned();
        let incarnation = FirstGuest::read_incarnation(site, &login);
        let session = Session::open(site.host("c1"), &login);
        session.assert_alive(site);
        FirstGuest { login, incarnation, session }
    }

    fn read_incarnation(site: &Site, login: &str) -> String {
        site.host("c1").must(&format!("pgrep --oldest qemu-system; {login} cat /proc/sys/kernel/random/boot_id"))
    }

    /// Runs a command in the guest, once it answers.
    pub(crate) fn run(&self, site: &Site, command: &str) -> String {
        let line = format!("{} -o ConnectTimeout=5 {command}", self.login);
        until("the first guest answers", ANSWERS_WITHIN, || site.host("c1").run(&line))
    }

    /// Asserts that the same QEMU, kernel and connection still run, and that the cell has the server.
    #[track_caller]
    pub(crate) fn assert_undisturbed(&self, site: &Site) {
        self.session.assert_alive(site);
        assert_eq!(FirstGuest::read_incarnation(site, &self.login), self.incarnation);
        let listed = site.admin().get("/compute/v2.1/servers/detail?name=first").is(200);
        assert_eq!(listed.text("/servers/0/status"), "ACTIVE");
    }
}

/// A tenant's server.
pub(crate) struct Server {
    admin: Client,
    pub(crate) id: String,
    address: String,
    /// The host that it is on.
    pub(crate) host: String,
}

impl Server {
    /// Runs a command in the guest, over SSH from its own host, and returns the output.
    #[track_caller]
    pub(crate) fn ssh_output(&self, host: &BootedHost, command: &str) -> String {
        let line = format!("ssh -o BatchMode=yes -o ConnectTimeout=5 tiny@{} '{command}'", self.address);
        until(&format!("`{command}` in {}", self.id), ANSWERS_WITHIN, || host.run(&line))
    }

    /// The pid of its QEMU and the boot id of its kernel. A restart of either changes the result.
    pub(crate) fn incarnation(&self, host: &BootedHost) -> (String, String) {
        let pid = host.must(&format!("pgrep -f '^[^ ]*qemu-system.*{}'", self.id));
        (pid, self.ssh_output(host, "cat /proc/sys/kernel/random/boot_id"))
    }

    /// Deletes it, and waits until it is gone.
    pub(crate) fn delete(self) {
        self.admin.delete(&format!("/compute/v2.1/servers/{}", self.id)).is(204);
        self.admin.vanishes(&self.id);
    }

    /// Opens a long-lived SSH session.
    pub(crate) fn session(&self, host: &BootedHost) -> Session {
        self.ssh_output(host, "true");
        Session::open(host, &format!("ssh tiny@{}", self.address))
    }
}

/// An SSH session that counts the seconds.
pub(crate) struct Session {
    pub(crate) host: String,
}

impl Session {
    fn open(host: &BootedHost, login: &str) -> Session {
        let script = "n=0; while sleep 1; do n=$((n+1)); echo $n; done";
        host.must(&format!(
            "systemd-run --quiet --unit=session --property=StandardOutput=truncate:/run/session.log {login} \
             -o BatchMode=yes -o ServerAliveInterval=5 -o ServerAliveCountMax=3 '{script}'"
        ));
        Session { host: host.name().to_owned() }
    }

    /// Checks that the same session is still counting.
    #[track_caller]
    pub(crate) fn assert_alive(&self, site: &Site) {
        let host = site.host(&self.host);
        let count = || -> Result<u64, String> {
            host.run("systemctl is-active --quiet session || { journalctl --no-pager --lines=20; false; }")?;
            host.run("tail -1 /run/session.log")?.parse().map_err(|_| "it has not counted yet".to_owned())
        };
        let before = until("a session has begun", BEATS_WITHIN, count);
        pause(Duration::from_secs(1));
        until(&format!("the session on {} is still alive", self.host), BEATS_WITHIN, || match count()? {
            now if now > before => Ok(()),
            now => Err(format!("{now}, and {before} before")),
        });
    }
}
