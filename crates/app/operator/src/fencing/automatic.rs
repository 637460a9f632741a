//! Fences the hosts that have been silent for `node.fence_seconds`, on this process's monotonic clock. A host with a lease
//! and without a fence device is isolated instead, after `node.isolation_seconds`.
//!
//! The [`evidence`] must hold for that whole time, also if the agent died first. An agent that was stopped on purpose,
//! or has not been seen since a cold start, belongs to a host that is probably booting, and is left alone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use config::{Settings, keys};
use coordinator::record::running;
use futures_util::future::join_all;
use migration::{Migrations, NODE_FENCE, isolation, on_node};
use names::{Cause, Directory, Status};
use parking_lot::Mutex;
use pki::{Identity, Role};
use placement::Node;
use rpc::{Peers, Prober};
use servers::Fence;
use servers::recovery::shutdown::is_shut_down;
use store::CompleteView;
use telemetry::problems::ProblemKind;
use telemetry::{Cx, Ring};
use world::Mono;

use super::evidence::{self, HostState, Objection};
use super::programs::FencePrograms;

/// Polling interval while an agent has failed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How many servers of an automatically fenced node are evacuated concurrently.
const CONCURRENT_EVACUATIONS: u32 = 8;
/// This many hosts do not fail independently, even in a large cell.
const MANY_NODES: usize = 5;
const NODES_NAMED_MAX: usize = 10;

/// The parts of a coordinator that automatic fencing uses.
pub struct AutomaticFencing {
    /// The records of the cell.
    pub view: CompleteView,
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
    /// Probes the hosts of failed agents.
    pub prober: Arc<dyn Prober>,
    /// Channels to the other control processes.
    pub peers: Arc<dyn Peers>,
    /// The identity of this process.
    pub own: Identity,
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

    fn reset(&mut self, node: &str) {
        self.0.remove(node);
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
    /// Runs it for the lifetime of the process, which reports in `health` why a node is not fenced.
    pub fn start(self, health: &rpc::Health) {
        let problems = Arc::new(Mutex::new(Vec::new()));
        let reported = Arc::clone(&problems);
        health.add_mixed_problem_source(move || reported.lock().clone());
        self.ring.world().clone().spawn("fences", self.run(problems));
    }

    async fn run(self, reported: Arc<Mutex<Vec<(ProblemKind, String)>>>) {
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
                    // A frozen host's kernel answers, so liveness never gives its agent up.
                    Status::Suspected { cause: Cause::Silent, .. } if self.isolates(&agent.identity.name) => {
                        failed.insert(agent.identity.name.clone())
                    }
                    Status::Alive | Status::Suspected { .. } | Status::Left { .. } => {
                        failed.remove(&agent.identity.name)
                    }
                };
            }
            let mut nodes: Vec<Node> = failed.iter().filter_map(|name| self.find_unfenced(name)).collect();
            let is_isolated = |node: &mut Node| {
                matches!(self.view.peek(|reader| Fence::or_isolation_of(reader, &node.name)), Ok(Some(_)))
                    && !self.programs.has(&node.name)
            };
            let isolated: Vec<Node> = nodes.extract_if(.., is_isolated).collect();
            let has_isolated = !isolated.is_empty();
            let states = join_all(nodes.iter().map(|node| self.probe(node))).await;
            let probed: Vec<(&Node, HostState)> = nodes.iter().zip(states).collect();
            let silent: Vec<String> =
                probed.iter().filter(|(_, state)| state.has_failed()).map(|(node, _)| node.name.clone()).collect();
            timers.update(&silent, alive, world.now());
            let mut problems = Vec::from_iter(
                self.describe_suspension(&silent, alive).map(|text| (ProblemKind::FencingSuspended, text)),
            );
            // Otherwise no timer runs. This also limits the number of questions to the witnesses.
            if !is_network_suspected(silent.len(), alive) {
                for (node, state) in probed {
                    let Err(objection) = self.confirm(node, state).await else { continue };
                    timers.reset(&node.name);
                    let text = format!("{} is unreachable from here, but is not fenced: {objection}", node.name);
                    problems.push((ProblemKind::FenceWithheld, text));
                }
            }
            // To a restored copy, the original's healthy nodes look silent.
            let is_original = self.settings.get(&keys::REPLACES_ORIGINAL);
            let span = if is_original { self.settings.get(&keys::FENCE_SPAN) } else { Duration::ZERO };
            *reported.lock() = if span.is_zero() { Vec::new() } else { problems };
            for name in timers.find_overdue(span, world.now()) {
                self.fence(name).await;
            }
            let isolation_span = if span.is_zero() { span } else { self.settings.get(&keys::ISOLATION_SPAN) };
            // A server that was busy may have become ready while its node is isolated.
            let isolated = isolated.iter().map(|node| node.name.as_str()).filter(|_| !isolation_span.is_zero());
            for name in timers.find_overdue(isolation_span, world.now()).into_iter().chain(isolated) {
                self.isolate(name).await;
            }
            world.sleep(POLL_INTERVAL).await;
            if nodes.is_empty() && !has_isolated {
                self.directory.changed(seen).await;
            }
        }
    }

    fn find_unfenced(&self, name: &str) -> Option<Node> {
        self.view.peek(|reader| {
            let node = reader.get::<Node>(name).ok()??.0;
            (!node.is_retired() && matches!(Fence::of(reader, name), Ok(None)) && !is_shut_down(reader, &node))
                .then_some(node)
        })
    }

    async fn probe(&self, node: &Node) -> HostState {
        let listing = self.directory.get(Role::Agent, &node.name);
        let status = listing.as_ref().map(|listing| &listing.status);
        let is_unreachable = matches!(status, Some(Status::Unreachable { .. }));
        if self.isolates(&node.name) {
            let is_silent = matches!(status, Some(Status::Suspected { cause: Cause::Silent, .. }));
            return evidence::probe_leaseholder(&*self.prober, &node.endpoint, is_unreachable || is_silent).await;
        }
        evidence::probe(&*self.prober, &node.endpoint, is_unreachable).await
    }

    async fn confirm(&self, node: &Node, state: HostState) -> Result<(), Objection> {
        if state == HostState::NotFailed || !self.can_fence(&node.name) {
            return Ok(());
        }
        if state == HostState::Running {
            return Err(Objection::AgentRuns);
        }
        let recorded = self.view.peek(upgrade::control_processes);
        let witnesses = evidence::find_witnesses(&recorded, &self.directory, &self.own);
        let cx = Cx::root(&self.ring, None, self.ring.world().now() + REQUEST_TIMEOUT);
        evidence::confirm(&*self.peers, &cx, &witnesses, &node.endpoint, state).await
    }

    fn describe_suspension(&self, silent: &[String], alive: usize) -> Option<String> {
        let is_relevant = silent.len() > 1 || silent.iter().any(|node| self.can_fence(node));
        (is_relevant && is_network_suspected(silent.len(), alive)).then(|| {
            format!(
                "{} nodes are unreachable and {alive} are up, so the network is suspected, and none is fenced automatically: {}. \
                 Check the network and the power. For a host that is lost, run `mainstay node fence NODE`",
                silent.len(),
                silent[..silent.len().min(NODES_NAMED_MAX)].join(", ")
            )
        })
    }

    fn can_fence(&self, node: &str) -> bool {
        self.programs.has(node) || self.isolates(node)
    }

    fn isolates(&self, node: &str) -> bool {
        self.view.peek(|reader| self.programs.isolates(reader, node))
    }

    /// Whether the node needs no request, because it is being fenced or has returned.
    fn is_settled(&self, node: &str) -> bool {
        let is_running = self.view.peek(|reader| running(reader, &on_node(NODE_FENCE, node)).is_some());
        // The probes of other hosts take time.
        let is_back = self.directory.get(Role::Agent, node).is_some_and(|listing| listing.status == Status::Alive);
        is_running || is_back
    }

    async fn isolate(&self, node: &str) {
        let is_useful = |reader: &store::Reader<'_>| {
            self.programs.isolates(reader, node) && isolation::has_candidates(reader, node).unwrap_or(false)
        };
        if self.is_settled(node) || !self.view.peek(is_useful) {
            return;
        }
        tracing::warn!(node, "isolating an unreachable node");
        let cx = Cx::root(&self.ring, None, self.ring.world().now() + REQUEST_TIMEOUT);
        let origin = world::origin::Origin::background("fence", format!("the node {node} is unreachable"));
        let isolation = self.migrations.isolate(&cx, node, CONCURRENT_EVACUATIONS);
        if let Err(error) = world::origin::scope(origin, isolation).await {
            tracing::warn!(node, %error, "the isolation request failed; retrying");
        }
    }

    async fn fence(&self, node: &str) {
        if self.is_settled(node) || !self.programs.has(node) {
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
