//! Whether the cell would fence failed nodes without an operator.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use config::keys;
use names::Status;
use node_spec::pool::MANAGED_DISKS;
use pki::Role;
use placement::Node;
use servers::Fence;

use crate::context::Context;
use crate::fencing::is_network_suspected;
use crate::maintenance::nodes_up;

pub(super) const NO_FENCE_DEVICE: &str = "no-fence-device";

/// Why a node is not fenced automatically.
pub(super) struct Obstacle {
    /// The stable name.
    pub(super) cause: &'static str,
    pub(super) why: String,
}

/// The present conditions for automatic fencing, as this coordinator sees them.
pub(super) struct FenceConditions<'a> {
    context: &'a Context,
    up: BTreeSet<String>,
    /// The number of nodes that are unreachable already, and not fenced.
    unreachable: usize,
    /// The addresses of the live coordinators. Loopback is left out: it does not distinguish hosts.
    control_hosts: BTreeSet<IpAddr>,
}

impl<'a> FenceConditions<'a> {
    pub(super) fn of(context: &'a Context) -> FenceConditions<'a> {
        let is_fenced =
            |node: &str| context.view.peek(|reader| matches!(Fence::or_isolation_of(reader, node), Ok(Some(_))));
        let agents = context.directory.of(Role::Agent);
        let unreachable =
            agents.iter().filter(|it| matches!(it.status, Status::Unreachable { .. }) && !is_fenced(&it.identity.name));
        let coordinators = context.directory.of(Role::Coordinator);
        let alive = coordinators.iter().filter(|it| it.status == Status::Alive);
        let addresses = alive.filter_map(|it| Some(it.target()?.endpoint.parse::<SocketAddr>().ok()?.ip()));
        FenceConditions {
            context,
            up: nodes_up(&context.directory),
            unreachable: unreachable.count(),
            control_hosts: addresses.filter(|address| !address.is_loopback()).collect(),
        }
    }

    /// Why `node` would not be fenced if all of `lost` failed.
    pub(super) fn find_obstacle(&self, node: &Node, lost: &[Node]) -> Option<Obstacle> {
        let name = &node.name;
        let manual =
            |cause, why: &str| Obstacle { cause, why: format!("{why}: it needs `mainstay node fence {name}`") };
        let failing = lost.iter().filter(|node| self.up.contains(&node.name)).count();
        let programs = &self.context.fence_programs;
        if !self.control_hosts.is_empty() && self.count_control_hosts(lost) == self.control_hosts.len() {
            Some(Obstacle { cause: "control-plane", why: "no control host is left to evacuate it".to_owned() })
        } else if let Err(copy) = config::restored::check_confirmed(&self.context.settings) {
            Some(Obstacle { cause: "fencing-off", why: copy.to_string() })
        } else if let Some(why) = self.check_storage(lost) {
            Some(Obstacle { cause: "storage", why })
        } else if self.isolates(node) && self.context.settings.get(&keys::ISOLATION_SPAN).is_zero() {
            Some(manual("fencing-off", "node.isolation_seconds is 0"))
        } else if !self.isolates(node) && programs.ensure_usable(name).is_err() {
            let why = format!("{name} has no usable fence device: it needs `mainstay node fence {name} --powered-off`");
            Some(Obstacle { cause: NO_FENCE_DEVICE, why })
        } else if self.context.settings.get(&keys::FENCE_SPAN).is_zero() {
            Some(manual("fencing-off", "node.fence_seconds is 0"))
        } else if is_network_suspected(self.unreachable + failing, self.up.len() - failing) {
            Some(manual("network-suspected", "so many unreachable nodes look like a network failure"))
        } else {
            None
        }
    }

    /// Whether `node` would be isolated, so that only its servers in Ceph leave.
    pub(super) fn isolates(&self, node: &Node) -> bool {
        self.context.view.peek(|reader| self.context.fence_programs.isolates(reader, &node.name))
    }

    /// A warning if the managed pool would lack two of the three replicas of some data.
    pub(super) fn check_storage(&self, lost: &[Node]) -> Option<String> {
        let has_disks = |node: &Node| node.facts.contains_key(MANAGED_DISKS) && !node.is_retired();
        if !lost.iter().any(has_disks) {
            return None;
        }
        let is_down = |node: &Node| !self.up.contains(&node.name) || lost.iter().any(|other| other.name == node.name);
        let nodes = self.context.view.peek(super::read_nodes);
        let down: Vec<&str> =
            nodes.iter().filter(|it| has_disks(it) && is_down(it)).map(|it| it.name.as_str()).collect();
        (down.len() > 1).then(|| format!("without the disks of {}, all servers in the pool wait", down.join(" and ")))
    }

    /// A warning if the loss of these nodes probably ends etcd's quorum. Its members may also run elsewhere.
    pub(super) fn check_quorum(&self, lost: &[Node]) -> Option<String> {
        let failing = self.count_control_hosts(lost);
        let all = self.control_hosts.len();
        let warning =
            format!("{failing} of {all} running control hosts fail too: without the store, no server is evacuated");
        (failing > 0 && 2 * failing >= all).then_some(warning)
    }

    fn count_control_hosts(&self, nodes: &[Node]) -> usize {
        self.control_hosts.iter().filter(|host| nodes.iter().any(|node| node.address() == Some(**host))).count()
    }
}
