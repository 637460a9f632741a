//! The nodes that cannot start guests, and the servers whose builds have failed on them.
//!
//! A node whose self-check fails is excluded from scheduling. Failed builds alone never exclude a node, because a
//! tenant can cause them. They are reported if there is evidence that the node is at fault.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use node_spec::health::FailingBuilds;
use placement::Node;
use store::Reader;
use world::Wall;

use crate::server::{Server, ServerId};

/// How long failed builds are reported, unless a build succeeds earlier.
const REPORTED_FOR: Duration = Duration::from_secs(3600);

/// A node that cannot start guests, or whose builds keep failing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailingNode {
    /// Its name.
    pub node: String,
    /// Whether its self-check fails, which excludes it from scheduling.
    pub is_excluded: bool,
    /// The ids and names of the servers of its last failed builds. Names are users' text, and empty for deleted servers.
    pub servers: Vec<(String, String)>,
    /// The error of its self-check, or of its last build.
    pub reason: String,
}

impl fmt::Display for FailingNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FailingNode { node, reason, .. } = self;
        let label = |(id, name): &(String, String)| if name.is_empty() { id.clone() } else { format!("{name} ({id})") };
        let servers = self.servers.iter().map(label).collect::<Vec<_>>().join(", ");
        if !self.is_excluded {
            return write!(
                f,
                "builds keep failing on {node}, although its self-check passes ({reason}); the last servers: {servers}: \
                 check its agent's log, and disable it until it is repaired"
            );
        }
        write!(f, "{node} cannot start guests, and is excluded from scheduling ({reason})")?;
        if !servers.is_empty() {
            write!(f, "; builds failed there for {servers}")?;
        }
        f.write_str(": repair QEMU on its host; it returns when its self-check passes")
    }
}

/// All such nodes, by name.
pub fn all(reader: &Reader<'_>, now: Wall) -> Vec<FailingNode> {
    let nodes = reader.all::<Node>().flatten().filter(|(node, _)| !node.is_retired());
    nodes.filter_map(|(node, _)| describe(reader, &node, now)).collect()
}

fn describe(reader: &Reader<'_>, node: &Node, now: Wall) -> Option<FailingNode> {
    let health = node.health();
    let is_recent = |builds: &FailingBuilds| now.apparent_since(builds.at) < REPORTED_FOR;
    let builds = health.failing_builds.filter(is_recent);
    let (mut names, mut servers) = (Vec::new(), Vec::new());
    for guest in builds.iter().flat_map(|builds| &builds.guests) {
        let found = reader.get::<Server>(&ServerId::from_uuid(*guest.as_uuid())).ok().flatten();
        names.push((guest.to_string(), found.as_ref().map(|(server, _)| server.name.clone()).unwrap_or_default()));
        servers.extend(found.map(|(server, _)| server));
    }
    let is_excluded = health.self_check_failure.is_some();
    let builds = builds.filter(|builds| is_node_at_fault(&node.name, builds, &servers));
    let reason = health.self_check_failure.or(builds.map(|builds| builds.error))?;
    Some(FailingNode { node: node.name.clone(), is_excluded, servers: names, reason })
}

/// Whether the failures cannot be explained by one tenant's image, flavor or request.
fn is_node_at_fault(node: &str, builds: &FailingBuilds, servers: &[Server]) -> bool {
    let runs_elsewhere = |server: &Server| server.node.as_deref().is_some_and(|other| other != node);
    let projects: BTreeSet<String> = servers.iter().map(|server| server.project.to_string()).collect();
    builds.guests.len() >= FailingBuilds::GUESTS_MIN
        && (builds.worked_before || projects.len() > 1 || servers.iter().any(runs_elsewhere))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use node_spec::health::NodeHealth;
    use placement::ProviderId;
    use proto::compute::state::v1 as stored;
    use store::{Record, Txn, View};

    use super::*;

    /// The report on `n1` at `now`, after builds have failed at time 0 for servers with these projects and nodes.
    async fn report(servers: &[(&str, &str)], self_check_failure: Option<&str>, now: Wall) -> Vec<FailingNode> {
        let world = world_sim::world();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), crate::indexes()).await.unwrap();
        let (mut txn, mut guests) = (Txn::new(), Vec::new());
        for (project, node) in servers {
            let id = ServerId::random(&world);
            let mut server = stored::Server { project: (*project).into(), user: "u".into(), ..Default::default() };
            (server.id, server.name, server.node) = (store::fields::bytes(id.as_uuid()), "web".into(), (*node).into());
            server.set_state(stored::VmState::Error);
            let server = Server::from_stored(server).unwrap();
            txn.create(server.key(), server.encode());
            guests.push(id.guest());
        }
        let builds = FailingBuilds { guests, error: "no tap".into(), at: Wall::from_micros(0), worked_before: false };
        let self_check_failure = self_check_failure.map(str::to_owned);
        let facts = NodeHealth { self_check_failure, is_pending: false, failing_builds: Some(builds) }.to_facts();
        let node = Node { facts, endpoint: "n1".into(), ..Node::new("n1", ProviderId::random(&world)) };
        txn.create(node.key(), node.encode());
        view.store().commit(txn).await.unwrap();
        view.read(|reader| all(reader, now)).await.unwrap()
    }

    #[test]
    fn failed_builds_count_only_with_evidence() {
        world_sim::run(async {
            let now = Wall::from_micros(0);
            assert_eq!(report(&[("p", ""); 5], None, now).await, [], "one project's servers fail everywhere");
            assert_eq!(report(&[("p", "n2"); 2], None, now).await, [], "too few");
            for last in [("q", ""), ("p", "n2")] {
                let servers = [("p", ""), ("p", ""), last];
                let found = report(&servers, None, now).await;
                assert_eq!((found[0].is_excluded, found[0].servers.len(), &*found[0].reason), (false, 3, "no tap"));
                assert_eq!(report(&servers, None, now + REPORTED_FOR).await, []);
            }
        });
    }

    #[test]
    fn excluded_node_is_reported_with_its_servers() {
        world_sim::run(async {
            let text = report(&[("p", "")], Some("no QEMU"), Wall::from_micros(0)).await[0].to_string();
            assert!(text.contains("excluded from scheduling (no QEMU); builds failed there for web ("), "{text}");
        });
    }
}
