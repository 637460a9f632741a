//! The API's virtual IP on three control hosts: each fault of its holder, and the reports of `status`.
//!
//! The durations are printed, not asserted.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use cell_tests::rig::site::{Package, Release};
use cell_tests::{pause, until};
use serde_json::Value;

use super::site::{SETTLES_WITHIN, Site};

const HOSTS: [&str; 3] = ["c1", "c2", "c3"];
const CLIENT: &str = "n1";
const PAGE: &str = "operator/virtual-ip.md";
/// More than a returned host would need to preempt the holder.
const PREEMPTION_WAIT: Duration = Duration::from_secs(3);
const REMOVE_FILTER: &str = "nft delete table inet fault";

/// A fault of the holder, as commands on it.
struct Fault {
    name: &'static str,
    cause: &'static str,
    repair: &'static str,
}

const FAULTS: [Fault; 9] = [
    Fault { name: "link loss", cause: "ip link set eth0 down", repair: "ip link set eth0 up" },
    Fault { name: "killed", cause: "systemctl kill -s KILL mainstay-control", repair: "true" },
    Fault {
        name: "stopped",
        cause: "systemctl stop --no-block mainstay-control",
        repair: "systemctl start mainstay-control",
    },
    Fault { name: "restarted", cause: "systemctl restart --no-block mainstay-control", repair: "true" },
    Fault {
        name: "hung",
        cause: "systemctl kill -s STOP mainstay-control",
        repair: "systemctl kill -s CONT mainstay-control",
    },
    Fault {
        name: "partitioned from etcd",
        cause: "nft 'table inet fault { chain out { type filter hook output priority 0; oif lo accept; \
                tcp dport 2379-2380 drop; tcp sport 2379-2380 drop; }; }'",
        repair: REMOVE_FILTER,
    },
    Fault { name: "keepalived killed", cause: "kill -KILL $(cat /run/mainstay-virtual-ip/*.pid)", repair: "true" },
    Fault { name: "VRRP process killed", cause: "kill -KILL $(cat /run/mainstay-virtual-ip/vrrp.pid)", repair: "true" },
    Fault { name: "helper and keepalived killed", cause: "systemctl kill -s KILL mainstay-virtual-ip", repair: "true" },
];

struct Cluster {
    site: Site,
    address: IpAddr,
}

impl Cluster {
    /// Forms a cluster, and then adds the virtual IP as the manual says.
    fn form() -> Cluster {
        let site = Site::new(39, Release::BookwormNode, &["c1", "c2", "c3", CLIENT]);
        for name in HOSTS {
            site.host(name).put(&Package::Current.file(), "/tmp/mainstay.deb");
            site.host(name).must("apt-get -y install --no-install-recommends /tmp/mainstay.deb etcd-server keepalived");
        }
        let first = site.host("c1");
        first.must("mainstay host setup --no-node");
        for name in &HOSTS[1..] {
            site.host(name).must(&first.must(&format!("mainstay host add {name} --role control-only")));
        }
        site.follow(PAGE, "Set the address");
        let token = site.admin().token().to_owned();
        site.host(CLIENT).write(&first.must("cat /var/lib/mainstay/pki/authority.crt"), "/srv/ca.crt");
        site.host(CLIENT).write(&format!("X-Auth-Token: {token}\n"), "/srv/headers");
        // The manual's 10.0.0.10.
        Cluster { address: site.net().address(110).into(), site }
    }

    fn get(&self, path: &str, timeout_seconds: u32) -> Result<String, String> {
        let url = format!("https://{}{path}", SocketAddr::new(self.address, 8774));
        self.site.host(CLIENT).run(&format!(
            "curl -fsSg --connect-timeout 0.3 -m {timeout_seconds} --cacert /srv/ca.crt -H @/srv/headers '{url}'"
        ))
    }

    fn find_holders(&self) -> Vec<&'static str> {
        let show = format!("ip -brief address show up to {}", self.address);
        let running = HOSTS.into_iter().filter(|name| self.site.host(name).is_on());
        running.filter(|name| !self.site.host(name).must(&show).is_empty()).collect()
    }

    /// Waits until exactly one host, other than `previous`, has the address and serves tenants there.
    #[track_caller]
    fn wait_for_holder(&self, previous: Option<&str>) -> &'static str {
        until("one host serves the virtual IP", SETTLES_WITHIN, || match self.find_holders()[..] {
            [holder] if Some(holder) != previous => self.get("/compute/v2.1/flavors", 1).map(|_| holder),
            ref holders => Err(format!("{holders:?} have it")),
        })
    }

    /// Waits until each host could take the address over, and returns its holder.
    #[track_caller]
    fn wait_until_redundant(&self) -> &'static str {
        for name in HOSTS {
            let is_healthy = "grep -x 199 /run/mainstay-virtual-ip/priority";
            until("the host has the highest priority", SETTLES_WITHIN, || self.site.host(name).run(is_healthy));
        }
        pause(PREEMPTION_WAIT);
        self.wait_for_problems(&[]);
        self.wait_for_holder(None)
    }

    /// Waits until `status` has exactly these kinds of problems about the address, and returns it.
    #[track_caller]
    fn wait_for_problems(&self, expected: &[&str]) -> String {
        until(&format!("status reports {expected:?}"), SETTLES_WITHIN, || {
            let text = self.site.host("c1").run("mainstay status --json")?;
            let status: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
            let problems = status["problems"].as_array().into_iter().flatten();
            let kinds: BTreeSet<&str> =
                problems.filter_map(|problem| problem["kind"].as_str()?.strip_prefix("virtual-ip-")).collect();
            if kinds.iter().eq(expected) { Ok(text) } else { Err(status["problems"].to_string()) }
        })
    }

    fn set_address(&mut self, address: IpAddr) {
        self.site.host("c1").must(&format!("mainstay config set api.virtual_ip {address}"));
        self.wait_until_released();
        self.address = address;
    }

    fn wait_until_released(&self) {
        until("no host has the address", SETTLES_WITHIN, || {
            let holders = self.find_holders();
            if holders.is_empty() { Ok(()) } else { Err(holders.join(" ")) }
        });
    }
}

#[test]
fn api_address_survives_each_fault_of_its_holder() {
    let mut cluster = Cluster::form();
    start_keepalived_of_the_site(&cluster);
    check_failovers(&mut cluster);
    check_partition_without_vrrp(&cluster);
    check_loss_of_quorum(&cluster);
    check_reports(&mut cluster);
    check_ipv6_and_removal(&mut cluster);
}

/// It has the same router id and a lower priority, and must retain its own address.
fn start_keepalived_of_the_site(cluster: &Cluster) {
    let address = cluster.site.net().address(120);
    let config = format!(
        "vrrp_instance site {{\nversion 3\ninterface eth0\nvirtual_router_id 110\npriority 10\nvirtual_ipaddress {{\n{address}\n}}\n}}\n"
    );
    let host = cluster.site.host("c1");
    host.write(&config, "/etc/keepalived/keepalived.conf");
    host.must("systemctl unmask keepalived; systemctl enable --now keepalived");
    until("the site's address is up", SETTLES_WITHIN, || {
        host.run(&format!("ip address show to {address} | grep inet"))
    });
}

#[expect(clippy::disallowed_methods, reason = "it measures real hosts")]
fn check_failovers(cluster: &mut Cluster) {
    let mut holder = cluster.wait_until_redundant();
    for fault in &FAULTS {
        let started = Instant::now();
        cluster.site.host(holder).must(fault.cause);
        let successor = cluster.wait_for_holder(Some(holder));
        println!("virtual IP, {}: {:.1?}", fault.name, started.elapsed());
        cluster.site.host(holder).must(fault.repair);
        holder = cluster.wait_until_redundant();
        assert_eq!(holder, successor, "{}: the address has moved again", fault.name);
    }
    let started = Instant::now();
    cluster.site.host_mut(holder).cut_power();
    let successor = cluster.wait_for_holder(Some(holder));
    println!("virtual IP, power loss: {:.1?}", started.elapsed());
    cluster.site.host_mut(holder).power_on(|| ());
    assert_eq!(cluster.wait_until_redundant(), successor);
}

/// The holder reaches only the client, so a second host takes the address. The client must stay with that one.
fn check_partition_without_vrrp(cluster: &Cluster) {
    let isolated = cluster.site.host(cluster.wait_until_redundant());
    let client = cluster.site.address(CLIENT);
    isolated.must(&format!(
        "nft 'table inet fault {{ chain in {{ type filter hook input priority 0; iif eth0 ip saddr != {client} drop; }}; \
         chain out {{ type filter hook output priority 0; oif eth0 ip daddr != {client} drop; }}; }}'"
    ));
    let is_silent = "grep 'garp_master_refresh 0' /run/mainstay-virtual-ip/keepalived.conf";
    until("the isolated host stops its announcements", SETTLES_WITHIN, || isolated.run(is_silent));
    pause(PREEMPTION_WAIT);
    assert_eq!(cluster.find_holders().len(), 2);
    let isolated_mac = isolated.must("ip -brief link show eth0 | awk '{ print $3 }'");
    let sample = format!("for _ in $(seq 30); do ip neighbour show to {}; sleep 0.1; done", cluster.address);
    let entries = cluster.site.host(CLIENT).must(&sample);
    assert_eq!(entries.lines().filter(|entry| !entry.contains(&isolated_mac)).count(), 30, "{entries}");
    isolated.must(REMOVE_FILTER);
    cluster.wait_until_redundant();
}

fn check_loss_of_quorum(cluster: &Cluster) {
    let signal_members = |signal: &str| {
        for name in HOSTS {
            cluster.site.host(name).must(&format!("systemctl kill -s {signal} mainstay-etcd"));
        }
    };
    signal_members("STOP");
    for name in HOSTS {
        let has_noticed = "grep -x 99 /run/mainstay-virtual-ip/priority";
        until("the host has a lower priority", SETTLES_WITHIN, || cluster.site.host(name).run(has_noticed));
    }
    pause(PREEMPTION_WAIT);
    assert_eq!(cluster.find_holders().len(), 1);
    // The token is verified against stale data only after a wait for the store.
    until("the API answers without a quorum", SETTLES_WITHIN, || cluster.get("/identity/v3", 15));
    signal_members("CONT");
}

fn check_reports(cluster: &mut Cluster) {
    let standby = cluster.site.host(if cluster.wait_until_redundant() == "c2" { "c3" } else { "c2" });
    standby.must(
        "nft 'table inet fault { chain in { type filter hook input priority 0; meta l4proto 112 drop; }; \
                  chain out { type filter hook output priority 0; meta l4proto 112 drop; }; }'",
    );
    cluster.wait_for_problems(&["duplicated"]);
    standby.must(REMOVE_FILTER);

    standby.must("mv /usr/sbin/keepalived /srv; systemctl restart mainstay-virtual-ip");
    assert!(cluster.wait_for_problems(&["unusable"]).contains("keepalived is not installed"));
    standby.must("mv /srv/keepalived /usr/sbin");
    cluster.wait_until_redundant();

    cluster.set_address(cluster.site.address(CLIENT).into());
    cluster.wait_for_problems(&["down", "unusable"]);
    let has_cause = "mainstay status | grep 'in use by the machine'";
    until("status names the cause", SETTLES_WITHIN, || cluster.site.host("c1").run(has_cause));
    assert_eq!(cluster.find_holders().len(), 0, "the address of another machine was taken");
}

fn check_ipv6_and_removal(cluster: &mut Cluster) {
    for (number, name) in (1..).zip(HOSTS.into_iter().chain([CLIENT])) {
        cluster.site.host(name).must(&format!("ip address add fd00:39::{number}/64 dev eth0 nodad"));
    }
    cluster.set_address("fd00:39::10".parse().expect("an address"));
    let mut holder = cluster.wait_until_redundant();
    cluster.site.host(holder).must("grep -F 'https://[fd00:39::10]:8774/' /var/lib/mainstay/clouds.yaml");
    // The client's token is from c1, and would end with it.
    if holder == "c1" {
        cluster.site.host(holder).must("systemctl kill -s KILL mainstay-virtual-ip");
        holder = cluster.wait_for_holder(Some(holder));
    }
    cluster.site.host("c1").must(&format!("mainstay host remove {holder} --force"));
    cluster.wait_for_holder(Some(holder));
    cluster.site.follow(PAGE, "Remove the address");
    cluster.wait_until_released();
}
