//! Hosts at a site of their own, and what an operator and a tenant do there.

use std::cell::RefCell;
use std::ops::Deref;
use std::time::Duration;

use cell_tests::rig::booted::{Booted, target};
use cell_tests::rig::site::{self, Package, Release};
use cell_tests::{Client, pause, until};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Emulated, on a busy machine.
const ANSWERS_WITHIN: Duration = Duration::from_secs(300);
const BEATS_WITHIN: Duration = Duration::from_secs(30);

pub(crate) struct Site {
    site: site::Site,
    dir: TempDir,
    /// The administrator, once there is one.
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
        let dir = tempfile::Builder::new().prefix("site-").tempdir_in(target()).expect("a directory for hosts");
        Site { site: site::Site::new(number, dir.path(), release, names), dir, admin: RefCell::new(None) }
    }

    pub(crate) fn host_mut(&mut self, name: &str) -> &mut Booted {
        self.site.host_mut(name)
    }

    /// Puts a package into the operator's directory, in place of any other.
    pub(crate) fn bring(&self, package: Package) {
        self.bring_package(&package.file());
    }

    /// Whether so many nodes take servers, and no process is in trouble.
    pub(crate) fn nodes_up(&self, count: usize) -> Result<(), String> {
        let said = self.host("c1").run("mainstay status --output json; mainstay node list --output json")?;
        let mut both = serde_json::Deserializer::from_str(&said).into_iter::<Value>().flatten();
        let (status, nodes) = (both.next().unwrap_or_default(), both.next().unwrap_or_default());
        let up = nodes.as_array().into_iter().flatten().filter(|node| node["up"] == true).count();
        // The kernel below may have no WireGuard.
        let is_ours = |trouble: &Value| trouble.as_str().is_none_or(|said| !said.starts_with("networks end at "));
        let well = !status["troubles"].as_array().into_iter().flatten().any(is_ours);
        if up == count && well { Ok(()) } else { Err(said) }
    }

    /// Whether control processes have published events, and lost none since they started.
    pub(crate) fn events_published(&self) -> Result<(), String> {
        let metrics =
            "for host in c1 c2 c3; do ssh $host curl -s 127.0.0.1:5002/metrics; done | grep ^mainstay_bus_events_total";
        let said = self.host("c1").run(metrics)?;
        let count = |outcome: &str| -> f64 {
            let lines = said.lines().filter(|line| line.contains(outcome));
            lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
        };
        if count("published") > 0.0 && count("dropped") == 0.0 { Ok(()) } else { Err(said) }
    }

    /// The cloud's administrator, who lets SSH in to all servers.
    fn admin(&self) -> Client {
        let mut admin = self.admin.borrow_mut();
        admin.get_or_insert_with(|| self.meet()).clone()
    }

    fn meet(&self) -> Client {
        let first = self.host("c1");
        let authority = self.dir.path().join("authority.crt");
        std::fs::write(&authority, first.must("cat /var/lib/mainstay/pki/authority.crt")).expect("it can be written");
        let password = first.must("cat /var/lib/mainstay/admin-password");
        let admin = Client::anonymous(&self.url("c1"), &authority).login("admin", &password, "admin");
        let public = first.must("cat ~/.ssh/id_ed25519.pub");
        admin
            .post("/compute/v2.1/os-keypairs", &json!({ "keypair": { "name": "root", "public_key": public } }))
            .is_made();
        let groups = format!("/network/v2.0/security-groups?name=default&project_id={}", admin.project);
        let group = admin.get(&groups).is(200).text("/security_groups/0/id");
        let rule = json!({ "security_group_rule": {
            "security_group_id": group, "direction": "ingress", "ethertype": "IPv4", "protocol": "tcp",
            "port_range_min": 22, "port_range_max": 22,
        }});
        admin.post("/network/v2.0/security-group-rules", &rule).is(201);
        admin
    }

    /// A server that runs.
    pub(crate) fn server(&self, name: &str) -> Server {
        let admin = self.admin();
        let mut body = admin.server(name);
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
    id: String,
    address: String,
    /// The host that it is on.
    pub(crate) host: String,
}

impl Server {
    /// What a command says in the guest; its own host reaches it.
    #[track_caller]
    pub(crate) fn says(&self, host: &Booted, command: &str) -> String {
        let line = format!("ssh -o BatchMode=yes -o ConnectTimeout=5 tiny@{} '{command}'", self.address);
        until(&format!("`{command}` in {}", self.id), ANSWERS_WITHIN, || host.run(&line))
    }

    /// The pid of its QEMU and the boot id of its kernel. A restart of either changes the result.
    pub(crate) fn incarnation(&self, host: &Booted) -> (String, String) {
        let pid = host.must(&format!("pgrep -f '^[^ ]*qemu-system.*{}'", self.id));
        (pid, self.says(host, "cat /proc/sys/kernel/random/boot_id"))
    }

    /// Deletes it, and waits until it is gone.
    pub(crate) fn delete(self) {
        self.admin.delete(&format!("/compute/v2.1/servers/{}", self.id)).is(204);
        self.admin.vanishes(&self.id);
    }

    /// Starts it, after its host was off.
    pub(crate) fn starts(&self) {
        self.admin.reaches(&self.id, "SHUTOFF");
        self.admin.act(&self.id, &json!({ "os-start": null })).is(202);
        self.admin.reaches(&self.id, "ACTIVE");
    }

    /// Somebody logs in, and stays.
    pub(crate) fn session(&self, host: &Booted) -> Session {
        self.says(host, "true");
        let script = "n=0; while sleep 1; do n=$((n+1)); echo $n; done";
        host.must(&format!(
            "systemd-run --quiet --unit=session --property=StandardOutput=truncate:/run/session.log ssh -o BatchMode=yes \
             -o ServerAliveInterval=5 -o ServerAliveCountMax=3 tiny@{} '{script}'",
            self.address
        ));
        Session { host: self.host.clone() }
    }
}

/// A login that counts the seconds.
pub(crate) struct Session {
    pub(crate) host: String,
}

impl Session {
    /// The very same login still counts.
    #[track_caller]
    pub(crate) fn goes_on(&self, site: &Site) {
        let host = site.host(&self.host);
        let count = || -> Result<u64, String> {
            host.run("systemctl is-active --quiet session || { journalctl --no-pager --lines=20; false; }")?;
            host.run("tail -1 /run/session.log")?.parse().map_err(|_| "it has not counted yet".to_owned())
        };
        let before = until("a session has begun", BEATS_WITHIN, count);
        pause(Duration::from_secs(1));
        until(&format!("the session on {} goes on", self.host), BEATS_WITHIN, || match count()? {
            now if now > before => Ok(()),
            now => Err(format!("{now}, and {before} before")),
        });
    }
}
