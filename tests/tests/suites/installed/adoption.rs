//! `mainstay host setup` adopts the cell of `mainstay up`. The tenant keeps using the files of the old home throughout.

use std::collections::BTreeSet;

use cell_tests::rig::booted::BootedHost;
use cell_tests::rig::site::{Package, Release};
use cell_tests::until;
use serde_json::{Value, json};

use super::SETTLES_WITHIN;
use super::site::Site;

const ROOT_HOME: &str = "~/.mainstay";
const BOOT_ID: &str = "cat /proc/sys/kernel/random/boot_id";
/// Debian's own HAProxy has other arguments, and the guest of a self-check has no NIC.
const DATA_PLANE: &str = "pgrep -f '^[^ ]*(qemu-system.*virtio-net|haproxy -db)'";

/// The user of `up` on c1, with its first server.
struct Tenant {
    home: &'static str,
    /// The server's path in the API.
    server: String,
    floating_ip: String,
    fixed_ip: String,
}

impl Tenant {
    fn find(site: &Site, home: &'static str) -> Tenant {
        let servers = call_api(site, home, "/compute/v2.1/servers", None);
        let floating = call_api(site, home, "/network/v2.0/floatingips", None);
        Tenant {
            home,
            server: format!("/compute/v2.1/servers/{}", text_at(&servers, "/servers/0/id")),
            floating_ip: text_at(&floating, "/floatingips/0/floating_ip_address"),
            fixed_ip: text_at(&floating, "/floatingips/0/fixed_ip_address"),
        }
    }

    fn post(&self, site: &Site, path: &str, body: Value) -> Value {
        call_api(site, self.home, path, Some(body))
    }

    /// Waits until the resource at `path` has this value at `pointer`.
    fn wait_for(&self, site: &Site, path: &str, pointer: &str, wanted: impl Into<Value>) {
        let wanted = wanted.into();
        until(&format!("{pointer} is {wanted}"), SETTLES_WITHIN, || {
            let shown = call_api(site, self.home, path, None);
            if shown.pointer(pointer) == Some(&wanted) { Ok(()) } else { Err(shown.to_string()) }
        });
    }

    fn run_action(&self, site: &Site, action: Value) {
        self.post(site, &format!("{}/action", self.server), action);
        self.wait_for(site, &self.server, "/server/OS-EXT-STS:task_state", Value::Null);
    }

    fn ssh(&self, site: &Site, command: &str) -> String {
        self.ssh_through(site, &self.floating_ip, command)
    }

    fn ssh_through(&self, site: &Site, address: &str, command: &str) -> String {
        let line = format!(
            "ssh -i {}/up/id_ed25519 -o BatchMode=yes -o ConnectTimeout=5 tiny@{address} '{command}'",
            self.home
        );
        until(&line, SETTLES_WITHIN, || site.host("c1").run(&line))
    }

    /// Returns the volume's id.
    fn attach_volume(&self, site: &Site) -> String {
        let id = text_at(&self.post(site, "/volume/v3/volumes", json!({ "volume": { "size": 1 } })), "/volume/id");
        let path = format!("/volume/v3/volumes/{id}");
        self.wait_for(site, &path, "/volume/status", "available");
        self.post(
            site,
            &format!("{}/os-volume_attachments", self.server),
            json!({ "volumeAttachment": { "volumeId": id } }),
        );
        self.wait_for(site, &path, "/volume/status", "in-use");
        id
    }

    /// Puts a load balancer in front of the server's SSH port, and returns its address.
    fn create_balancer(&self, site: &Site) -> String {
        let network =
            text_at(&call_api(site, self.home, "/network/v2.0/networks?name=private", None), "/networks/0/id");
        let member = json!({ "address": self.fixed_ip, "protocol_port": 22 });
        let pool = json!({ "protocol": "TCP", "lb_algorithm": "ROUND_ROBIN", "members": [member] });
        let listener = json!({ "protocol": "TCP", "protocol_port": 22, "default_pool": pool });
        let body = json!({ "loadbalancer": { "vip_network_id": network, "listeners": [listener] } });
        text_at(&self.post(site, "/load-balancer/v2/lbaas/loadbalancers", body), "/loadbalancer/vip_address")
    }
}

/// Sends a GET, or a POST with `body`, from c1: the API of `up` is on its loopback address.
fn call_api(site: &Site, home: &str, path: &str, body: Option<Value>) -> Value {
    let user = json!({ "name": "admin", "domain": { "name": "Default" }, "password": "'$OS_PASSWORD'" });
    let login = json!({ "auth": {
        "identity": { "methods": ["password"], "password": { "user": user } },
        "scope": { "project": { "name": "admin", "domain": { "name": "Default" } } },
    }});
    let data = body.map(|body| format!("--json '{body}'")).unwrap_or_default();
    let answer = site.host("c1").must(&format!(
        ". {home}/openrc; send() {{ curl -sS --max-time 60 --fail-with-body --cacert $OS_CACERT \"$@\"; }}
         token=$(send -o /dev/null -w '%header{{x-subject-token}}' --json '{login}' $OS_AUTH_URL/auth/tokens)
         send -H \"x-auth-token: $token\" {data} \"${{OS_AUTH_URL%/identity/v3}}{path}\""
    ));
    serde_json::from_str(&answer).unwrap_or_default()
}

#[track_caller]
fn text_at(answer: &Value, pointer: &str) -> String {
    answer.pointer(pointer).and_then(Value::as_str).unwrap_or_else(|| panic!("no {pointer} in {answer}")).to_owned()
}

fn install(host: &BootedHost, package: Package) {
    host.put(&package.file(), "/tmp/mainstay.deb");
    host.must("apt-get -y install --no-install-recommends /tmp/mainstay.deb");
}

fn start_site(number: u8, names: &[&str], package: Package) -> Site {
    let site = Site::new(number, Release::BookwormNode, names);
    names.iter().for_each(|name| install(site.host(name), package));
    site
}

/// Waits until the cell has no problem but the lack of encryption, and its records agree with its nodes.
fn wait_until_healthy(site: &Site) {
    until("the cell is healthy", SETTLES_WITHIN, || {
        let output = site.host("c1").run("mainstay status --wait 5s --json")?;
        let status: Value = serde_json::from_str(&output).expect("JSON");
        let is_expected =
            |problem: &Value| problem["severity"] == "notice" || problem["kind"] == "network-encryption-off";
        if status["problems"].as_array().expect("a list").iter().all(is_expected) { Ok(()) } else { Err(output) }
    });
}

/// Repeats `host setup`, and kills each run at the first step that no earlier one has announced. Returns those steps.
fn set_up_with_kills(host: &BootedHost) -> BTreeSet<String> {
    let script = r#"touch /tmp/steps; rm -f /tmp/progress; mkfifo /tmp/progress
        mainstay host setup > /dev/null 2> /tmp/progress & setup=$!
        while read -r step; do
          grep -qxF "$step" /tmp/steps || { kill -KILL $setup || true; echo "$step" | tee -a /tmp/steps; exit; }
        done < /tmp/progress
        wait $setup || { cat /tmp/steps; false; }"#;
    std::iter::repeat_with(|| host.must(script)).take(50).take_while(|step| !step.is_empty()).collect()
}

#[test]
fn interrupted_adoption_disturbs_no_guest_or_balancer() {
    let mut site = start_site(51, &["c1"], Package::Current);
    let host = site.host("c1");
    // As in a login session, whose remaining processes systemd ends.
    host.must("systemd-run --unit=login --service-type=oneshot --remain-after-exit --setenv=HOME=/root mainstay up");
    let tenant = Tenant::find(&site, ROOT_HOME);
    let volume = tenant.attach_volume(&site);
    let balancer = tenant.create_balancer(&site);
    let boot = tenant.ssh_through(&site, &balancer, BOOT_ID);
    let processes = host.must(DATA_PLANE);
    assert_eq!(processes.lines().count(), 2);

    // A full disk ends the adoption before its commit point.
    host.must("mkdir /var/lib/mainstay; mount -t tmpfs -o size=1m tmpfs /var/lib/mainstay");
    let failure = host.run("mainstay host setup").expect_err("the image does not fit");
    assert!(failure.contains("No space left") && failure.contains("not adopted"), "{failure}");
    host.must("umount /var/lib/mainstay; mainstay up");

    let steps = set_up_with_kills(host);
    assert!(steps.contains("moving the node's disks") && steps.contains("finishing the adoption"), "{steps:?}");
    host.must("systemctl stop login; test ! -e /var/lib/mainstay-adoption.json");
    for words in ["up", "down", "down --purge", "status --home ~/.mainstay", "down --purge --home /var/lib/mainstay"] {
        let refusal = host.run(&format!("mainstay {words}")).expect_err(words);
        assert!(refusal.contains("systemctl stop"), "{words}: {refusal}");
    }
    let refusal = host.run("HOME=/tmp mainstay down").expect_err("that user has no cell");
    assert!(refusal.contains("runs as services"), "{refusal}");
    wait_until_healthy(&site);
    assert_eq!(host.must(DATA_PLANE), processes);
    assert_eq!(tenant.ssh_through(&site, &balancer, BOOT_ID), boot);

    tenant.post(&site, "/volume/v3/snapshots", json!({ "snapshot": { "volume_id": volume, "force": true } }));
    tenant.wait_for(&site, "/volume/v3/snapshots", "/snapshots/0/status", "available");
    tenant.ssh(&site, "echo stored > note; sync");
    site.host_mut("c1").reboot();
    assert_eq!(tenant.ssh(&site, "cat note"), "stored");
    assert_ne!(tenant.ssh_through(&site, &balancer, BOOT_ID), boot);
    wait_until_healthy(&site);
}

#[test]
fn guest_on_another_file_system_migrates_with_its_ip() {
    let mut site = start_site(52, &["c1", "n1"], Package::Current);
    let host = site.host("c1");
    // A rename does not leave a bind mount.
    host.must("mkdir -p /srv/users; echo '/srv/users /mnt none bind' >> /etc/fstab; mount /mnt; useradd -mb /mnt ada");
    host.must("HOME=/mnt/ada mainstay up");
    let tenant = Tenant::find(&site, "/mnt/ada/.mainstay");
    let boot = tenant.ssh(&site, BOOT_ID);
    host.must("SUDO_UID=$(id -u ada) mainstay host setup");
    assert_eq!(host.must("readlink /var/lib/mainstay-node/agents"), "/mnt/ada/.mainstay-disks");
    tenant.run_action(&site, json!({ "createImage": { "name": "copy" } }));
    tenant.wait_for(&site, "/image/v2/images?name=copy", "/images/0/status", "active");

    // The kernel may lack WireGuard.
    host.must("mainstay config set network.encryption off");
    site.host("n1").must(&host.must("mainstay host add n1 --role node"));
    wait_until_healthy(&site);
    let migration = json!({ "os-migrateLive": { "host": null, "block_migration": true, "disk_over_commit": false } });
    tenant.run_action(&site, migration.clone());
    tenant.wait_for(&site, &tenant.server, "/server/OS-EXT-SRV-ATTR:host", "n1");
    assert_eq!(tenant.ssh(&site, BOOT_ID), boot, "c1 has the only bridge, and no server");
    wait_until_healthy(&site);

    site.host_mut("c1").lose_power();
    assert_eq!(tenant.ssh(&site, BOOT_ID), boot);
    wait_until_healthy(&site);
    tenant.run_action(&site, migration);
    tenant.wait_for(&site, &tenant.server, "/server/OS-EXT-SRV-ATTR:host", "node-1");
    tenant.run_action(&site, json!({ "reboot": { "type": "HARD" } }));
    assert_ne!(tenant.ssh(&site, BOOT_ID), boot);
}

#[test]
fn stopped_cell_is_adopted_with_its_certificate() {
    let site = start_site(53, &["c1"], Package::Current);
    let host = site.host("c1");
    host.must(&format!(
        "cd; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN=cloud \
         -addext subjectAltName=IP:127.0.0.1,IP:{} -addext basicConstraints=CA:FALSE -keyout 'my key.pem' -out cert.pem
         mainstay up --tls-cert cert.pem --tls-key 'my key.pem'",
        site.address("c1")
    ));
    let tenant = Tenant::find(&site, ROOT_HOME);
    tenant.ssh(&site, "echo stored > note; sync");
    host.must("mainstay down");
    let result: Value = serde_json::from_str(&host.must("mainstay host setup --json")).expect("only JSON");
    assert_eq!(result["node"], "node-1");
    host.must(&format!("curl -sS --fail --cacert ~/cert.pem {}/identity/v3", site.url("c1")));
    assert_eq!(tenant.ssh(&site, "cat note"), "stored");
    wait_until_healthy(&site);
}

/// These need the previous release's package.
mod upgrade {
    use super::*;

    #[test]
    fn running_cell_of_the_previous_release_is_adopted() {
        let site = start_site(54, &["c1"], Package::Previous);
        let host = site.host("c1");
        host.must("mainstay up");
        let tenant = Tenant::find(&site, ROOT_HOME);
        let boot = tenant.ssh(&site, BOOT_ID);
        install(host, Package::Current);
        host.must("mainstay host setup; mainstay host show c1; mainstay host add n1 --role node");
        assert_eq!(tenant.ssh(&site, BOOT_ID), boot);
        wait_until_healthy(&site);
    }
}
