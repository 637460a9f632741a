//! `host setup` and `host join` refuse an unfit host, name the cause, and change nothing.

use cell_tests::rig::booted::BootedHost;
use cell_tests::rig::site::Release;

use super::site::{Members, Site};

/// Shifts the time of one command. The machine's clock is shared, and must not change.
const FAKETIME: &str =
    "LD_PRELOAD=/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1 DONT_FAKE_MONOTONIC=1 FAKETIME";
const LIST_STATE: &str = "find /etc/mainstay /etc/systemd/system /var/lib -path '*mainstay*' ! -type d | sort";

/// A command that is tried on a host with one fault after another.
struct Attempt<'a> {
    host: &'a BootedHost,
    command: String,
}

impl Attempt<'_> {
    #[track_caller]
    fn assert_refused(&self, cause: &str) {
        let before = self.host.must(LIST_STATE);
        let output = self.host.run(&self.command).expect_err(&format!("a refusal that names `{cause}`"));
        // Progress lines may name every check.
        let (_, error) = output.split_once("mainstay: ").unwrap_or_else(|| panic!("no error message in: {output}"));
        println!("{cause}: {error}");
        assert!(error.contains(cause), "the error lacks `{cause}`: {error}");
        assert_eq!(self.host.must(LIST_STATE), before, "the refusal for `{cause}` has left files");
    }

    fn assert_refused_with_used_port(&self, port: &str) {
        let unit = format!("port-{port}");
        self.host.must(&format!("systemd-run --unit={unit} --socket-property=ListenStream=0.0.0.0:{port} sleep 600"));
        self.assert_refused(port);
        self.host.must(&format!("systemctl stop '{unit}.*'"));
    }

    fn assert_refused_without(&self, program: &str) {
        let path = self.host.must(&format!("command -v {program}"));
        self.host.must(&format!("mv {path} {path}.absent"));
        self.assert_refused(program);
        self.host.must(&format!("mv {path}.absent {path}"));
    }

    fn assert_refused_with_firewall(&self, on: &BootedHost, port: &str) {
        let chain = format!("type filter hook input priority 0; iifname eth0 tcp dport {port} drop;");
        on.must(&format!("nft 'table inet firewall {{ chain input {{ {chain} }}; }}'"));
        self.assert_refused(port);
        on.must("nft delete table inet firewall");
    }

    fn assert_refused_with_clock(&self, offset: &str) {
        Attempt { host: self.host, command: format!("{FAKETIME}={offset} {}", self.command) }.assert_refused("clock");
    }

    fn assert_refused_with_mtu(&self, mtu: u32) {
        self.host.must(&format!("ip link set eth0 mtu {mtu}"));
        self.assert_refused("MTU");
        self.host.must("ip link set eth0 mtu 1500");
    }
}

#[test]
fn unfit_hosts_are_refused_until_repaired() {
    let site = Site::with_packages(45, Release::BookwormNode, &["c1", "c2"]);
    let first = site.host("c1");
    let second = site.host("c2");

    let taken = site.address("c2").to_string();
    Attempt { host: first, command: format!("mainstay host setup --virtual-ip {taken}") }.assert_refused(&taken);
    let setup =
        Attempt { host: first, command: site.translate_addresses("mainstay host setup --virtual-ip 10.0.0.50") };
    setup.assert_refused_with_used_port("8774");
    setup.assert_refused_without("qemu-img");
    setup.assert_refused_without("keepalived");
    setup.assert_refused_with_mtu(1000);
    setup.assert_refused_with_clock("-20y");
    first.must(&setup.command);

    let join = Attempt { host: second, command: first.must("mainstay host add c2") };
    join.assert_refused_with_used_port("5010");
    join.assert_refused_without("etcd");
    join.assert_refused_without("keepalived");
    join.assert_refused_with_firewall(first, "5001");
    join.assert_refused_with_firewall(first, "2380");
    join.assert_refused_with_firewall(second, "2380");
    join.assert_refused_with_firewall(second, "5010");
    for offset in ["+10m", "-10m", "-2d"] {
        join.assert_refused_with_clock(offset);
    }
    join.assert_refused_with_mtu(1400);
    // With segmentation offload, virtual links pass TCP packets of any size.
    for host in [first, second] {
        host.must("ip link set eth0 gso_max_segs 1");
    }
    site.net().limit_mtu("c2", 1400);
    join.assert_refused("MTU");
    site.net().limit_mtu("c2", 1500);
    site.await_members(Members { voters: 1, learners: 0 });

    // No refusal has used the token up.
    second.must(&join.command);
    site.await_nodes(2);
}
