//! The faults of hosts with replicated storage and without fence devices. A further server is directly on the LAN.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::ValueEnum;
use harness::{Client, Partition, SeededRng, poll};
use serde_json::json;

use super::beacons::{self, Beacons};
use super::cluster::{Cluster, HOSTS, POOL_DISK_BYTES};
use super::faults::{format_qemu_pattern, shuffle};
use super::observer::{Observer, log};
use super::replacement::boot_successor;
use super::status::{Cause, Status};
use super::workload::{SETTLES_WITHIN, Workload, post_when_ready};
use crate::integrity::embedded::{VolumeChecker, count_fsyncs};

const SERVERS: usize = 4;
/// Longer than a lease.
const CONTROL_OUTAGE: Duration = Duration::from_secs(40);
const REBOOTS_WITHIN: Duration = Duration::from_secs(1200);
/// The targets after a host's power is cut. They are not asserted, since they depend on the machine's load.
const TARGETS: &str = "the targets are 60 s and 30 s";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Fault {
    /// A host loses power, and returns after the failover.
    LostHost,
    /// All processes of a host stop, and resume after the failover.
    FrozenHost,
    /// A host receives nothing from the others. The LAN still reaches it.
    DeafHost,
    /// The others receive nothing from a host.
    MuteHost,
    /// A host loses the control plane and the other agents, but still reaches Ceph.
    ControlPartition,
    /// All control processes, agents and members of etcd stop.
    ControlOutage,
    /// A disk fails, and is replaced by the printed command.
    LostDisk,
    /// The pool accepts no writes.
    FullPool,
    /// All hosts lose power.
    PowerLoss,
    /// `mainstay shutdown` powers all hosts off.
    Shutdown,
    /// A guest's directory is lost, and the printed command repairs it.
    LostGuest,
    /// `mainstay host reboot --all` runs under an SSH session.
    RollingReboot,
}

struct Failovers<'a> {
    cluster: &'a mut Cluster,
    workload: &'a Workload,
    observer: Observer,
    beacons: Beacons,
    checkers: Vec<VolumeChecker>,
    /// The id of the server on the LAN.
    on_lan: String,
    /// The administrator's. Only the first host has it.
    password: String,
}

pub(super) fn run(
    cluster: &mut Cluster,
    workload: &Workload,
    observer: Observer,
    mut rng: SeededRng,
    schedule: &[Fault],
    replaces_hosts: bool,
) -> anyhow::Result<()> {
    let receiver = cluster.site.net().address(1);
    let beacons = Beacons::listen(receiver)?;
    let mut checkers = Vec::new();
    for (seed, guest) in (1..).zip(workload.guests()) {
        checkers.push(VolumeChecker::start(&workload.login, &guest.server.floating, &guest.volume, seed)?);
        let script = STANDARD.encode(beacons::format_script(receiver, guest.name));
        workload
            .login
            .run(&guest.server.floating, &format!("echo {script} | base64 -d | sudo sh"))
            .map_err(anyhow::Error::msg)?;
    }
    let admin = cluster.site.log_in_as_admin(HOSTS[0], cluster.dir.path());
    let mut body = admin.server("lan");
    let network = admin.get("/network/v2.0/networks?name=lan").is(200).text("/networks/0/id");
    body["server"]["networks"] = json!([{ "uuid": network }]);
    body["server"]["user_data"] = json!(STANDARD.encode(beacons::format_script(receiver, "lan")));
    let on_lan = admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
    let password = cluster.site.host(HOSTS[0]).must("cat /var/lib/mainstay/admin-password");
    let mut suite = Failovers { cluster, workload, observer, beacons, checkers, on_lan, password };
    suite.await_recovery().context("before the first outage")?;
    for (number, fault) in (1..).zip(schedule) {
        let name = fault.to_possible_value().expect("no variant is skipped").get_name().to_owned();
        log(&format!("outage {number}: {name}"));
        let hosts = shuffle(&mut rng, &HOSTS);
        suite
            .inject(*fault, &hosts)
            .and_then(|()| suite.await_recovery())
            .with_context(|| format!("outage {number} ({name})"))?;
    }
    log(&format!("{} outages have passed", schedule.len()));
    for host in HOSTS.into_iter().filter(|_| replaces_hosts) {
        log(&format!("{host} is destroyed"));
        suite
            .replace_host(host)
            .and_then(|()| suite.await_recovery())
            .with_context(|| format!("the replacement of {host}"))?;
    }
    log(&format!("no block of {} fsyncs was lost", count_fsyncs()));
    Ok(())
}

fn choose_other(host: &str) -> &'static str {
    if host == HOSTS[0] { HOSTS[1] } else { HOSTS[0] }
}

impl Failovers<'_> {
    fn run_on(&self, host: &str, script: &str) -> anyhow::Result<String> {
        log(&format!("  {host}: {:.100}", script));
        self.cluster.site.host(host).run(script).map_err(anyhow::Error::msg)
    }

    fn log_in(&self, host: &str) -> Client {
        let authority = self.cluster.dir.path().join("authority.crt");
        Client::anonymous(&self.cluster.site.url(host), &authority).login("admin", &self.password, "admin")
    }

    fn find_host(admin: &Client, server: &str) -> Option<&'static str> {
        let shown = admin.show(server).body;
        HOSTS.into_iter().find(|host| shown["server"]["OS-EXT-SRV-ATTR:host"] == *host)
    }

    fn await_writes(&self) -> anyhow::Result<()> {
        let start = Instant::now();
        poll("all servers write", SETTLES_WITHIN, || {
            let writers = self.beacons.list_writers(start);
            if writers.len() == SERVERS { Ok(()) } else { Err(format!("only {writers:?} do")) }
        })?;
        self.beacons.check()
    }

    fn await_recovery(&mut self) -> anyhow::Result<()> {
        self.observer.await_recovery(self.cluster)?;
        self.checkers.iter().try_for_each(VolumeChecker::verify)?;
        self.await_writes()
    }

    fn inject(&mut self, fault: Fault, hosts: &[&'static str]) -> anyhow::Result<()> {
        // Each failover includes the server on the LAN.
        let victim =
            Self::find_host(&self.log_in(hosts[0]), &self.on_lan).context("the server on the LAN has no host")?;
        let others: Vec<_> =
            HOSTS.into_iter().filter(|host| *host != victim).map(|host| self.cluster.site.address(host)).collect();
        match fault {
            Fault::LostHost => {
                self.fail_over(victim, |cluster| cluster.cut_power(&[victim]))?;
                self.cluster.power_on(victim);
            }
            Fault::FrozenHost => {
                self.fail_over(victim, |cluster| cluster.site.host(victim).freeze(true))?;
                self.cluster.site.host(victim).freeze(false);
            }
            Fault::DeafHost | Fault::MuteHost => {
                let cut = if fault == Fault::DeafHost { Partition::In } else { Partition::Out };
                self.fail_over(victim, |cluster| cluster.site.net().partition(victim, cut, &others))?;
                self.cluster.site.net().heal(victim);
            }
            Fault::ControlPartition => {
                let rule = "INPUT ! -i lo -p tcp -m multiport --ports 2379,2380,5000,5001,5010 -j DROP";
                self.fail_over(victim, |cluster| drop(cluster.site.host(victim).must(&format!("iptables -I {rule}"))))?;
                self.run_on(victim, &format!("iptables -D {rule}"))?;
            }
            Fault::ControlOutage => self.stop_control_plane()?,
            Fault::LostDisk => self.replace_disk(hosts[0], hosts[1])?,
            Fault::FullPool => {
                self.run_on(
                    hosts[0],
                    "for kind in nearfull backfillfull full; do ceph osd set-$kind-ratio 0.000001; done",
                )?;
                let stalled = |id: &String| Cause::Problem { kind: "server-down", subject: id.clone(), text: "full" };
                self.observer.hold(
                    self.cluster,
                    &self.workload.guests().map(|guest| stalled(&guest.server.id)),
                    Duration::ZERO,
                )?;
                self.run_on(hosts[0], "ceph osd set-full-ratio 0.95; ceph osd set-backfillfull-ratio 0.9; ceph osd set-nearfull-ratio 0.85")?;
            }
            Fault::PowerLoss | Fault::Shutdown => {
                if fault == Fault::Shutdown {
                    self.run_on(hosts[0], "mainstay shutdown --yes")?;
                    self.cluster.await_power_off();
                } else {
                    self.cluster.cut_power(hosts);
                }
                hosts.iter().for_each(|host| self.cluster.power_on(host));
                self.observer.excuse_failures();
            }
            Fault::LostGuest => self.lose_guest(victim)?,
            Fault::RollingReboot => self.reboot_all(hosts[0])?,
        }
        self.observer.avoided_host = None;
        Ok(())
    }

    /// Waits until all servers run without `host`.
    fn fail_over(&mut self, host: &'static str, begin: impl FnOnce(&mut Cluster)) -> anyhow::Result<()> {
        log(&format!("  the host is {host}"));
        let admin = self.log_in(choose_other(host));
        let all = self.workload.guests().map(|guest| guest.server.id.clone()).into_iter().chain([self.on_lan.clone()]);
        let affected: Vec<String> = all.filter(|id| Self::find_host(&admin, id) == Some(host)).collect();
        self.observer.avoided_host = Some(host);
        self.beacons.take_pauses();
        let start = Instant::now();
        begin(self.cluster);
        self.observer.hold(
            self.cluster,
            &[Cause::Problem { kind: "node-down", subject: format!("agent/{host}"), text: host }],
            Duration::ZERO,
        )?;
        self.observer.watch_until(self.cluster, "the failover", || {
            let has_left = |id: &String| {
                let shown = admin
                    .ask("GET", &format!("/compute/v2.1/servers/{id}"), None)
                    .map(|answer| answer.body)
                    .unwrap_or_default();
                shown["server"]["status"] == "ACTIVE" && shown["server"]["OS-EXT-SRV-ATTR:host"] != host
            };
            affected.iter().all(has_left)
        })?;
        let started = start.elapsed();
        self.observer.await_service(self.cluster)?;
        self.await_writes()?;
        let boots = self.beacons.list_boots(start);
        ensure!(
            boots.len() == affected.len(),
            "{} servers were on {host}, and these have booted: {boots:?}",
            affected.len()
        );
        let pause = self
            .beacons
            .take_pauses()
            .into_iter()
            .filter(|(name, _)| !boots.contains_key(name))
            .map(|(_, pause)| pause)
            .max()
            .unwrap_or_default();
        log(&format!(
            "  started elsewhere after {started:.0?}, and other servers' writes paused for {pause:.0?}; {TARGETS}"
        ));
        Ok(())
    }

    fn stop_control_plane(&mut self) -> anyhow::Result<()> {
        let units = "mainstay-agent mainstay-control mainstay-etcd";
        let start = Instant::now();
        HOSTS.into_iter().try_for_each(|host| self.run_on(host, &format!("systemctl stop {units}")).map(drop))?;
        harness::pause(CONTROL_OUTAGE);
        self.await_writes()?;
        HOSTS
            .into_iter()
            .try_for_each(|host| self.run_on(host, &format!("systemctl start --no-block {units}")).map(drop))?;
        self.await_recovery()?;
        let disturbed = self.observer.list_disturbed(start);
        ensure!(
            disturbed.is_empty() && self.beacons.list_boots(start).is_empty(),
            "the outage has disturbed {disturbed:?}"
        );
        Ok(())
    }

    fn replace_disk(&mut self, host: &str, other: &str) -> anyhow::Result<()> {
        self.cluster.site.host(host).break_disk();
        self.observer.hold(
            self.cluster,
            &["storage-disk-down", "storage-degraded"].map(Cause::Kind),
            Duration::ZERO,
        )?;
        let status = Status::query(self.cluster.site.host(other))?;
        let fix = status.find_command("storage-disk-down").with_context(|| format!("no fix is printed: {status}"))?;
        self.cluster.site.host_mut(host).insert_disk(POOL_DISK_BYTES);
        self.run_on(other, &format!("{fix} --yes")).map(drop)
    }

    fn lose_guest(&mut self, host: &str) -> anyhow::Result<()> {
        let id = self.on_lan.clone();
        self.run_on(host, "systemctl stop mainstay-agent")?;
        ensure!(self.cluster.kill_processes(&format_qemu_pattern(&id)) > 0, "the fault has missed");
        self.run_on(
            host,
            &format!("rm -r /var/lib/mainstay-node/agents/*/guests/{id}; systemctl start mainstay-agent"),
        )?;
        let admin = self.log_in(host);
        // Its agent may rebuild it from its log. Otherwise the printed command does.
        let start = Instant::now();
        poll("the server runs again", SETTLES_WITHIN, || {
            let status = Status::query(self.cluster.site.host(host)).map_err(|error| error.to_string())?;
            if status.find_command("server-lost") == Some(&format!("openstack server reboot --hard {id}")) {
                log("  running the printed hard reboot");
                post_when_ready(
                    &admin,
                    &format!("/compute/v2.1/servers/{id}/action"),
                    &json!({ "reboot": { "type": "HARD" } }),
                );
            }
            if self.beacons.list_boots(start).is_empty() { Err(status.to_string()) } else { Ok(()) }
        })?;
        Ok(())
    }

    fn reboot_all(&mut self, host: &'static str) -> anyhow::Result<()> {
        for name in HOSTS {
            self.cluster.site.host(name).write("#!/bin/sh\ndate >> /var/tmp/updates\n", "/etc/mainstay/update-hook");
            self.run_on(name, "chmod 755 /etc/mainstay/update-hook; rm -f /var/tmp/updates")?;
        }
        let start = Instant::now();
        let login = std::sync::Arc::clone(&self.workload.login);
        let address = self.workload.local.server.floating.clone();
        let session = std::thread::spawn(move || {
            login.run_within(REBOOTS_WITHIN, &address, "until rm /tmp/end 2> /dev/null; do date; sleep 1; done")
        });
        // As a unit: a child of this process would keep its host's namespace from ending.
        self.run_on(host, "rm -rf /var/lib/mainstay-reboot; systemd-run mainstay host reboot --all --yes")?;
        let mut rebooted = Vec::new();
        let result = poll("the reboots end", REBOOTS_WITHIN, || {
            rebooted.extend(HOSTS.into_iter().filter(|name| self.cluster.site.host_mut(name).complete_reboot()));
            self.cluster.site.host(host).run("cat /var/lib/mainstay-reboot/finished.json")
        })?;
        ensure!(
            rebooted.len() == HOSTS.len() && result.contains("\"failure\":null"),
            "{rebooted:?} have rebooted: {result}"
        );
        for name in HOSTS {
            ensure!(self.run_on(name, "wc -l < /var/tmp/updates")? == "1", "the hook of {name} has not run once");
        }
        ensure!(!session.is_finished(), "the SSH session has ended: {:?}", session.join());
        self.workload.login.run(&self.workload.local.server.floating, "touch /tmp/end").map_err(anyhow::Error::msg)?;
        session.join().expect("it does not panic").map_err(anyhow::Error::msg)?;
        ensure!(self.beacons.list_boots(start).is_empty(), "servers have restarted");
        self.observer.excuse_failures();
        Ok(())
    }

    fn replace_host(&mut self, host: &'static str) -> anyhow::Result<()> {
        let other = choose_other(host);
        self.fail_over(host, |cluster| cluster.cut_power(&[host]))?;
        self.run_on(other, &format!("mainstay host remove {host} --powered-off"))?;
        boot_successor(self.cluster, host, other)?;
        self.cluster.site.host_mut(host).insert_disk(POOL_DISK_BYTES);
        let line = self.run_on(other, &format!("mainstay host add {host}"))?;
        self.run_on(host, &line)?;
        self.run_on(other, "mainstay storage add-disk --yes")?;
        self.observer.avoided_host = None;
        Ok(())
    }
}
