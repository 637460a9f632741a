//! Fences the hosts that have been silent for `node.fence_seconds`, on this process's monotonic clock.
//!
//! Liveness stops watching an agent that has died, so its host is probed from here. An agent that was stopped on purpose,
//! or has not been seen since a cold start, belongs to a host that is probably booting, and is left alone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use config::{Settings, keys};
use coordinator::record::running;
use futures_util::future::join_all;
use migration::{Migrations, NODE_FENCE, on_node};
use names::{Directory, Status};
use parking_lot::Mutex;
use pki::Role;
use placement::Node;
use rpc::{Probe, Prober};
use servers::Fence;
use servers::recovery::shutdown::is_shut_down;
use telemetry::problems::ProblemKind;
use telemetry::{Cx, Ring};
use world::Mono;

use super::programs::FencePrograms;

/// Polling interval while an agent has failed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How many servers of an automatically fenced node are evacuated concurrently.
const CONCURRENT_EVACUATIONS: u32 = 8;
/// This many hosts do not fail independently, even in a large cell.
const MANY_NODES: usize = 5;
const NODES_NAMED_MAX: usize = 10;

/// The parts of a coordinator that automatic fencing uses.
pub struct AutomaticFencing {
    /// The fence devices.
    pub programs: FencePrograms,
    /// Accepts fences.
    pub migrations: Migrations,
    /// The spans of the process.
    pub ring: Arc<Ring>,
    /// The cell's processes.
    pub directory: Arc<Directory>,
    /// The configuration.
    pub settings: Arc<Settings>,
    /// Probes the hosts of dead agents.
    pub prober: Arc<dyn Prober>,
}

/// Whether so many nodes are unreachable that the network is the likely cause.
pub(crate) fn is_network_suspected(unreachable: usize, alive: usize) -> bool {
    let exceeds_a_third = unreachable >= 2 && unreachable * 2 > alive;
    unreachable > alive || exceeds_a_third || unreachable >= MANY_NODES
}

/// Since when each host has been silent while the network was not suspected.
#[derive(Default)]
struct SilenceTimers(BTreeMap<String, Mono>);

impl SilenceTimers {
    fn update(&mut self, silent: &[String], alive: usize, now: Mono) {
        // As the network recovers, the last nodes to reconnect get the whole span again.
        let timed = if is_network_suspected(silent.len(), alive) { &[] } else { silent };
        self.0 = timed.iter().map(|node| (node.clone(), self.0.get(node).copied().unwrap_or(now))).collect();
    }

    fn find_overdue(&self, span: Duration, now: Mono) -> Vec<&str> {
        self.0
            .iter()
            .filter(|(_, since)| !span.is_zero() && now.since(**since) >= span)
            .map(|(node, _)| node.as_str())
            .collect()
    }
}

impl AutomaticFencing {
    /// Runs it for the lifetime of the process, which reports its suspension in `health`.
    pub fn start(self, health: &rpc::Health) {
        let suspension = Arc::new(Mutex::new(None));
        let reported = Arc::clone(&suspension);
        health.add_problem_source(ProblemKind::FencingSuspended, move || Vec::from_iter(reported.lock().clone()));
        self.ring.world().clone().spawn("fences", self.run(suspension));
    }

    async fn run(self, suspension: Arc<Mutex<Option<String>>>) {
        let world = self.ring.world();
        // They outlast their listings.
        let mut failed = BTreeSet::new();
        let mut timers = SilenceTimers::default();
        loop {
            let seen = self.directory.changes();
            let mut alive = 0;
            for agent in self.directory.of(Role::Agent) {
                alive += usize::from(agent.status == Status::Alive);
                match agent.status {
                    Status::Unreachable { .. } | Status::Dead { .. } => failed.insert(agent.identity.name.clone()),
                    Status::Alive | Status::Suspected { .. } | Status::Left { .. } => {
                        failed.remove(&agent.identity.name)
                    }
                };
            }
            let nodes: Vec<Node> = failed.iter().filter_map(|name| self.find_unfenced(name)).collect();
            let verdicts = join_all(nodes.iter().map(|node| self.is_silent(node))).await;
            let silent: Vec<String> = nodes
                .iter()
                .zip(verdicts)
                .filter(|(_, is_silent)| *is_silent)
                .map(|(node, _)| node.name.clone())
                .collect();
            timers.update(&silent, alive, world.now());
            let span = self.settings.get(&keys::FENCE_SPAN);
            *suspension.lock() = self.describe_suspension(&silent, alive).filter(|_| !span.is_zero());
            for name in timers.find_overdue(span, world.now()) {
                self.fence(name).await;
            }
            world.sleep(POLL_INTERVAL).await;
            if nodes.is_empty() {
                self.directory.changed(seen).await;
            }
        }
    }

    fn find_unfenced(&self, name: &str) -> Option<Node> {
        self.migrations.view().peek(|reader| {
            let node = reader.get::<Node>(name).ok()??.0;
            (!node.is_retired() && matches!(Fence::of(reader, name), Ok(None)) && !is_shut_down(reader, &node))
                .then_some(node)
        })
    }

    async fn is_silent(&self, node: &Node) -> bool {
        let listing = self.directory.get(Role::Agent, &node.name);
        listing.is_some_and(|listing| matches!(listing.status, Status::Unreachable { .. }))
            || matches!(self.prober.probe(&node.endpoint, PROBE_TIMEOUT).await, Probe::Silent)
    }

    fn describe_suspension(&self, silent: &[String], alive: usize) -> Option<String> {
        let is_relevant = silent.len() > 1 || silent.iter().any(|node| self.programs.has(node));
        (is_relevant && is_network_suspected(silent.len(), alive)).then(|| {
            format!(
                "{} nodes are unreachable and {alive} are up, so the network is suspected, and none is fenced automatically: {}. \
                 Check the network and the power. For a host that is lost, run `mainstay node fence NODE`",
                silent.len(),
                silent[..silent.len().min(NODES_NAMED_MAX)].join(", ")
            )
        })
    }

    async fn fence(&self, node: &str) {
        let is_running = self.migrations.view().peek(|reader| running(reader, &on_node(NODE_FENCE, node)).is_some());
        // The probes of other hosts take time.
        let is_back = self.directory.get(Role::Agent, node).is_some_and(|listing| listing.status == Status::Alive);
        if is_running || is_back || !self.programs.has(node) {
            return;
        }
        tracing::warn!(node, "fencing an unreachable node");
        let cx = Cx::root(&self.ring, None, self.ring.world().now() + REQUEST_TIMEOUT);
        let origin = world::origin::Origin::background("fence", format!("the node {node} is unreachable"));
        let fence = self.migrations.fence(&cx, node, None, (false, CONCURRENT_EVACUATIONS));
        if let Err(error) = world::origin::scope(origin, fence).await {
            tracing::warn!(node, %error, "the fence request failed; retrying");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_unreachable_nodes_point_to_the_network() {
        for (unreachable, alive) in [(1, 0), (2, 1), (2, 3), (5, 495)] {
            assert!(is_network_suspected(unreachable, alive), "{unreachable} beside {alive}");
        }
        for (unreachable, alive) in [(0, 0), (1, 1), (2, 4), (4, 496)] {
            assert!(!is_network_suspected(unreachable, alive), "{unreachable} beside {alive}");
        }
    }

    #[test]
    fn span_begins_again_after_a_suspicion() {
        world_sim::run(async {
            let start = world_sim::world().now();
            let minute = Duration::from_secs(60);
            let both = ["a".to_owned(), "b".to_owned()];
            let mut timers = SilenceTimers::default();
            timers.update(&both, 1, start);
            timers.update(&both[..1], 2, start + minute);
            assert_eq!(timers.find_overdue(minute, start + minute), [""; 0]);
            timers.update(&both[..1], 2, start + minute * 2);
            assert_eq!(timers.find_overdue(minute, start + minute * 2), ["a"]);
            assert_eq!(timers.find_overdue(Duration::ZERO, start + minute * 2), [""; 0]);
        });
    }
}
