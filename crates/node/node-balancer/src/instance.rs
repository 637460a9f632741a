//! Reconciles one balancer with its spec and the health of its members. Every call may block.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use node_spec::balancer::{BalancerHealth, BalancerSpec, BalancerStats, MemberId, Monitor, PoolId};
use qemu::{Context, Process, Result, files};
use serde::{Deserialize, Serialize};

use crate::checks::PoolChecks;
use crate::config::Config;
use crate::haproxy::{InvalidTlsPolicy, Plan, Workers};
use crate::health::{CheckState, CheckStates, active_monitor, agent_monitor, enabled_members, is_failed};
use crate::namespace::Namespace;
use crate::udp;

const RECORD: &str = "balancer.json";
/// How often HAProxy's counters are read, which bounds what its crash loses; and the same while old processes drain.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(30);
const DRAIN_INTERVAL: Duration = Duration::from_secs(2);

/// The state that the next agent needs, apart from that of the processes.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    /// The members that have failed the agent's checks.
    failed_members: Vec<String>,
    /// The namespace may have rules, and UDP flows.
    has_rules: bool,
    has_flows: bool,
}

/// The events after which [`Instance::maintain`] must be called again, and the checks to run until then.
pub(crate) struct Watchlist {
    /// The serving HAProxy, and the pipe of its output.
    pub(crate) process: Option<Process>,
    pub(crate) output: PathBuf,
    /// `None`: only a change of the spec or a check result matters.
    pub(crate) interval: Option<Duration>,
    /// HAProxy had crashed, or reconciling has failed.
    pub(crate) has_failed: bool,
    pub(crate) namespace: Arc<Namespace>,
    pub(crate) checks: BTreeMap<PoolId, PoolChecks>,
}

/// One balancer in one namespace.
pub(crate) struct Instance {
    dir: PathBuf,
    namespace: Arc<Namespace>,
    spec: Arc<BalancerSpec>,
    plan: Plan,
    workers: Workers,
    states: CheckStates,
    /// The rules that this process has applied last.
    rules: Option<udp::Ruleset>,
    record: Record,
    problem: Option<String>,
}

impl Instance {
    /// Adopts whatever runs, and makes it serve `spec`.
    pub(crate) fn open(config: Arc<Config>, namespace: Namespace, spec: Arc<BalancerSpec>) -> Result<Instance> {
        let (dir, namespace, plan) = (config.dir_of(spec.id), Arc::new(namespace), Plan::of(&spec));
        let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir);
        created.context("cannot create the load balancer's directory")?;
        let record: Record = files::read(&dir.join(RECORD))?.unwrap_or_default();
        let failed = record.failed_members.iter().filter_map(|member| member.parse::<MemberId>().ok());
        let states = failed.map(|member| (member, CheckState { is_failed: true, score: 0 })).collect();
        let workers = Workers::adopt(config, spec.id, Arc::clone(&namespace))?;
        let mut instance = Instance { dir, namespace, spec, plan, workers, states, rules: None, record, problem: None };
        instance.reconcile()?;
        Ok(instance)
    }

    pub(crate) fn is_in(&self, namespace: &Namespace) -> bool {
        self.namespace.inode() == namespace.inode()
    }

    /// Serves `spec`. If HAProxy does not start with it, the previous spec stays in force.
    pub(crate) fn apply(&mut self, spec: Arc<BalancerSpec>) -> Result<()> {
        if spec != self.spec {
            let mut plan = Plan::of(&spec);
            if let Err(error) = self.workers.serve(&spec, &mut plan, &mut self.states, InvalidTlsPolicy::Refuse) {
                // It may have replaced some of the certificates.
                let _retried_by_the_supervisor = self.reconcile();
                return Err(error);
            }
            (self.spec, self.plan) = (spec, plan);
        }
        self.reconcile()?;
        self.problem = None;
        Ok(())
    }

    /// Restarts a crashed HAProxy, and applies the results of checks.
    pub(crate) fn maintain(&mut self) -> Watchlist {
        let before = self.workers.serving().map(Process::id);
        let problem = self.reconcile().err().map(|error| error.to_string());
        if let Some(problem) = problem.as_ref().filter(|_| problem != self.problem) {
            tracing::warn!(balancer = %self.spec.id, problem, "a load balancer does not serve its spec");
        }
        self.problem = problem;
        let process = self.workers.serving().cloned();
        let interval = if self.problem.is_some() || self.workers.is_draining() {
            Some(DRAIN_INTERVAL)
        } else {
            process.is_some().then_some(SAMPLE_INTERVAL)
        };
        let checks = self.spec.pools.iter().filter_map(|pool| Some((pool.id, PoolChecks::of(&self.spec, pool)?)));
        Watchlist {
            has_failed: self.problem.is_some() || process.as_ref().map(Process::id) != before,
            process,
            output: self.workers.output_path(),
            interval,
            namespace: Arc::clone(&self.namespace),
            checks: checks.collect(),
        }
    }

    /// Counts the results of the agent's checks. Returns whether a member has failed or recovered.
    pub(crate) fn record_checks(&mut self, monitor: &Monitor, results: &[(MemberId, bool)]) -> bool {
        let mut has_changed = false;
        for (member, has_passed) in results {
            let state = self.states.entry(*member).or_default();
            let after = state.after(*has_passed, monitor);
            has_changed |= after.is_failed != state.is_failed;
            *state = after;
        }
        if has_changed {
            // Health is published after this call, and must not be ahead of the traffic.
            self.problem = self.reconcile().err().map(|error| error.to_string());
        }
        has_changed
    }

    pub(crate) fn health(&self) -> BalancerHealth {
        let failed = self.states.iter().filter(|(_, state)| state.is_failed).map(|(member, _)| *member);
        BalancerHealth {
            problem: self.problem.clone().or_else(|| self.plan.problem()),
            failed_members: failed.collect(),
        }
    }

    pub(crate) fn stats(&mut self) -> Result<BalancerStats> {
        let mut counted = self.workers.stats()?;
        counted.append(&mut udp::stats(&self.namespace, &self.spec)?);
        let listeners = self.spec.listeners.iter().map(|it| (it.id, counted.remove(&it.id).unwrap_or_default()));
        Ok(BalancerStats { listeners: listeners.collect() })
    }

    fn reconcile(&mut self) -> Result<()> {
        let monitored = self.spec.pools.iter().filter(|pool| active_monitor(pool).is_some());
        let monitored: BTreeSet<MemberId> = monitored.flat_map(enabled_members).map(|member| member.id).collect();
        self.states.retain(|member, _| monitored.contains(member));
        let served = self.workers.serve(&self.spec, &mut self.plan, &mut self.states, InvalidTlsPolicy::Omit);
        // UDP continues without a working HAProxy, but a spec that it has never accepted must change nothing.
        if self.rules.is_none() {
            served.clone()?;
        }
        let observed = served.and_then(|()| self.workers.exchange_health(&self.spec, &self.plan, &mut self.states));
        self.apply_rules()?;
        observed
    }

    fn apply_rules(&mut self) -> Result<()> {
        let rules = udp::Ruleset::of(&self.spec, &self.states);
        let checked = self.spec.pools.iter().filter(|pool| agent_monitor(pool).is_some()).flat_map(enabled_members);
        let failed = checked.filter(|member| is_failed(&self.states, member));
        let record = Record {
            failed_members: failed.map(|member| member.id.to_string()).collect(),
            has_rules: self.record.has_rules || rules.is_needed(),
            has_flows: self.record.has_flows || rules.has_listeners(),
        };
        if record != self.record {
            files::write(&self.dir.join(RECORD), &record).context("cannot write the load balancer's record")?;
            self.record = record;
        }
        if self.record.has_rules && self.rules.as_ref() != Some(&rules) {
            // After a failure, the rules are unknown.
            self.rules = None;
            rules.apply(&self.namespace, self.record.has_flows)?;
        }
        self.rules = Some(rules);
        Ok(())
    }
}
