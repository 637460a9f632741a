//! Compares the prober's results with `mainstay status`, and checks the invariants.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};

use super::cluster::Cluster;
use super::cpu_wait::CpuWaits;
use super::prober::Probe;
use super::status::{Cause, Status};
use super::workload::{Guest, Workload};

/// The longest time for which a probe may fail without an explanation.
pub(super) const UNEXPLAINED_MAX: Duration = Duration::from_secs(60);
/// A recovery that takes longer counts as stuck, even if `status` reports it.
const RECOVERS_WITHIN: Duration = Duration::from_secs(240);
/// Each query takes CPU time from the guests.
const STATUS_INTERVAL: Duration = Duration::from_secs(4);
const TICK: Duration = Duration::from_millis(250);

/// Prints a line with the seconds since the first one.
pub(super) fn log(text: &str) {
    static STARTED: LazyLock<Instant> = LazyLock::new(Instant::now);
    println!("{:7.1} {text}", STARTED.elapsed().as_secs_f64());
}

struct Target {
    name: &'static str,
    probe: Probe,
    /// The ids of the resources whose problems explain a failure.
    resources: Vec<String>,
    /// When `status` has last explained a failure. A guest still needs time to boot after that.
    explained_at: Instant,
    /// The guests of those resources when the probe last worked.
    working_guests: CpuWaits,
    /// The same when `status` last explained a failure.
    explained_guests: CpuWaits,
}

pub(super) struct Observer {
    /// The servers, the load balancer, and the paths between the servers.
    targets: Vec<Target>,
    /// Counts the queries, which go to the running hosts in turn.
    queries: usize,
    /// A host that is on, but frozen or cut off.
    pub(super) avoided_host: Option<&'static str>,
}

impl Observer {
    pub(super) fn start(workload: &Workload) -> Observer {
        let explained_at = Instant::now();
        let probe_server = |guest: &Guest| Target {
            name: guest.name,
            probe: Probe::start_ssh(&workload.login, guest),
            resources: vec![guest.server.id.clone(), guest.volume.clone(), workload.router.clone()],
            explained_at,
            working_guests: CpuWaits::read(std::slice::from_ref(&guest.server.id)),
            explained_guests: CpuWaits::default(),
        };
        let mut targets = Vec::from(workload.guests().map(probe_server));
        let members = targets.iter().flat_map(|target| target.resources.clone());
        let resources: Vec<String> = members.chain([workload.balancer.clone()]).collect();
        for (name, probe) in [("balancer", Probe::start_http(workload)), ("overlay", Probe::start_udp(workload))] {
            targets.push(Target {
                name,
                probe,
                resources: resources.clone(),
                explained_at,
                working_guests: CpuWaits::read(&resources),
                explained_guests: CpuWaits::default(),
            });
        }
        Observer { targets, queries: 0, avoided_host: None }
    }

    /// Waits until `status` names all `causes` of a fault that has just begun, and until the fault has lasted `duration`.
    pub(super) fn hold(&mut self, cluster: &Cluster, causes: &[Cause], duration: Duration) -> anyhow::Result<()> {
        let started = Instant::now();
        loop {
            harness::pause(STATUS_INTERVAL);
            let elapsed = started.elapsed();
            let status = self.check_status(cluster)?;
            match causes.iter().find(|cause| !status.names(cause)) {
                Some(cause) => {
                    ensure!(elapsed < UNEXPLAINED_MAX, "{cause:?} is not named after {elapsed:.0?}: {status}")
                }
                None if elapsed >= duration => break,
                None => {}
            }
        }
        log(&format!("  status names all {} causes", causes.len()));
        Ok(())
    }

    /// Checks the invariants until `is_done`.
    pub(super) fn watch_until(
        &mut self,
        cluster: &Cluster,
        event: &str,
        is_done: impl Fn() -> bool,
    ) -> anyhow::Result<()> {
        let started = Instant::now();
        let mut queried = started;
        while !is_done() {
            if queried.elapsed() >= STATUS_INTERVAL {
                let status = self.check_status(cluster)?;
                ensure!(started.elapsed() < RECOVERS_WITHIN, "{event} has not happened: {status}");
                queried = Instant::now();
            }
            harness::pause(TICK);
        }
        Ok(())
    }

    /// Waits until every probe has succeeded again.
    pub(super) fn await_service(&mut self, cluster: &Cluster) -> anyhow::Result<()> {
        let started = Instant::now();
        let mut queried = started;
        loop {
            let failures = self.list_failures(started);
            if failures.is_empty() {
                break;
            }
            if queried.elapsed() >= STATUS_INTERVAL {
                let status = self.check_status(cluster)?;
                ensure!(started.elapsed() < RECOVERS_WITHIN, "these probes do not recover: {failures:?}. {status}");
                queried = Instant::now();
            }
            harness::pause(TICK);
        }
        log(&format!("  everything serves after {:.0?}", started.elapsed()));
        Ok(())
    }

    /// The same, and until `status --check` passes.
    pub(super) fn await_recovery(&mut self, cluster: &Cluster) -> anyhow::Result<()> {
        let started = Instant::now();
        loop {
            self.await_service(cluster)?;
            let status = self.check_status(cluster)?;
            if status.is_healthy {
                return Ok(());
            }
            ensure!(started.elapsed() < RECOVERS_WITHIN, "everything serves, but {status}");
            harness::pause(STATUS_INTERVAL / 2);
        }
    }

    /// The time from `start` until each server has answered again.
    pub(super) fn measure_ssh_recovery(&self, start: Instant) -> Vec<(&'static str, Duration)> {
        let servers = &self.targets[..self.targets.len() - 2];
        servers
            .iter()
            .filter_map(|target| Some((target.name, target.probe.read().recovered_at?.duration_since(start))))
            .collect()
    }

    /// The probes of servers that have failed after `start`.
    pub(super) fn list_disturbed(&self, start: Instant) -> Vec<&'static str> {
        let has_failed = |target: &&Target| {
            let results = target.probe.read();
            results.failing_since.is_some() || results.recovered_at.is_some_and(|at| at > start)
        };
        self.targets[..self.targets.len() - 2].iter().filter(has_failed).map(|target| target.name).collect()
    }

    /// Excuses the failures so far: `status` cannot run while all hosts are off.
    pub(super) fn excuse_failures(&mut self) {
        for target in &mut self.targets {
            target.explained_at = Instant::now();
        }
    }

    /// Describes the probes that fail, or have not succeeded after `since`.
    fn list_failures(&self, since: Instant) -> Vec<String> {
        let describe = |target: &Target| {
            let results = target.probe.read();
            let serves = results.failing_since.is_none() && results.last_success.is_some_and(|at| at >= since);
            (!serves).then(|| format!("{}: {}", target.name, results.last_error))
        };
        self.targets.iter().filter_map(describe).collect()
    }

    /// Queries the status, and fails if a probe has lost data or has failed for too long without an explanation.
    fn check_status(&mut self, cluster: &Cluster) -> anyhow::Result<Status> {
        let mut running = cluster.list_running_hosts();
        running.retain(|host| Some(*host) != self.avoided_host);
        self.queries += 1;
        let host = running.iter().cycle().nth(self.queries).context("all hosts are off")?;
        let status = Status::query(cluster.site.host(host))?;
        // Without a quorum the cell cannot know the state of its resources.
        let explains_all =
            !cluster.has_quorum() && cluster.list_missing_members().iter().all(|cause| status.names(cause));
        for target in &mut self.targets {
            let name = target.name;
            let results = target.probe.read();
            if let Some(loss) = results.data_loss {
                bail!("the server `{name}` has lost data: {loss}");
            }
            let guests = CpuWaits::read(&target.resources);
            if explains_all || status.explains_any(&target.resources) {
                target.explained_at = Instant::now();
                target.explained_guests = guests.clone();
            }
            let Some(since) = results.failing_since else {
                target.working_guests = guests;
                continue;
            };
            let unexplained = since.max(target.explained_at).elapsed();
            let cpu_wait = guests.find_longest(&target.working_guests, &target.explained_guests);
            ensure!(
                unexplained < UNEXPLAINED_MAX + cpu_wait,
                "the probe `{name}` has failed for {unexplained:.0?} without a named cause ({}), and a restarted guest \
                 has waited {cpu_wait:.0?} for a CPU. On {host}, {status}",
                results.last_error
            );
            if unexplained >= UNEXPLAINED_MAX {
                log(&format!("  `{name}` has failed for {unexplained:.0?}, with {cpu_wait:.0?} of waiting for a CPU"));
            }
        }
        Ok(status)
    }
}
