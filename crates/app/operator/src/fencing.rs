//! Fence programs, and automatic fencing of unreachable nodes.
//!
//! A node's programs are configured in the file `fence/NODE` in a coordinator's home, so the passwords of power
//! switches stay out of the store.

mod file;
mod programs;

use std::sync::Arc;
use std::time::Duration;

use config::{Settings, keys};
use coordinator::record::running;
use migration::{Migrations, NODE_FENCE, on_node};
use names::{Directory, Status};
use pki::Role;
use placement::Node;
use servers::Fence;
use store::View;
use telemetry::problems::ProblemKind;
use telemetry::{Cx, Ring};
use world::Wall;

pub use programs::FencePrograms;

/// Polling interval while a node is unreachable.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How many servers of an automatically fenced node are evacuated concurrently.
const CONCURRENT_EVACUATIONS: u32 = 8;

impl FencePrograms {
    /// Adds the problems of the fence files to the health report of the process.
    pub fn report_problems(self, view: &Arc<View>, health: &rpc::Health) {
        let view = Arc::clone(view);
        health.add_problem_source(ProblemKind::FenceFileInvalid, move || {
            self.problems(|name| view.peek(|reader| !matches!(reader.get::<Node>(name), Ok(None))))
        });
    }

    /// Starts fencing nodes that have been unreachable for `node.fence_seconds`.
    pub fn watch(self, migrations: Migrations, ring: &Arc<Ring>, directory: &Arc<Directory>, settings: &Arc<Settings>) {
        let (ring, directory, settings) = (Arc::clone(ring), Arc::clone(directory), Arc::clone(settings));
        self.world.clone().spawn("fences", async move {
            loop {
                let seen = directory.changes();
                if !directory.unavailable(Role::Agent).iter().any(|it| matches!(it.status, Status::Unreachable { .. }))
                {
                    directory.changed(seen).await;
                }
                self.world.sleep(POLL_INTERVAL).await;
                let agents = directory.of(Role::Agent);
                let agents: Vec<_> = agents.iter().map(|it| (it.identity.name.as_str(), &it.status)).collect();
                for node in overdue(&agents, self.world.wall(), settings.get(&keys::FENCE_SPAN)) {
                    let is_handled = migrations.view().peek(|reader| {
                        !matches!(Fence::of(reader, node), Ok(None))
                            || running(reader, &on_node(NODE_FENCE, node)).is_some()
                    });
                    if is_handled || !self.has(node) {
                        continue;
                    }
                    tracing::warn!(node, "fencing an unreachable node");
                    let cx = Cx::root(&ring, None, self.world.now() + POLL_INTERVAL);
                    let origin = world::origin::Origin::background("fence", format!("the node {node} is unreachable"));
                    let fence = migrations.fence(&cx, node, None, (false, CONCURRENT_EVACUATIONS));
                    if let Err(error) = world::origin::scope(origin, fence).await {
                        tracing::warn!(node, %error, "the fence request failed; retrying");
                    }
                }
            }
        });
    }
}

/// The nodes that have been unreachable for `span`. Empty if most nodes are unreachable: then the network has failed,
/// and there is no capacity elsewhere.
fn overdue<'a>(agents: &[(&'a str, &Status)], now: Wall, span: Duration) -> Vec<&'a str> {
    let unreachable = agents.iter().filter_map(|(name, status)| {
        if let Status::Unreachable { since, .. } = status { Some((*name, *since)) } else { None }
    });
    let alive = agents.iter().filter(|(_, status)| **status == Status::Alive).count();
    if span.is_zero() || unreachable.clone().count() > alive {
        return Vec::new();
    }
    let is_due = |since: Wall| Duration::from_micros(now.as_micros().saturating_sub(since.as_micros())) >= span;
    unreachable.filter(|(_, since)| is_due(*since)).map(|(name, _)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overdue_node_is_fenced_unless_most_are_unreachable() {
        let at = |seconds: u64| Wall::from_micros(seconds * 1_000_000);
        let unreachable = |since| Status::Unreachable { since: at(since), by: <_>::default() };
        let (long, short, left, minute) =
            (unreachable(10), unreachable(50), Status::Left { since: at(0) }, Duration::from_secs(60));
        let agents = [("a", &long), ("b", &short), ("c", &left), ("d", &Status::Alive), ("e", &Status::Alive)];
        assert_eq!(overdue(&agents, at(70), minute), ["a"]);
        assert_eq!(overdue(&agents, at(70), Duration::ZERO), [""; 0]);
        assert_eq!(overdue(&agents[..4], at(70), minute), [""; 0]);
    }
}
