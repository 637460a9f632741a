//! A site of booted hosts, with an operator's and a tenant's actions on it.

use std::cell::RefCell;
use std::ops::Deref;
use std::time::Duration;

use cell_tests::binary::target_dir;
use cell_tests::rig::booted::BootedHost;
use cell_tests::rig::site::{self, Package, Release};
use cell_tests::{Client, base64, pause, until};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Allows for emulated guests on a busy machine.
const ANSWERS_WITHIN: Duration = Duration::from_secs(300);
const BEATS_WITHIN: Duration = Duration::from_secs(30);
/// The beginning of the problem of a node whose kernel lacks WireGuard.
pub(crate) const NO_WIREGUARD: &str = "networks end at ";

pub(crate) struct Site {
    site: site::Site,
    dir: TempDir,
    /// The administrator, after the first login.
    admin: RefCell<Option<Client>>,
}

impl Deref for Site {
    type Target = site::Site;
    fn deref(&self) -> &site::Site {
        &self.site
    }
}

impl Site {
    /// Boots hosts.
    pub(crate) fn new(number: u8, release: Release, names: &[&str]) -> Site {
        let dir = tempfile::Builder::new().prefix("site-").tempdir_in(target_dir()).expect("a directory for hosts");
        Site { site: site::Site::new(number, dir.path(), release, names), dir, admin: RefCell::new(None) }
    }

    pub(crate) fn host_mut(&mut self, name: &str) -> &mut BootedHost {
        self.site.host_mut(name)
    }

    /// Puts a package into the operator's directory, in place of any other.
    pub(crate) fn install_package_file(&self, package: Package) {
        self.copy_package(&package.file());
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
        if up == count && well { Ok(()) } else { Err(output) }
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

    /// The cloud's administrator. The first call also allows SSH to all servers.
    pub(crate) fn admin(&self) -> Client {
        let mut admin = self.admin.borrow_mut();
        admin.get_or_insert_with(|| self.log_in()).clone()
    }

    fn log_in(&self) -> Client {
        let first = self.host("c1");
        let admin = self.log_in_as_admin("c1", self.dir.path());
        let public = first.must("cat ~/.ssh/id_ed25519.pub");
        admin
            .post("/compute/v2.1/os-keypairs", &json!({ "keypair": { "name": "root", "public_key": public } }))
            .is_created();
        let groups = format!("/network/v2.0/security-groups?name=default&project_id={}", admin.project);
        let group = admin.get(&groups).is(200).text("/security_groups/0/id");
        let rule = json!({ "security_group_rule": {
            "security_group_id": group, "direction": "ingress", "ethertype": "IPv4", "protocol": "tcp",
            "port_range_min": 22, "port_range_max": 22,
        }});
        admin.post("/network/v2.0/security-group-rules", &rule).is(201);
        admin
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
        let script = "n=0; while sleep 1; do n=$((n+1)); echo $n; done";
        host.must(&format!(
            "systemd-run --quiet --unit=session --property=StandardOutput=truncate:/run/session.log ssh -o BatchMode=yes \
             -o ServerAliveInterval=5 -o ServerAliveCountMax=3 tiny@{} '{script}'",
            self.address
        ));
        Session { host: self.host.clone() }
    }
}

/// An SSH session that counts the seconds.
pub(crate) struct Session {
    pub(crate) host: String,
}

impl Session {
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
