//! A guest measures the limits of its flavor through its lifecycle.
//!
//! A slow machine only lowers a rate. So an upper bound must hold every time, and a lower bound once. A busy machine may
//! never grant a vCPU its quota, so its cgroup replaces that lower bound.

use std::path::PathBuf;
use std::time::Duration;

use cell_tests::{Cell, Client, Guests, base64, until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(300);

/// Prints the rate of one resource, per second of the guest's clock.
const MEASURE: &str = r#"set -e
clock() { read -r now _ < /proc/uptime; now=$((${now%.*} * 100 + 1${now#*.} - 100)); }
clock; begun=$now
case $resource in
  root-reads) amount=200; dd if=/dev/vda of=/dev/null bs=4k count=200 iflag=direct ;;
  ephemeral-kilobytes) amount=4194; dd if=/dev/zero of=/dev/vdb bs=64k count=64 oflag=direct ;;
  random-bytes) amount=2048; dd if=/dev/hwrng of=/dev/null bs=2048 count=1 iflag=fullblock ;;
  sent-kilobytes) amount=1000; nc $peer 5001 -e sh -c 'dd if=/dev/zero bs=50000 count=20; read -r _' ;;
  received-kilobytes) amount=1000; nc $peer 5002 -e dd of=/dev/null bs=50000 count=20 iflag=fullblock ;;
  # The hundredths of a second in which the vCPU has run. The host has interrupted a round that takes twice the least time.
  cpu-percent) at=${EPOCHREALTIME/./}; end=$((at + 3000000)); ran=0; least=1000
    while [ $at -lt $end ]; do
      last=$at; at=${EPOCHREALTIME/./}
      : $((took = at - last, least = took < least ? took : least, ran += took < 2 * least ? took : least))
    done
    amount=$((ran / 10000)) ;;
esac
clock; echo $((amount * 100 / (now - begun + 1)))
"#;

const PEER: &str = "#!/bin/sh
nc -ll -p 5001 -e sh -c 'dd of=/dev/null bs=50000 count=20 iflag=fullblock; echo' > /dev/null 2>&1 &
nc -ll -p 5002 -e dd if=/dev/zero bs=50000 count=20 > /dev/null 2>&1 &
";

/// The rates that the flavor of the test allows.
const LIMITS: [(&str, u64); 5] = [
    ("root-reads", 100),
    ("ephemeral-kilobytes", 2000),
    ("random-bytes", 1000),
    ("sent-kilobytes", 300),
    ("received-kilobytes", 500),
];
const CPU_PERCENT: u64 = 25;

pub(super) fn create_flavor(admin: &Client, id: &str, extra_specs: &Value) {
    let flavor = json!({ "id": id, "name": id, "vcpus": 1, "ram": 192, "disk": 1, "OS-FLV-EXT-DATA:ephemeral": 1 });
    admin.post("/compute/v2.1/flavors", &json!({ "flavor": flavor })).is(200);
    admin.post(&format!("/compute/v2.1/flavors/{id}/os-extra_specs"), &json!({ "extra_specs": extra_specs })).is(200);
}

/// A server that the test logs in to.
pub(super) struct TestServer {
    pub(super) id: String,
    address: String,
}

impl TestServer {
    pub(super) fn create(guests: &mut Guests, flavor: &str, user_data: &str) -> TestServer {
        let mut body = guests.server(flavor, user_data);
        body["server"]["flavorRef"] = json!(flavor);
        let id = guests.admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
        guests.admin.reaches(&id, "ACTIVE");
        guests.servers.push(id.clone());
        TestServer { address: guests.address(&id), id }
    }

    /// Runs `script` as root, until it succeeds.
    pub(super) fn run(&self, guests: &Guests, script: &str) -> String {
        let encoded = base64(script.as_bytes());
        guests.ssh_output(&self.address, &format!("echo {encoded} | base64 -d > /tmp/script && sudo sh /tmp/script"))
    }

    pub(super) fn run_action(&self, guests: &Guests, action: &Value, status: &str) -> Value {
        println!("{action}");
        let answer = guests.admin.post(&format!("/compute/v2.1/servers/{}/action", self.id), action);
        assert!((200..300).contains(&answer.status), "{}", answer.body);
        until(status, WITHIN, || {
            let shown = guests.admin.show(&self.id).body["server"].clone();
            let is_done = shown["status"] == status && shown["OS-EXT-STS:task_state"].is_null();
            if is_done { Ok(shown) } else { Err(shown.to_string()) }
        })
    }

    fn find_host(&self, guests: &Guests) -> String {
        guests.admin.show(&self.id).text("/server/OS-EXT-SRV-ATTR:host")
    }

    pub(super) fn migrate_live(&self, guests: &Guests, status: &str) {
        let source = self.find_host(guests);
        let live = json!({ "os-migrateLive": { "host": null, "block_migration": true, "disk_over_commit": false } });
        assert_ne!(self.run_action(guests, &live, status)["OS-EXT-SRV-ATTR:host"], source);
    }
}

/// A server with limits, and an unlimited one for its traffic.
struct Scenario {
    guests: Guests,
    server: TestServer,
    peer: TestServer,
}

impl Scenario {
    fn measure(&self, resource: &str) -> u64 {
        // Nodes that share a machine have no overlay between them.
        if self.peer.find_host(&self.guests) != self.server.find_host(&self.guests) {
            self.peer.migrate_live(&self.guests, "ACTIVE");
        }
        let rate = self.server.run(&self.guests, &format!("resource={resource} peer={}\n{MEASURE}", self.peer.address));
        println!("{resource}: {rate}");
        rate.parse().expect("a number")
    }

    fn count_limited_vcpus(&self) -> usize {
        let list = |dir: PathBuf| std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
        let threads = list("/proc".into()).flat_map(|process| list(process.join("task")));
        let groups = threads.filter_map(|thread| std::fs::read_to_string(thread.join("cgroup")).ok());
        groups.filter(|groups| groups.contains(&format!("{}/vcpu", self.server.id))).count()
    }

    fn assert_limits(&self, limits: &[(&str, u64)]) {
        for (resource, limit) in limits {
            until(resource, WITHIN, || {
                let rate = self.measure(resource);
                // Each token bucket is full at the start.
                assert!(rate <= limit * 13 / 10, "{resource}: {rate} exceeds {limit}");
                if rate >= limit / 2 { Ok(()) } else { Err(rate.to_string()) }
            });
        }
        assert!(self.measure("cpu-percent") <= CPU_PERCENT * 13 / 10);
        assert_eq!(self.count_limited_vcpus(), 1);
    }

    fn assert_unlimited(&self) {
        assert_eq!(self.count_limited_vcpus(), 0);
        for (resource, limit) in LIMITS {
            until(resource, WITHIN, || {
                let rate = self.measure(resource);
                if rate > limit * 3 / 2 { Ok(()) } else { Err(rate.to_string()) }
            });
        }
    }

    /// Routes the peer through a new NIC, whose policy allows 150 kB/s from the guest and 10 MB/s to it.
    fn attach_nic_with_policy(&self) {
        let admin = &self.guests.admin;
        let policy = admin
            .post("/network/v2.0/qos/policies", &json!({ "policy": { "name": "own" } }))
            .is(201)
            .text("/policy/id");
        for (direction, kbps) in [("egress", 1200), ("ingress", 80_000)] {
            let rule = json!({ "bandwidth_limit_rule": { "direction": direction, "max_kbps": kbps } });
            admin.post(&format!("/network/v2.0/qos/policies/{policy}/bandwidth_limit_rules"), &rule).is(201);
        }
        let network = &admin.server("")["server"]["networks"][0]["uuid"];
        let port = admin
            .post("/network/v2.0/ports", &json!({ "port": { "network_id": network, "qos_policy_id": policy } }))
            .is(201);
        let attachment = json!({ "interfaceAttachment": { "port_id": port.text("/port/id") } });
        admin.post(&format!("/compute/v2.1/servers/{}/os-interface", self.server.id), &attachment).is(200);
        let own = port.text("/port/fixed_ips/0/ip_address");
        let peer = &self.peer.address;
        let script =
            format!("ip link set eth1 up && ip addr add {own}/32 dev eth1 && ip route add {peer} dev eth1 src {own}");
        self.server.run(&self.guests, &script);
    }
}

#[test]
fn limits_follow_the_flavor_through_every_change() {
    let mut guests = Guests::start(Cell::of_guests_on(2));
    let limits = json!({
        "quota:disk_read_iops_sec": "100", "quota:disk_write_bytes_sec": "2000000",
        "hw_rng:rate_bytes": "100", "hw_rng:rate_period": "100",
        "quota:vif_outbound_average": "300",
        "quota:vif_inbound_average": "500", "quota:vif_inbound_peak": "1000", "quota:vif_inbound_burst": "64",
        "quota:cpu_quota": "12500", "quota:cpu_period": "50000", "quota:cpu_shares": "2048",
    });
    create_flavor(&guests.admin, "limited", &limits);
    create_flavor(&guests.admin, "unlimited", &json!({ "quota:cpu_quota": "-1" }));
    let server = TestServer::create(&mut guests, "limited", "");
    let peer = TestServer::create(&mut guests, "unlimited", PEER);
    let mut it = Scenario { guests, server, peer };
    it.assert_limits(&LIMITS);

    it.guests.cell.kill_all();
    it.guests.cell.run();
    it.guests.cell.all_nodes_up();
    it.assert_limits(&LIMITS);
    it.server.migrate_live(&it.guests, "ACTIVE");
    it.assert_limits(&LIMITS);

    it.server.run_action(&it.guests, &json!({ "resize": { "flavorRef": "unlimited" } }), "VERIFY_RESIZE");
    it.assert_unlimited();
    it.server.run_action(&it.guests, &json!({ "revertResize": null }), "ACTIVE");
    it.assert_limits(&LIMITS);

    let image = &it.guests.admin.server("")["server"]["imageRef"];
    it.server.run_action(&it.guests, &json!({ "rebuild": { "imageRef": image } }), "ACTIVE");
    it.assert_limits(&LIMITS);
    it.attach_nic_with_policy();
    it.assert_limits(&[("sent-kilobytes", 150), ("received-kilobytes", 500)]);
    it.guests.end_empty();
}
