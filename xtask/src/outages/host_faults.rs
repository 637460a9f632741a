//! The faults of ordinary hosts: their switches, firewalls, addresses and disks.

use std::time::Duration;

use anyhow::{Context, ensure};
use harness::poll;
use serde_json::Value;

use super::cluster::{BRIDGE, Cluster};
use super::observer::{Observer, log};
use super::status::{Cause, Status};
use super::workload::{SETTLES_WITHIN, Workload};

const LIST_GUARD: &str =
    "ip netns exec $(ls /run/netns | grep ^msv-) nft list ruleset | grep -A30 'table inet mainstay_'";
const SHOW_PROCESSES: &str = "systemctl show --property=MainPID mainstay-etcd mainstay-control mainstay-agent";
const WRITE_TO_STORE: &str = "mainstay config set node.fence_seconds 61; mainstay config unset node.fence_seconds";
/// Long enough for etcd and the guests to need new blocks.
const FULL_DISK_SPAN: Duration = Duration::from_secs(20);

/// Each method injects its fault, checks `status`, and ends the fault.
pub(super) struct HostFaults<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) observer: &'a mut Observer,
}

fn expect_broken_path(from: &str, text: &'static str) -> Cause {
    Cause::Problem { kind: "network-path-broken", subject: format!("agent/{from}"), text }
}

impl HostFaults<'_> {
    fn run(&self, host: &str, script: &str) -> anyhow::Result<String> {
        log(&format!("  {host}: {script}"));
        self.cluster.site.host(host).run(script).map_err(anyhow::Error::msg)
    }

    fn hold(&mut self, cause: Cause) -> anyhow::Result<()> {
        self.observer.hold(self.cluster, &[cause], Duration::ZERO)
    }

    pub(super) fn narrow_switch_port(&mut self, host: &'static str, other: &str) -> anyhow::Result<()> {
        self.cluster.site.net().limit_mtu(host, 1400);
        self.hold(expect_broken_path(other, host))?;
        self.cluster.site.net().limit_mtu(host, 1500);
        Ok(())
    }

    pub(super) fn close_tunnel_port(&mut self, host: &'static str, other: &str) -> anyhow::Result<()> {
        let rule = "INPUT -p udp --dport 5011 -j DROP";
        self.run(host, &format!("iptables -I {rule}"))?;
        self.hold(expect_broken_path(other, host))?;
        self.run(host, &format!("iptables -D {rule}")).map(drop)
    }

    pub(super) fn close_export_port(&mut self, workload: &Workload) -> anyhow::Result<()> {
        let exporter = workload.local.host;
        let guest = &workload.remote;
        let rule = "INPUT -p tcp --dport 10809:14808 -j DROP";
        self.run(exporter, &format!("iptables -I {rule}"))?;
        let causes = [
            Cause::Problem { kind: "volume-export-failing", subject: format!("agent/{}", guest.host), text: exporter },
            Cause::Problem { kind: "server-down", subject: guest.server.id.clone(), text: "answer" },
        ];
        self.observer.hold(self.cluster, &causes, Duration::ZERO)?;
        self.run(exporter, &format!("iptables -D {rule}")).map(drop)
    }

    /// The printed fix ends it.
    pub(super) fn filter_bridge(&mut self, host: &str) -> anyhow::Result<()> {
        self.run(host, "sysctl net.bridge.bridge-nf-call-iptables=1")?;
        self.run(host, &format!("ufw route delete allow in on {BRIDGE} out on {BRIDGE}"))?;
        self.hold(expect_broken_path(host, BRIDGE))?;
        self.run_printed_fix("network-path-broken", host)
    }

    /// Runs the first command that `status` prints for a problem of this kind.
    pub(super) fn run_printed_fix(&self, kind: &str, host: &str) -> anyhow::Result<()> {
        let status = Status::query(self.cluster.site.host(host))?;
        let fix = status.find_command(kind).with_context(|| format!("no fix is printed: {status}"))?;
        self.run(host, fix).map(drop)
    }

    pub(super) fn flush_rulesets(&mut self, hosts: &[&str]) -> anyhow::Result<()> {
        for host in hosts {
            self.run(host, "systemctl stop mainstay-agent")?;
            let guard = self.run(host, LIST_GUARD)?;
            self.run(host, "nft flush ruleset")?;
            ensure!(self.run(host, LIST_GUARD)? == guard, "the flush has changed the overlay's guard on {host}");
            self.run(host, "systemctl start mainstay-agent; ufw disable; ufw --force enable")?;
        }
        Ok(())
    }

    pub(super) fn separate_followers(&mut self) -> anyhow::Result<()> {
        let status: Value = serde_json::from_str(&self.run("c1", "mainstay status --json")?)?;
        let members = status["etcd_members"].as_array().into_iter().flatten().filter(|member| member["leader"] != true);
        let followers: Vec<&str> = members.filter_map(|member| member["name"].as_str()).collect();
        let [one, other] = followers[..] else { anyhow::bail!("etcd has the followers {followers:?}") };
        let rule = format!("INPUT -s {} -p tcp -m multiport --ports 2380 -j DROP", self.cluster.site.address(other));
        self.run(one, &format!("iptables -I {rule}"))?;
        self.hold(Cause::Problem { kind: "etcd-link-down", subject: format!("{one},{other}"), text: "firewalls" })?;
        self.run(one, &format!("iptables -D {rule}")).map(drop)
    }

    /// The host `third` cannot move, since it exports a volume.
    pub(super) fn change_addresses(&mut self, hosts: &[&str], third: &str) -> anyhow::Result<()> {
        let refusal = self.run(third, "! mainstay host set-address 127.0.0.1 2>&1")?;
        ensure!(refusal.contains("would lose these volumes"), "{refusal}");
        self.move_hosts(hosts, 0, 10)?;
        self.observer.await_recovery(self.cluster)?;
        self.run(third, "systemctl stop mainstay-etcd")?;
        poll("the moved members have a quorum", SETTLES_WITHIN, || {
            self.cluster.site.host(hosts[0]).run(WRITE_TO_STORE)
        })?;
        self.run(third, "systemctl start mainstay-etcd")?;
        // The other faults know the hosts by their first addresses.
        self.move_hosts(hosts, 10, 0)
    }

    /// Replaces each host's address, given as the distance from its first one.
    fn move_hosts(&mut self, hosts: &[&str], from: u8, to: u8) -> anyhow::Result<()> {
        let net = self.cluster.site.net();
        for host in hosts {
            let first = self.cluster.site.address(host).octets()[3];
            let [old, new] = [from, to].map(|distance| net.address(first + distance));
            self.run(
                host,
                &format!("sysctl net.ipv4.conf.all.promote_secondaries=1; ip address add {new}/24 dev {BRIDGE}"),
            )?;
            let printed = self.run(host, &format!("mainstay host set-address {new}"))?;
            let last_step = printed.split('`').nth(1).with_context(|| format!("no command in: {printed}"))?;
            self.run(host, &format!("ip address delete {old}/24 dev {BRIDGE}; {last_step}"))?;
            self.observer.await_service(self.cluster)?;
        }
        Ok(())
    }

    pub(super) fn fill_disk(&mut self, host: &str) -> anyhow::Result<()> {
        let processes = self.run(host, SHOW_PROCESSES)?;
        let fill = "fallocate --length $(($(df --output=avail -B1 / | tail -1) - 9000000)) /var/tmp/fill; cat /dev/zero >> /var/tmp/fill";
        let full = self.run(host, &format!("runuser -u nobody -- sh -c '{fill}' 2>&1 || true"))?;
        ensure!(full.contains("No space left"), "the disk is not full: {full}");
        let cause = Cause::Problem { kind: "node-disk-nearly-full", subject: format!("agent/{host}"), text: "disk" };
        self.observer.hold(self.cluster, &[cause], FULL_DISK_SPAN)?;
        // This needs new blocks, unlike the store's usual writes.
        self.run(host, "mainstay quorum etcdctl defrag")?;
        self.run(host, WRITE_TO_STORE)?;
        ensure!(self.run(host, SHOW_PROCESSES)? == processes, "a service of {host} has restarted on the full disk");
        self.run(host, "rm /var/tmp/fill").map(drop)
    }
}
