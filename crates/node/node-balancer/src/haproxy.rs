//! The HAProxy processes of a balancer: one that serves, and older ones that drain their connections.
//!
//! There is no master process. A new configuration starts a new process on the listening sockets of the old one, which
//! is stopped only when the new one answers. So no connection is refused, and a rejected configuration changes nothing.
//! The cgroup lists the processes; the record names the serving one. A process that the record lacks, after a crash of
//! the agent, is drained.
//!
//! Draining ends HTTP/2 and keep-alive connections after their current requests. So the serving process itself replaces
//! the certificates of listeners, if nothing else has changed.

mod acl;
mod cli;
mod headers;
mod launch;
mod plan;
mod text;
mod tls;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use node_spec::balancer::{BalancerId, BalancerSpec, ListenerId, ListenerStats};
use qemu::{Context, Process, Result, failed, files, refused};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};

use self::cli::Cli;
use self::launch::{Launcher, StartOutcome};
use self::plan::Part;
pub(crate) use self::plan::Plan;
use crate::config::{Config, cgroup};
use crate::health::{CheckStates, enabled_members, haproxy_monitor, is_failed};
use crate::namespace::Namespace;

const RECORD: &str = "haproxy.json";
const STOP_SAMPLES_MAX: u32 = 20;
const KILL_TIMEOUT_SECONDS: u16 = 10;

type Counters = BTreeMap<ListenerId, ListenerStats>;
/// By listener: connections, bytes in, bytes out, request errors.
type StoredCounters = BTreeMap<String, [u64; 4]>;

#[derive(Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    /// The inode of the processes' namespace.
    namespace: u64,
    serving: Option<Serving>,
    /// The last counters of each process by pid, oldest process first.
    workers: Vec<(u32, StoredCounters)>,
    /// The counters of the processes that have ended.
    retired: StoredCounters,
}

/// The process that accepts connections.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Serving {
    pid: u32,
    /// The digest of its configuration.
    digest: u64,
    /// The digest of its listeners' certificates; `None`: they are unknown.
    certificates: Option<u64>,
    /// The number of its listening sockets.
    sockets: usize,
    /// Which of the two admin sockets it has: 0 or 1.
    admin: u8,
}

/// The reaction to TLS settings that HAProxy rejects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum InvalidTlsPolicy {
    /// The previous configuration continues to serve.
    Refuse,
    /// There is no previous configuration, as after a failover: the other listeners and pools are served.
    Omit,
}

struct Worker {
    process: Process,
    /// A stopping process accepts no connection to its admin socket, and does not exit while this one is open.
    cli: Option<Cli>,
    counters: Counters,
    is_stopping: bool,
}

impl Worker {
    fn new(process: Process, counters: Counters) -> Worker {
        Worker { process, cli: None, counters, is_stopping: false }
    }

    fn connections(&self) -> u64 {
        self.counters.values().fold(0, |sum, stats| sum.saturating_add(stats.active_connections))
    }

    /// Reads its counters, and returns whether it is known to accept connections. The admin connection is closed if it
    /// fails, or if the process has drained.
    fn sample(&mut self) -> std::io::Result<bool> {
        let Some(mut cli) = self.cli.take() else { return Ok(false) };
        self.counters.values_mut().for_each(|stats| stats.active_connections = 0);
        let (counters, is_accepting) = cli.counters()?;
        self.counters.extend(counters);
        if !self.is_stopping || is_accepting || self.connections() > 0 {
            self.cli = Some(cli);
        }
        Ok(is_accepting)
    }
}

/// The processes of one balancer.
pub(crate) struct Workers {
    launcher: Launcher,
    serving: Option<Serving>,
    /// Oldest first.
    workers: Vec<Worker>,
    retired: Counters,
    saved: Record,
}

impl Workers {
    /// Finds the balancer's processes. Those in an earlier namespace are killed.
    pub(crate) fn adopt(config: Arc<Config>, id: BalancerId, namespace: Arc<Namespace>) -> Result<Workers> {
        let saved: Record = files::read(&config.dir_of(id).join(RECORD))?.unwrap_or_default();
        if saved.namespace != namespace.inode() {
            kill_all(&config, id)?;
        }
        let mut running = processes(&config, id)?;
        let (mut workers, mut retired) = (Vec::new(), decode(&saved.retired));
        for (pid, counters) in &saved.workers {
            match running.remove(pid) {
                Some(process) => workers.push(Worker::new(process, decode(counters))),
                None => add(&mut retired, &decode(counters)),
            }
        }
        let serving = saved.serving.filter(|serving| workers.iter().any(|worker| worker.process.id() == serving.pid));
        let mut adopted = Workers { launcher: Launcher::new(config, id, namespace)?, serving, workers, retired, saved };
        adopted.save()?;
        Ok(adopted)
    }

    pub(crate) fn serving(&self) -> Option<&Process> {
        let pid = self.serving?.pid;
        self.workers.iter().map(|worker| &worker.process).find(|process| process.id() == pid)
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.workers.len() > usize::from(self.serving.is_some())
    }

    pub(crate) fn output_path(&self) -> PathBuf {
        self.launcher.output_path()
    }

    /// Ensures that exactly one process accepts connections, with this configuration; none if it is empty. Rules that
    /// HAProxy rejects are removed from `plan`: a new node has no earlier configuration to serve instead.
    pub(crate) fn serve(
        &mut self,
        spec: &BalancerSpec,
        plan: &mut Plan,
        states: &mut CheckStates,
        policy: InvalidTlsPolicy,
    ) -> Result<()> {
        self.refresh()?;
        if let Err(error) = self.replace_certificates(plan) {
            tracing::info!(balancer = %spec.id, %error, "a new HAProxy must load the certificates");
        }
        while !self.is_serving(plan) {
            // A process that does not respond is replaced all the same.
            let _unresponsive = self.read_health(spec, states);
            self.replace(spec, plan, states, policy)?;
        }
        self.retired.retain(|id, _| spec.listeners.iter().any(|listener| listener.id == *id));
        self.drain()
    }

    /// Reads the results of HAProxy's checks and its counters, and sends it the results of the agent's checks.
    pub(crate) fn exchange_health(&mut self, spec: &BalancerSpec, plan: &Plan, states: &mut CheckStates) -> Result<()> {
        // Later output means a later change.
        self.launcher.take_output();
        self.read_health(spec, states)?;
        let mut commands = Vec::new();
        for (backend, pool) in plan.pinged_backends(spec) {
            commands.extend(enabled_members(pool).map(|member| {
                let state = if is_failed(states, member) { "maint" } else { "ready" };
                format!("set server {backend}/{} state {state}", member.id)
            }));
        }
        self.with_cli(|cli| cli.run_all(&commands))?;
        self.sample_serving()
    }

    /// The counters of all present and past processes.
    pub(crate) fn stats(&mut self) -> Result<Counters> {
        self.refresh()?;
        self.drain()?;
        self.with_cli(Cli::ping)?;
        self.sample_serving()?;
        self.save()?;
        let mut sum = self.retired.clone();
        self.workers.iter().for_each(|worker| add(&mut sum, &worker.counters));
        Ok(sum)
    }

    fn serving_worker(&mut self) -> Option<&mut Worker> {
        let pid = self.serving?.pid;
        self.workers.iter_mut().find(|worker| worker.process.id() == pid)
    }

    fn sample_serving(&mut self) -> Result<()> {
        self.serving_worker()
            .map_or(Ok(()), |worker| worker.sample().map(drop))
            .context("cannot read HAProxy's statistics")
    }

    /// Runs `action` on the serving process, if any. An idle connection may have timed out, so a failure is retried.
    fn with_cli(&mut self, mut action: impl FnMut(&mut Cli) -> std::io::Result<()>) -> Result<()> {
        let Some(serving) = self.serving else { return Ok(()) };
        let open = self.serving_worker().and_then(|worker| worker.cli.take());
        let cli = match open.and_then(|mut cli| action(&mut cli).is_ok().then_some(cli)) {
            Some(cli) => Ok(cli),
            None => self.launcher.connect(serving.admin).and_then(|mut cli| action(&mut cli).map(|()| cli)),
        };
        let cli = cli.context("HAProxy does not respond")?;
        if let Some(worker) = self.serving_worker() {
            worker.cli = Some(cli);
        }
        Ok(())
    }

    fn read_health(&mut self, spec: &BalancerSpec, states: &mut CheckStates) -> Result<()> {
        self.with_cli(|cli| {
            for pool in spec.pools.iter().filter(|pool| haproxy_monitor(pool).is_some()) {
                let reported = cli.check_states(&plan::check_backend(pool.id))?;
                states.extend(enabled_members(pool).filter_map(|member| Some((member.id, *reported.get(&member.id)?))));
            }
            Ok(())
        })
    }

    fn is_serving(&self, plan: &Plan) -> bool {
        let certificates = Some(plan.tls_inputs.digest_certificates());
        self.serving.map(|serving| serving.digest) == plan.digest()
            && self.serving.is_none_or(|serving| serving.certificates == certificates)
    }

    /// Gives the serving process the certificates of `plan`, if it differs in nothing else.
    fn replace_certificates(&mut self, plan: &Plan) -> Result<()> {
        let outdated = self.serving.filter(|serving| Some(serving.digest) == plan.digest() && !self.is_serving(plan));
        let Some(serving) = outdated else { return Ok(()) };
        // After a failure or a crash it has a mixture, which matches no plan.
        self.serving = Some(Serving { certificates: None, ..serving });
        self.save()?;
        // All of them, in their order: among those for one name, HAProxy prefers the one that it has loaded first.
        for (fd, file) in plan.tls_inputs.list_certificates() {
            let pem = self.launcher.config.tls_files.read(self.launcher.id, file)?;
            self.with_cli(|cli| cli.replace_certificate(&tls::render_path(fd), &pem))?;
        }
        self.serving = Some(Serving { certificates: Some(plan.tls_inputs.digest_certificates()), ..serving });
        Ok(())
    }

    /// Starts a process for `plan`, and records it as the serving one; or removes an invalid part from `plan`.
    fn replace(
        &mut self,
        spec: &BalancerSpec,
        plan: &mut Plan,
        states: &CheckStates,
        policy: InvalidTlsPolicy,
    ) -> Result<()> {
        let Some(digest) = plan.digest() else {
            self.serving = None;
            return Ok(());
        };
        let admin = self.serving.map_or(0, |serving| serving.admin ^ 1);
        let previous = self.serving().zip(self.serving.map(|serving| serving.sockets));
        let started = self.launcher.start(plan, &plan.server_states(spec, states), admin, previous)?;
        let (process, mut cli) = match started {
            StartOutcome::Serving(process, cli) => (process, cli),
            StartOutcome::Invalid(part) => {
                if policy == InvalidTlsPolicy::Refuse && !matches!(part, Part::Rule(_)) {
                    return Err(refused!("{}", part.describe_rejection()));
                }
                tracing::warn!(balancer = %spec.id, ?part, "HAProxy has rejected a part; continuing without it");
                *plan = plan.without(spec, part);
                return Ok(());
            }
        };
        if let Some(old) = self.serving_worker().and_then(|worker| worker.cli.as_mut())
            && let Err(error) = plan.tables.iter().try_for_each(|table| old.copy_table(table, &mut cli))
        {
            tracing::warn!(balancer = %spec.id, %error, "session persistence was lost in a reload");
        }
        let certificates = Some(plan.tls_inputs.digest_certificates());
        self.serving = Some(Serving { pid: process.id(), digest, certificates, sockets: plan.sockets.len(), admin });
        self.workers.push(Worker { cli: Some(cli), ..Worker::new(process, Counters::new()) });
        Ok(())
    }

    /// Forgets the processes that have ended, and finds those that the record lacks.
    fn refresh(&mut self) -> Result<()> {
        for worker in self.workers.extract_if(.., |worker| worker.process.ends_within(0)) {
            let exit = worker.process.reap();
            if self.serving.take_if(|serving| serving.pid == worker.process.id()).is_some() {
                tracing::warn!(balancer = %self.launcher.id, ?exit, "HAProxy has ended unexpectedly");
            }
            add(&mut self.retired, &worker.counters);
        }
        self.retired.values_mut().for_each(|stats| stats.active_connections = 0);
        for (pid, process) in processes(&self.launcher.config, self.launcher.id)? {
            if self.workers.iter().all(|worker| worker.process.id() != pid) {
                self.workers.push(Worker::new(process, Counters::new()));
            }
        }
        Ok(())
    }

    /// Stops all processes but the serving one gracefully.
    fn drain(&mut self) -> Result<()> {
        let pids = self.workers.iter().map(|worker| worker.process.id());
        if self.serving != self.saved.serving || !pids.eq(self.saved.workers.iter().map(|(pid, _)| *pid)) {
            // The record must not name a stopping process as the serving one.
            self.save()?;
        }
        let serving = self.serving.map(|serving| serving.pid);
        let mut old: Vec<_> = self.workers.iter_mut().filter(|worker| Some(worker.process.id()) != serving).collect();
        for worker in &mut old {
            if !worker.is_stopping {
                worker.process.signal(Signal::USR1).context("cannot stop an old HAProxy")?;
                worker.is_stopping = true;
            }
            // The change is complete when the old process no longer accepts. It handles a signal within a few rounds.
            let _only_counters_are_lost = (0..STOP_SAMPLES_MAX).find(|_| !worker.sample().unwrap_or(false));
        }
        let excess = old.len().saturating_sub(self.launcher.config.draining_max);
        old.sort_by_key(|worker| worker.connections());
        old.iter().take(excess).try_for_each(|worker| kill(&worker.process))
    }

    fn save(&mut self) -> Result<()> {
        let record = Record {
            namespace: self.launcher.namespace.inode(),
            serving: self.serving,
            workers: self.workers.iter().map(|worker| (worker.process.id(), encode(&worker.counters))).collect(),
            retired: encode(&self.retired),
        };
        if record != self.saved {
            files::write(&self.launcher.dir.join(RECORD), &record).context("cannot record HAProxy's processes")?;
            self.saved = record;
        }
        Ok(())
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        for worker in &self.workers {
            worker.process.reap();
        }
    }
}

/// The processes in a balancer's cgroup.
fn processes(config: &Config, id: BalancerId) -> Result<BTreeMap<u32, Process>> {
    let list = || config.cgroups.processes(cgroup(id)).context("cannot list HAProxy's processes");
    let mut opened = BTreeMap::new();
    for pid in list()? {
        match Process::open(pid) {
            Err(error) if error.raw_os_error() == Some(rustix::io::Errno::SRCH.raw_os_error()) => {}
            process => drop(opened.insert(pid, process.context("cannot open a HAProxy process")?)),
        }
    }
    // A pid may have been reused before it was opened.
    let listed = list()?;
    opened.retain(|pid, _| listed.contains(pid));
    Ok(opened)
}

/// Kills all processes of a balancer, and waits for their end.
pub(crate) fn kill_all(config: &Config, id: BalancerId) -> Result<()> {
    processes(config, id)?.values().try_for_each(kill)
}

fn kill(process: &Process) -> Result<()> {
    process.kill().context("cannot kill HAProxy")?;
    if !process.ends_within(KILL_TIMEOUT_SECONDS) {
        return Err(failed!("HAProxy has not ended {KILL_TIMEOUT_SECONDS} s after SIGKILL"));
    }
    process.reap();
    Ok(())
}

fn add(sum: &mut Counters, more: &Counters) {
    for (listener, stats) in more {
        let total = sum.entry(*listener).or_default();
        *total = total.plus(*stats);
    }
}

fn encode(counters: &Counters) -> StoredCounters {
    let values = |it: &ListenerStats| [it.total_connections, it.bytes_in, it.bytes_out, it.request_errors];
    counters.iter().map(|(listener, stats)| (listener.to_string(), values(stats))).collect()
}

fn decode(stored: &StoredCounters) -> Counters {
    let stats = |[total_connections, bytes_in, bytes_out, request_errors]: [u64; 4]| ListenerStats {
        active_connections: 0,
        total_connections,
        bytes_in,
        bytes_out,
        request_errors,
    };
    stored.iter().filter_map(|(listener, values)| Some((listener.parse().ok()?, stats(*values)))).collect()
}
