//! The faults, and the causes that `status` must name while each of them lasts.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::ValueEnum;
use harness::SeededRng;
use serde_json::{Value, json};

use super::cluster::{BRIDGE, Cluster, HOSTS};
use super::host_faults::HostFaults;
use super::observer::{Observer, UNEXPLAINED_MAX, log};
use super::status::{Cause, Status};
use super::workload::{Guest, Workload, post_when_ready};

/// The target for the time from the last host's boot to SSH. It is not asserted, since it depends on the machine's load.
const SSH_TARGET: Duration = Duration::from_secs(60);
/// The longest pause before a host returns, in seconds.
const DELAY_MAX: usize = 8;
const CRASHES_OF_A_LOOP: usize = 3;
const QEMU: &str = "/usr/bin/qemu-system-x86_64";
const HAPROXY: &str = "/usr/sbin/haproxy";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Fault {
    /// All hosts lose power, and return within seconds.
    PowerLoss,
    /// The same, but each host waits until `status` misses it, and the last one is a minute late.
    LateHost,
    /// One host loses power.
    CutOne,
    /// Two hosts lose power.
    CutTwo,
    /// A host boots while Ceph is unreachable.
    LateCeph,
    /// A host reboots in order.
    Reboot,
    /// `mainstay shutdown` powers all hosts off.
    Shutdown,
    /// A guest's QEMU is killed.
    KillQemu,
    /// A guest's QEMU is killed until that counts as a crash loop.
    CrashLoop,
    /// The process that exports a volume is killed.
    KillExporter,
    /// The load balancer's HAProxy is killed.
    KillHaproxy,
    /// Agents are killed, and systemd restarts them.
    KillAgent,
    /// A guest's QEMU is killed while its agent is stopped.
    StopAgent,
    /// The bridge of the tenant's network is removed on some hosts.
    TenantBridge,
    /// The bridge of the physical network is missing for a while: on some hosts, and then on all.
    PhysicalBridge,
    /// That bridge is removed and created again at once.
    ReplaceBridge,
    /// A switch port drops large frames.
    NarrowSwitch,
    /// A host's firewall drops WireGuard.
    ClosedTunnelPort,
    /// A host's firewall drops the traffic to its exported volume.
    ClosedExportPort,
    /// A host's forward chain drops the packets on its bridge, as beside Docker.
    FilteredBridge,
    /// Hosts flush their rulesets while their agents are stopped.
    FlushRuleset,
    /// Two followers of etcd cannot connect.
    EtcdLink,
    /// Two hosts get new addresses, and the third one's etcd member stops.
    NewAddresses,
    /// An unprivileged process fills a host's disk.
    FullDisk,
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.to_possible_value().expect("no variant is skipped").get_name())
    }
}

/// Draws rounds that have each of the `selected` faults once. The first of them begins the schedule.
pub(super) fn draw_schedule<F: ValueEnum + Copy>(
    rng: &mut SeededRng,
    selected: &[String],
    count: usize,
) -> anyhow::Result<Vec<F>> {
    let selected: Vec<F> =
        selected.iter().map(|name| F::from_str(name, true)).collect::<Result<_, _>>().map_err(anyhow::Error::msg)?;
    let faults = if selected.is_empty() { F::value_variants() } else { &selected };
    let mut schedule = vec![faults[0]];
    schedule.extend(shuffle(rng, &faults[1..]));
    while schedule.len() < count {
        schedule.extend(shuffle(rng, faults));
    }
    schedule.truncate(count);
    Ok(schedule)
}

pub(super) fn shuffle<T: Copy>(rng: &mut SeededRng, items: &[T]) -> Vec<T> {
    let mut rest = items.to_vec();
    items.iter().map(|_| rest.swap_remove(rng.below(rest.len()))).collect()
}

pub(super) struct Injector<'a> {
    cluster: &'a mut Cluster,
    workload: &'a Workload,
    observer: Observer,
    rng: SeededRng,
    /// Guests are killed in turn, because repeated crashes delay a server's restart.
    next_victim: usize,
    /// For each power loss of all hosts, the time from the last boot until all servers have answered.
    boot_times: Vec<Duration>,
}

impl<'a> Injector<'a> {
    pub(super) fn new(
        cluster: &'a mut Cluster,
        workload: &'a Workload,
        observer: Observer,
        mut rng: SeededRng,
    ) -> Injector<'a> {
        let next_victim = rng.below(HOSTS.len());
        Injector { cluster, workload, observer, rng, next_victim, boot_times: Vec::new() }
    }

    /// Injects a fault, ends it, and waits for the recovery.
    pub(super) fn run_outage(&mut self, fault: Fault) -> anyhow::Result<()> {
        self.inject(fault)?;
        let ended = Instant::now();
        self.observer.await_recovery(self.cluster)?;
        if matches!(fault, Fault::PowerLoss | Fault::LateHost | Fault::Shutdown) {
            let times = self.observer.measure_ssh_recovery(ended);
            log(&format!("  from the last boot to SSH: {times:.0?}"));
            self.boot_times.extend(times.into_iter().map(|(_, time)| time).max());
        }
        Ok(())
    }

    /// Stops the probes, and prints the measured times.
    pub(super) fn finish(self) {
        if !self.boot_times.is_empty() {
            println!(
                "from the last host's boot to SSH on all servers: {:.0?}; the target is {SSH_TARGET:?}",
                self.boot_times
            );
        }
    }

    fn inject(&mut self, fault: Fault) -> anyhow::Result<()> {
        let workload = self.workload;
        let hosts = shuffle(&mut self.rng, &HOSTS);
        let subset = &hosts[..=self.rng.below(hosts.len())];
        match fault {
            Fault::PowerLoss => self.cycle_power(&hosts),
            Fault::LateHost => self.cut_and_hold(&hosts, UNEXPLAINED_MAX)?,
            Fault::CutOne => self.cut_and_hold(&hosts[..1], Duration::ZERO)?,
            Fault::CutTwo => self.cut_and_hold(&hosts[..2], Duration::ZERO)?,
            Fault::LateCeph => self.boot_without_ceph()?,
            Fault::Reboot => {
                self.cluster.shut_down(hosts[0]);
                self.power_on(hosts[0]);
            }
            Fault::Shutdown => {
                self.run_on(&subset[subset.len() - 1..], "mainstay shutdown --yes")?;
                self.cluster.await_power_off();
                for host in &hosts {
                    self.power_on(host);
                }
            }
            Fault::KillQemu => {
                let guest = self.choose_victim();
                self.kill(&format_qemu_pattern(&guest.server.id))?;
            }
            Fault::CrashLoop => self.crash_repeatedly()?,
            Fault::KillExporter => {
                let cause = Cause::Problem {
                    kind: "volume-export-failing",
                    subject: format!("agent/{}", workload.local.host),
                    text: "volume",
                };
                self.kill_twice(&format_qemu_pattern(&workload.remote.volume), QEMU, cause)?;
                self.run_on(&HOSTS, &format!("chmod a+x {QEMU}"))?;
            }
            Fault::KillHaproxy => {
                let cause = Cause::Problem { kind: "balancer-down", subject: workload.balancer.clone(), text: "shop" };
                self.kill_twice("^[^ ]*haproxy ", HAPROXY, cause)?;
                self.fail_balancer_over()?;
            }
            Fault::KillAgent => self.run_on(subset, "systemctl kill --kill-whom=main --signal=KILL mainstay-agent")?,
            Fault::StopAgent => {
                let guest = self.choose_victim();
                self.run_on(&[guest.host], "systemctl stop mainstay-agent")?;
                self.kill(&format_qemu_pattern(&guest.server.id))?;
                self.observer.hold(self.cluster, &expect_node_down(guest), Duration::ZERO)?;
                self.on_hosts().run_printed_fix("server-down", guest.host)?;
            }
            Fault::TenantBridge => {
                self.run_on(subset, &format!("cd /run/netns; ip -n ms-*{} link delete br0", workload.network))?;
            }
            Fault::PhysicalBridge => {
                self.remove_physical_bridges(&hosts[..subset.len().min(HOSTS.len() - 1)])?;
                self.observer.await_recovery(self.cluster)?;
                self.remove_physical_bridges(&hosts)?;
            }
            Fault::ReplaceBridge => {
                for host in subset {
                    self.run_on(&[host], &format!("ifdown {BRIDGE}; ifup {BRIDGE}"))?;
                }
            }
            Fault::NarrowSwitch => self.on_hosts().narrow_switch_port(hosts[0], hosts[1])?,
            Fault::ClosedTunnelPort => self.on_hosts().close_tunnel_port(hosts[0], hosts[1])?,
            Fault::ClosedExportPort => self.on_hosts().close_export_port(workload)?,
            Fault::FilteredBridge => self.on_hosts().filter_bridge(hosts[0])?,
            Fault::FlushRuleset => self.on_hosts().flush_rulesets(subset)?,
            Fault::EtcdLink => self.on_hosts().separate_followers()?,
            Fault::NewAddresses => self.on_hosts().change_addresses(&HOSTS[1..], HOSTS[0])?,
            Fault::FullDisk => self.on_hosts().fill_disk(hosts[0])?,
        }
        Ok(())
    }

    fn on_hosts(&mut self) -> HostFaults<'_> {
        HostFaults { cluster: self.cluster, observer: &mut self.observer }
    }

    fn cycle_power(&mut self, hosts: &[&str]) {
        self.cluster.cut_power(hosts);
        for host in hosts {
            self.power_on(host);
        }
    }

    /// Cuts `hosts`, and returns each once `status` has explained the state. The last waits at least for `last_delay`.
    fn cut_and_hold(&mut self, hosts: &[&str], last_delay: Duration) -> anyhow::Result<()> {
        log(&format!("  cutting {hosts:?}"));
        self.cluster.cut_power(hosts);
        for host in hosts {
            let mut causes = self.cluster.list_missing_members();
            if self.cluster.has_quorum() {
                let guests = self.workload.guests().into_iter().filter(|guest| guest.host == *host);
                causes.extend(guests.flat_map(expect_node_down));
                let exporter = self.workload.local.host;
                if *host == exporter {
                    causes.push(Cause::Problem {
                        kind: "volume-down",
                        subject: self.workload.remote.volume.clone(),
                        text: exporter,
                    });
                }
                self.observer.hold(self.cluster, &causes, last_delay)?;
            } else if causes.len() < HOSTS.len() {
                self.observer.hold(self.cluster, &causes, Duration::ZERO)?;
            }
            self.power_on(host);
        }
        Ok(())
    }

    fn boot_without_ceph(&mut self) -> anyhow::Result<()> {
        let guest = &self.workload.ceph;
        self.cluster.set_ceph_reachable(false)?;
        self.cycle_power(&[guest.host]);
        let cause = Cause::Problem { kind: "server-down", subject: guest.server.id.clone(), text: harness::ceph::POOL };
        self.observer.hold(self.cluster, &[cause], Duration::ZERO)?;
        self.cluster.set_ceph_reachable(true)
    }

    fn remove_physical_bridges(&mut self, hosts: &[&str]) -> anyhow::Result<()> {
        hosts.iter().for_each(|host| self.cluster.remove_bridge(host));
        let expect_missing =
            |host| Cause::Problem { kind: "physical-network-missing", subject: format!("agent/{host}"), text: BRIDGE };
        let mut causes: Vec<Cause> = hosts.iter().map(expect_missing).collect();
        // Otherwise a remaining host forwards the traffic of the others.
        if hosts.len() == HOSTS.len() {
            causes.push(Cause::Problem { kind: "router-down", subject: self.workload.router.clone(), text: "lan" });
        }
        self.observer.hold(self.cluster, &causes, Duration::ZERO)?;
        if hosts.len() < HOSTS.len() {
            self.observer.await_service(self.cluster)?;
        }
        for host in hosts {
            self.cluster.add_bridge(host);
        }
        Ok(())
    }

    /// Boots a host after a random delay.
    fn power_on(&mut self, host: &str) {
        harness::pause(Duration::from_secs(self.rng.below(DELAY_MAX + 1) as u64));
        if self.cluster.list_running_hosts().is_empty() {
            self.observer.excuse_failures();
        }
        log(&format!("  {host} boots"));
        self.cluster.power_on(host);
    }

    fn choose_victim(&mut self) -> &'a Guest {
        let guests = self.workload.guests();
        self.next_victim += 1;
        let guest = guests[self.next_victim % guests.len()];
        log(&format!("  the server is `{}`", guest.name));
        guest
    }

    /// The printed fix ends the report.
    fn crash_repeatedly(&mut self) -> anyhow::Result<()> {
        let guest = self.choose_victim();
        let id = &guest.server.id;
        for _ in 0..CRASHES_OF_A_LOOP {
            self.observer.await_service(self.cluster)?;
            self.kill(&format_qemu_pattern(id))?;
        }
        let cause = Cause::Problem { kind: "server-crash-loop", subject: id.clone(), text: guest.host };
        self.observer.hold(self.cluster, &[cause], Duration::ZERO)?;
        let status = Status::query(self.cluster.site.host(guest.host))?;
        ensure!(status.find_command("server-crash-loop") == Some(&format!("openstack server stop {id}")), "{status}");
        let admin = self.cluster.site.log_in_as_admin(HOSTS[0], self.cluster.dir.path());
        let action = format!("/compute/v2.1/servers/{id}/action");
        post_when_ready(&admin, &action, &json!({ "os-stop": null }));
        admin.reaches(id, "SHUTOFF");
        // The server was off at its tenant's request.
        self.observer.excuse_failures();
        post_when_ready(&admin, &action, &json!({ "os-start": null }));
        Ok(())
    }

    /// Kills a process that the agent restarts, and then again while its `program` cannot start. The caller repairs that.
    fn kill_twice(&mut self, pattern: &str, program: &str, cause: Cause) -> anyhow::Result<()> {
        self.kill(pattern)?;
        self.observer.await_recovery(self.cluster)?;
        self.run_on(&HOSTS, &format!("chmod a-x {program}"))?;
        self.kill(pattern)?;
        self.observer.hold(self.cluster, &[cause], Duration::ZERO)
    }

    /// Repairs all nodes but the load balancer's, and runs the printed fix.
    fn fail_balancer_over(&mut self) -> anyhow::Result<()> {
        let id = &self.workload.balancer;
        let first = self.cluster.site.host(HOSTS[0]);
        let status = Status::query(first)?;
        let fix = format!("openstack loadbalancer failover {id}");
        ensure!(status.find_command("balancer-down") == Some(&fix), "{status}");
        let explained: Value = serde_json::from_str(&first.must(&format!("mainstay why {id} --json")))?;
        let others: Vec<&str> = HOSTS.into_iter().filter(|host| explained["node"] != *host).collect();
        ensure!(others.len() < HOSTS.len(), "the load balancer has no node: {explained}");
        self.run_on(&others, &format!("chmod a+x {HAPROXY}"))?;
        let admin = self.cluster.site.log_in_as_admin(HOSTS[0], self.cluster.dir.path());
        let path = format!("/load-balancer/v2/lbaas/loadbalancers/{id}/failover");
        admin.ask("PUT", &path, None).map_err(anyhow::Error::msg)?.is(202);
        self.observer.await_service(self.cluster)?;
        self.run_on(&HOSTS, &format!("chmod a+x {HAPROXY}"))
    }

    fn kill(&self, pattern: &str) -> anyhow::Result<()> {
        ensure!(self.cluster.kill_processes(pattern) > 0, "the fault has missed: no process matches {pattern}");
        Ok(())
    }

    fn run_on(&self, hosts: &[&str], script: &str) -> anyhow::Result<()> {
        for host in hosts {
            log(&format!("  {host}: {script}"));
            self.cluster.site.host(host).run(script).map_err(anyhow::Error::msg)?;
        }
        Ok(())
    }
}

fn expect_node_down(guest: &Guest) -> [Cause; 2] {
    [
        Cause::Problem { kind: "node-down", subject: format!("agent/{}", guest.host), text: guest.host },
        Cause::Problem { kind: "server-down", subject: guest.server.id.clone(), text: guest.host },
    ]
}

/// Matches the QEMU of a server, or the exporter of a volume.
pub(super) fn format_qemu_pattern(id: &str) -> String {
    format!("^[^ ]*qemu-system.* guest={id}-")
}
