//! An HTTPS load balancer that Terraform creates in front of real guests. The suite `https` provides the programs.
//!
//! The clients run on the control host, which gets an address on the external network.

mod key_search;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use cell_tests::rig::external::{BRIDGE, ExternalNetwork};
use cell_tests::rig::tenant::Tenant;
use cell_tests::rig::{Daemon, Host, Rig};
use cell_tests::{Workstation, home, until};
use serde_json::{Value, json};

use self::key_search::KeySearch;
use super::balancer::{API, MEMBER_PORT, WITHIN, start_web_server};

const KEYS_DIR: &str = "/run/mainstay/balancer-keys";
/// More than the buffers on its path hold.
const DOWNLOAD_BYTES: u64 = 48 << 20;
/// Each has a CA of its own, so that a successful verification identifies it.
const CREATE_CERTIFICATES: &str = r#"for name in old new; do
    create="openssl req -x509 -nodes -newkey rsa:2048"
    $create -subj /CN=$name -keyout $name-ca.key -out $name-ca.crt
    $create -subj /CN=shop.test -addext subjectAltName=DNS:shop.test -addext basicConstraints=CA:FALSE \
        -CA $name-ca.crt -CAkey $name-ca.key -keyout $name.key -out $name.crt
    openssl pkcs12 -export -passout pass: -inkey $name.key -in $name.crt -certfile $name-ca.crt -out $name.p12
    openssl pkey -in $name.key -outform DER -out $name.der
done"#;
/// The clients trust only the old CA, so each fails if it has to connect again. The downloads pause after their start.
const REPLACE_UNDER_LOAD: &str = r#"set -o pipefail
trap 'touch replaced' EXIT
await() { timeout 300 sh -c "until [ -e $1 ]; do sleep 0.1; done"; }
for version in http1.1 http2; do
    (get old --$version https://shop.test/large | { dd bs=1 count=1; touch $version; await replaced; cat; } | wc -c) &
    clients+=($!)
    await $version
    get old --$version --fail-early --rate 10/s 'https://shop.test/?[1-300]' > /dev/null &
    clients+=($!)
done
h2load --duration 30 --clients 2 --max-concurrent-streams 2 "https://$ADDRESS/" > h2load.txt &
clients+=($!)
terraform apply -auto-approve -var certificate=new >&2
touch replaced
for client in "${clients[@]}"; do wait "$client"; done
cat h2load.txt"#;

struct Site {
    rig: Rig,
    outside: ExternalNetwork,
    control: Host,
    tenant: Tenant,
    station: Workstation,
    /// The floating IP, once it exists.
    address: String,
}

#[test]
fn https_outlasts_its_certificate_and_its_host() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut site = Site::create(dir.path());
    let [old, new] = ["old", "new"].map(|name| KeySearch::new(site.station.home(), name));
    site.run("terraform init; terraform apply -auto-approve -var certificate=old");
    site.run("terraform plan -detailed-exitcode -var certificate=old");
    site.address = site.run("terraform output -raw address");
    site.await_guests("old", &["n1", "n2"]);
    let first = site.await_status("ACTIVE");
    site.await_holders(&old, &[&first]);
    println!("curl verifies the load balancer that Terraform has created");

    let output = site.run(REPLACE_UNDER_LOAD);
    println!("{output}");
    assert!(output.starts_with(&format!("{DOWNLOAD_BYTES}\n{DOWNLOAD_BYTES}\n")));
    assert!(output.contains(" 0 failed, 0 errored") && !output.contains(" 0 succeeded"));
    site.run("terraform plan -detailed-exitcode -var certificate=new");
    site.await_guests("new", &["n1", "n2"]);
    site.await_holders(&old, &[]);

    // Only the node notices that these rules cancel each other. The failure leaves recordings.
    site.set_ciphers(&json!("HIGH:!HIGH"));
    assert_eq!(site.await_status("ERROR"), first);
    site.await_guests("new", &["n1", "n2"]);
    site.set_ciphers(&Value::Null);
    site.await_status("ACTIVE");
    println!("a refused change has left the previous configuration serving");

    site.erase_keys(&first);
    site.await_holders(&new, &[&first]);
    assert_eq!(site.await_status("ACTIVE"), first);
    println!("a node that had lost the key has got it again");

    site.outside.cable(&first.name(), false);
    site.rig.power_off(&first);
    site.await_guests("new", &[if first.name() == "n1" { "n2" } else { "n1" }]);
    let second = site.await_status("ACTIVE");
    assert_ne!(second, first);
    site.outside.cable(&first.name(), true);
    site.rig.power_on(&first);
    site.rig.all_nodes_up(&site.control);
    site.await_holders(&new, &[&second]);
    site.await_guests("new", &["n1", "n2"]);
    println!("the load balancer has survived the loss of its host");

    site.unpack_bundle(dir.path());
    for search in [&old, &new] {
        // The logs, homes and store of all hosts, and the bundle.
        assert_eq!(search.find(&[], dir.path()), Vec::<String>::new());
    }
    let copies = new.find(&[], site.station.home());
    assert!(copies.iter().any(|path| path.ends_with("terraform.tfstate")), "the search finds base64: {copies:?}");
    site.run("terraform destroy -auto-approve -var certificate=new");
    site.await_holders(&new, &[]);
}

impl Site {
    /// Two nodes, each with a guest of its own name.
    fn create(dir: &Path) -> Site {
        let (rig, outside) = super::build_cell(dir, 2);
        let control = rig.control().swap_remove(0);
        let tenant = Tenant::start(&rig, &control, dir);
        let (network, subnet) = tenant.network("shop", "10.79.1.0/24");
        let public = tenant.connect_external(&outside, &[&subnet]);
        tenant.allow("tcp", Some(MEMBER_PORT));
        let guests = ["n1", "n2"].map(|name| tenant.server(name, name, &network, &public));
        for guest in &guests {
            start_web_server(&tenant, guest);
            tenant.ssh_output(guest, &format!("dd if=/dev/null of=/tmp/www/large bs=1 seek={DOWNLOAD_BYTES}"));
        }
        let station = Workstation::new(rig.namespace(&control));
        outside.plug(&control.name());
        station.run(&format!("ip address add {}/24 dev {BRIDGE}", outside.address(2)));
        station.run(CREATE_CERTIFICATES);
        station.mirror_provider();
        station.write("main.tf", include_str!("https/main.tf"));
        let members = guests.map(|guest| guest.address);
        station.write("terraform.tfvars.json", &json!({ "subnet": subnet, "members": members }).to_string());
        let provider = json!({
            "auth_url": format!("{}/identity/v3", rig.url(&control)), "user_name": "admin", "tenant_name": "admin",
            "domain_name": "Default", "password": home::admin_password(&rig.home(&control)),
            "cacert_file": rig.home(&control).join("pki/authority.crt"),
        });
        station.write("provider.tf.json", &json!({ "provider": { "openstack": provider } }).to_string());
        Site { rig, outside, control, tenant, station, address: String::new() }
    }

    /// Runs a script, in which `get CERTIFICATE ARGUMENTS` is curl.
    #[track_caller]
    fn run(&self, script: &str) -> String {
        let get =
            r#"get() { curl -fsS --max-time 300 --resolve "shop.test:443:$ADDRESS" --cacert "$1-ca.crt" "${@:2}"; }"#;
        self.station.run(&format!("ADDRESS={}\n{get}\n{script}", self.address))
    }

    /// Waits until consecutive requests all succeed, and reach exactly these guests.
    fn await_guests(&self, certificate: &str, guests: &[&str]) {
        let script =
            format!("get {certificate} --connect-timeout 3 --fail-early 'https://shop.test/?[1-4]' --stderr - || true");
        until(&format!("{guests:?} respond behind the {certificate} certificate"), WITHIN, || {
            let output = self.run(&script);
            let is_expected = output.lines().collect::<BTreeSet<_>>().into_iter().eq(guests.iter().copied());
            if is_expected { Ok(()) } else { Err(output) }
        });
    }

    /// Waits for the balancer's provisioning status, and returns its host.
    fn await_status(&self, status: &str) -> Host {
        until(&format!("the load balancer is {status}"), WITHIN, || {
            let state = self.rig.operator(&self.control, &["why", "shop"])?;
            let host = self.rig.hosts().into_iter().find(|host| state["node"] == host.name());
            host.filter(|_| state["status"] == status).ok_or_else(|| state.to_string())
        })
    }

    /// Waits until exactly these nodes have the key in memory.
    fn await_holders(&self, key: &KeySearch, nodes: &[&Host]) {
        until(&format!("the key is on {nodes:?}"), WITHIN, || {
            let mut holders = self.rig.hosts();
            holders.retain(|host| !key.find(&self.rig.enter(host), Path::new(KEYS_DIR)).is_empty());
            if holders.iter().eq(nodes.iter().copied()) { Ok(()) } else { Err(format!("{holders:?}")) }
        });
    }

    fn set_ciphers(&self, ciphers: &Value) {
        let listener = self.tenant.admin.get(&format!("{API}/listeners")).is(200).text("/listeners/0/id");
        let body = json!({ "listener": { "tls_ciphers": ciphers } });
        self.tenant.admin.ask("PUT", &format!("{API}/listeners/{listener}"), Some(&body)).expect("an answer").is(200);
    }

    /// Restarts a node's agent on an empty tmpfs, as after a boot.
    fn erase_keys(&mut self, node: &Host) {
        self.rig.kill(node, Daemon::Agent);
        let mounted =
            Command::new("env").args(self.rig.enter(node)).args(["mount", "-t", "tmpfs", "tmpfs", KEYS_DIR]).status();
        assert!(mounted.expect("mount is installed").success());
        self.rig.start(node, Daemon::Agent);
    }

    fn unpack_bundle(&self, dir: &Path) {
        let dir = dir.display();
        self.rig.command(&self.control, &["bundle", "--to", &format!("{dir}/bundle.tar.gz")]).expect("a bundle");
        let commands =
            self.run(&format!("cd '{dir}'; tar -xzf bundle.tar.gz; grep -rlaF 'HIGH:!HIGH' mainstay-bundle"));
        assert!(commands.contains("/recordings/"), "the bundle has a recorded command: {commands}");
    }
}
