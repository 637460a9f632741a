//! The I/O shell: applies a plan in an order that is safe to interrupt at any point.

mod balancers;
mod changes;
mod connections;
mod flow_cache;
mod leased;
mod port_fencing;
mod remote;
mod repair;
mod taps;
mod traffic;
mod trunks;
mod uplink;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use driver::{BalancerId, NetworkId, NetworkState, PortId, Watcher};

use crate::dhcp::Lease;
use crate::error::NetError;
use crate::guard::Guard;
use crate::locks::Locks;
use crate::metadata::Tree;
use crate::names::{BRIDGE, Tag};
use crate::overlay::Fdb;
use crate::plan::{Index, Plan, PlannedPort, number_ports};
use crate::router::{Agent, Routers, neighbours};
use crate::rtnetlink::{self, RouteFilter, Vxlan};
use crate::rules::Ruleset;
use crate::service::{Answers, CurrentAnswers, Listener, PortAnswers, Services, Sockets};
use crate::zone::Zones;
use crate::{Config, FoundNetwork, advert, devices, dhcpv6, host, netns, nft, shaping, subports, tunnel};

/// The host's resolver configuration.
const RESOLVERS: &str = "/etc/resolv.conf";

/// The networks of one agent on this machine.
pub struct NodeNet {
    tag: Tag,
    services: Services,
    routers: Routers,
    guard: Arc<Guard>,
    tunnel: tunnel::Device,
    listener: Listener,
    expected: connections::ExpectedConnections,
    networks: Locks<NetworkId, Network>,
    balancers: Locks<BalancerId, balancers::PluggedBalancer>,
    /// Why subports cannot be connected, if they cannot.
    pub(crate) trunk_support: Result<(), String>,
}

/// The state that this process has applied for a network.
#[derive(Default)]
struct Network {
    /// The last applied description.
    state: Option<NetworkState>,
    /// Whether it is still fully applied, as far as this process knows. If not, the kernel state must be inspected.
    is_synced: bool,
    /// Whether a repair has begun and not succeeded.
    is_repairing: bool,
    /// Whether its uplink was connected since the last inspection.
    has_new_uplink: bool,
    /// Whether a port that is described already has got a disconnected tap, which no difference would reveal.
    has_standby_tap: bool,
    /// The ports whose tap a guest had open when it was last seen.
    open_taps: BTreeSet<PortId>,
    leased: leased::LeasedPorts,
    numbers: BTreeMap<PortId, Index>,
    next_number: Index,
    /// Its active rules, if known.
    rules: Option<Ruleset>,
    /// The table of its flow cache, as it was last installed.
    flow_cache: String,
    /// The FDB of its overlay, if known.
    fdb: Option<Fdb>,
    /// The data that its services answer from, while they run.
    current: Option<Arc<CurrentAnswers>>,
}

pub(crate) fn parse_tag(config: &Config) -> Result<Tag, NetError> {
    let Config { tag, node } = config;
    Tag::parse(tag, node.as_deref()).ok_or_else(|| {
        let node = node.as_deref().map(|node| format!(", the node's name {node:?} lower-case letters, digits and '-'"));
        let node = node.unwrap_or_default();
        NetError::Config(format!("the network tag {tag:?} must be 1 to 4 lower-case letters or digits{node}"))
    })
}

impl NodeNet {
    /// Prepares to create networks, without changing existing ones. Requires `CAP_NET_ADMIN`.
    pub fn open(config: &Config) -> Result<NodeNet, NetError> {
        for warning in neighbours::raise_thresholds(Path::new("/proc/sys/net")) {
            tracing::warn!("{warning}");
        }
        NodeNet::with_resolvers(config, Path::new(RESOLVERS))
    }

    /// Like `open`, but forwards guests' DNS queries to the servers in this file.
    pub(crate) fn with_resolvers(config: &Config, resolvers: &Path) -> Result<NodeNet, NetError> {
        let tag = parse_tag(config)?;
        netns::prepare_bridge_filter()?;
        let services = Services::start(resolvers).map_err(NetError::io("start the network services thread"))?;
        let (routers, guard, tunnel, listener, expected, networks) = Default::default();
        let trunk_support = subports::probe();
        Ok(NodeNet {
            tag,
            services,
            routers,
            guard,
            tunnel,
            listener,
            expected,
            networks,
            balancers: Locks::default(),
            trunk_support,
        })
    }

    pub(crate) fn tag(&self) -> &Tag {
        &self.tag
    }

    /// Registers `watcher` for data that guests post to their metadata service.
    pub fn watch(&self, watcher: &Arc<dyn Watcher>) {
        *self.listener.write() = Some(Arc::clone(watcher));
    }

    /// The node's WireGuard public key. An error explains why encryption is unavailable on this node.
    pub fn public_key(&self) -> Result<String, NetError> {
        self.tunnel.read_key(&self.tag)
    }

    /// Replaces the WireGuard key, and returns the public key. `report` sends it to the cell. The call blocks until an
    /// underlay with that key is applied, or for some seconds.
    pub fn replace_key(&self, report: impl FnOnce(&str)) -> Result<String, NetError> {
        self.tunnel.replace_key(&self.tag, report)
    }

    /// Applies the network description and starts its services. A description older than the last one is ignored.
    ///
    /// Changes of ports, groups and other nodes are applied incrementally.
    pub fn ensure(&self, state: &NetworkState) -> Result<(), NetError> {
        let network = self.networks.of(&state.spec.id);
        let waiting = {
            let mut network = network.lock();
            // This call completes a failed repair, or its caller retries.
            network.is_repairing = false;
            self.ensure_locked(&mut network, state)?
        };
        self.connect_subports_in(&waiting).inspect_err(|_| network.lock().is_synced = false)
    }

    /// Returns the networks with subports that may have waited for it.
    fn ensure_locked(&self, network: &mut Network, state: &NetworkState) -> Result<BTreeSet<NetworkId>, NetError> {
        if network.state.as_ref().is_some_and(|known| known.version > state.version) {
            return Ok(BTreeSet::new());
        }
        // The network of a migrating subport may arrive together with it, and has no namespace yet.
        let is_new = network.state.is_none();
        if !is_new {
            self.restore_connections(state);
        }
        // The kernel state counts as unknown until the call has succeeded.
        let mut is_known = std::mem::take(&mut network.is_synced);
        let before = network.state.clone().filter(|_| is_known);
        if before.as_ref().is_none_or(|before| before.spec != state.spec) {
            network.rules = None;
        }
        if let Some(before) = before.filter(|before| changes::is_incremental(before, state)) {
            match self.apply_changes(network, &before, state) {
                Ok(true) => {
                    network.state = Some(state.clone());
                    self.guard_floating_ips(network)?;
                    network.is_synced = true;
                    return Ok(BTreeSet::new());
                }
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(network = %state.spec.id, %error, "incremental update failed, resyncing the network");
                    is_known = false;
                }
            }
        }
        let mut next = network.next_number;
        let numbers = number_ports(&network.numbers, &mut next, &state.ports);
        // Even if the rest fails: rules with these numbers may already be active.
        network.next_number = next;
        let plan = Plan::of(state, &numbers)?;
        self.apply(network, is_known, &plan)?;
        if is_new {
            self.restore_connections(state);
        }
        self.connect_subports(&plan)?;
        let waiting = trunks::waiting_networks(network.state.as_ref().filter(|_| is_known), state);
        network.state = Some(state.clone());
        network.numbers = numbers;
        network.has_standby_tap = false;
        network.leased.forget_applied();
        self.guard_floating_ips(network)?;
        network.is_synced = true;
        Ok(waiting)
    }

    /// Services learn of new ports first and rules precede devices, so no traffic outside the description ever passes.
    ///
    /// `is_known`: whether the kernel state is known to match the last description.
    fn apply(&self, network: &mut Network, is_known: bool, plan: &Plan<'_>) -> Result<(), NetError> {
        host::check_ranges(&self.tag, plan)?;
        let namespace = self.tag.network(plan.id());
        let created = netns::ensure(&namespace)?;
        if created {
            tracing::info!(network = %plan.id(), name = plan.spec.name, "created a network");
            // The previous services have sockets in a namespace that no longer exists.
            network.current = None;
        }
        if created || !is_known {
            network.rules = None;
            network.fdb = None;
            network.flow_cache.clear();
        }
        if let Some(current) = &network.current {
            let zones = Arc::clone(&current.get().zones);
            zones.set(plan);
            current.set(Answers { zones, ..answers(plan) });
        }
        netns::settings(&namespace, &settings(plan))?;
        if network.rules.is_none() {
            let rules = Ruleset::of(plan);
            // If this fails, or the process dies meanwhile, the old rules remain intact.
            nft::apply(Some(&namespace), &rules.format(plan))?;
            network.rules = Some(rules);
            self.clear_flow_cache(plan)?;
        }
        // After the rules, which load the kernel module.
        netns::settings(&namespace, &[netns::SHORT_TIME_WAIT])?;
        let mut found = rtnetlink::links(Some(&namespace))?;
        subports::remove_stale(&namespace, plan, &mut found)?;
        let bridge = devices::create_bridge(plan, &found);
        let new_bridge = bridge.is_some();
        rtnetlink::apply(Some(&namespace), bridge.as_slice())?;
        // Also for an existing bridge: its creator may have been killed before this point.
        let of_bridge = ["accept_ra", "accept_dad", "accept_redirects", "disable_ipv6"];
        netns::clear_ipv6_settings(Some(&namespace), BRIDGE, &of_bridge)?;
        if new_bridge {
            network.current = None;
        }
        let mut changes = devices::configure(plan, &found);
        for ipv6 in [false, true] {
            let routes = rtnetlink::routes(Some(&namespace), ipv6, RouteFilter::StaticOn(BRIDGE))?;
            changes.extend(devices::routes(plan, ipv6, &routes));
        }
        rtnetlink::apply(Some(&namespace), &changes)?;
        // In this order, the bridge never has both an uplink and an overlay.
        self.remove_former_uplink(plan, &found)?;
        self.ensure_overlay(&mut network.fdb, plan, &namespace, &found)?;
        self.ensure_uplink(network, plan, &found)?;
        self.routers.ensure(&self.agent(), &namespace, plan, &found)?;
        host::ensure(&self.tag, &namespace, plan)?;
        self.serve(network, plan, &namespace)?;
        // Last, so that a kernel that cannot shape traffic still serves the other ports.
        shaping::ensure(&namespace, plan, &found)
    }

    fn serve(&self, network: &mut Network, plan: &Plan<'_>, namespace: &str) -> Result<(), NetError> {
        if network.current.is_some() {
            return Ok(());
        }
        let failed = || NetError::io(format!("serve network {}", plan.id()));
        self.services.stop(plan.id()).map_err(failed())?;
        let sockets = Sockets::open(&netns::path(namespace)).map_err(failed())?;
        let current = CurrentAnswers::new(answers(plan), Arc::clone(&self.listener));
        self.services.serve(plan.id(), sockets, current.clone()).map_err(failed())?;
        network.current = Some(current);
        Ok(())
    }

    /// Removes the network from this node. Idempotent.
    pub fn remove(&self, id: NetworkId) -> Result<(), NetError> {
        let shared = self.networks.of(&id);
        let mut network = shared.lock();
        let namespace = self.tag.network(id);
        self.services.stop(id).map_err(NetError::io(format!("stop serving network {id}")))?;
        *network = Network::default();
        host::remove(&self.tag.host_link(id))?;
        if netns::path(&namespace).exists() {
            netns::ensure(&namespace)?;
            if let Some(Vxlan { id, local }) = crate::overlay::find_vxlan(&rtnetlink::links(Some(&namespace))?) {
                self.guard.close(&self.tag, local.is_ipv6(), id)?;
            }
            self.routers.leave(&self.agent(), &namespace, id)?;
            netns::remove(&namespace)?;
            tracing::info!(network = %id, "removed a network");
        }
        drop(network);
        self.networks.forget(&id, shared);
        Ok(())
    }

    /// The agent's networks that exist on this machine, including those from earlier runs.
    pub fn found(&self) -> Result<Vec<FoundNetwork>, NetError> {
        let mut all = Vec::new();
        for namespace in netns::list()? {
            if let Some(id) = self.tag.network_of(&namespace) {
                // An empty namespace name left by a crash counts too, so that it can be removed.
                let taps =
                    rtnetlink::links(Some(&namespace)).map(|links| devices::ports_of(&links)).unwrap_or_default();
                all.push(FoundNetwork { id, taps });
            }
        }
        Ok(all)
    }

    /// The complete rules of an applied description, computed from scratch.
    #[cfg(test)]
    pub(crate) fn format_rules(&self, state: &NetworkState) -> String {
        let plan = Plan::of(state, &self.networks.of(&state.spec.id).lock().numbers).unwrap();
        Ruleset::of(&plan).format(&plan)
    }

    fn agent(&self) -> Agent<'_> {
        Agent { tag: &self.tag, guard: &self.guard, tunnel: &self.tunnel, services: &self.services }
    }
}

/// The sysctls of a network's namespace. All are safe to rewrite at any time.
fn settings(plan: &Plan<'_>) -> Vec<(&'static str, &'static str)> {
    let forward = if plan.spec.host_access { "1" } else { "0" };
    vec![
        // Without these two, stateful rules would not see bridged packets.
        ("bridge/bridge-nf-call-iptables", "1"),
        ("bridge/bridge-nf-call-ip6tables", "1"),
        ("bridge/bridge-nf-call-arptables", "0"),
        // The metadata service reads the tap's mark from each connection.
        ("ipv4/tcp_fwmark_accept", "1"),
        ("ipv4/ip_forward", forward),
        ("ipv6/conf/all/forwarding", forward),
        ("ipv4/conf/all/send_redirects", "0"),
        ("ipv4/conf/default/send_redirects", "0"),
        ("ipv4/conf/all/accept_redirects", "0"),
        ("ipv4/conf/default/accept_redirects", "0"),
        ("ipv4/conf/all/arp_ignore", "1"),
        // Bridge ports have no IP stack of their own; the bridge overrides this.
        ("ipv6/conf/default/disable_ipv6", "1"),
        ("ipv6/conf/default/accept_dad", "0"),
        ("ipv6/conf/default/accept_ra", "0"),
    ]
}

fn build_port_answers(plan: &Plan<'_>, port: &PlannedPort<'_>) -> Arc<PortAnswers> {
    let floating_ip = port.state.floating.first().map(|floating| floating.address);
    Arc::new(PortAnswers {
        guest: port.state.guest,
        project: port.state.project.clone(),
        lease: Lease::of(plan, port),
        leased: dhcpv6::leased(plan, port.state),
        dhcpv6_options: port.state.dhcpv6_options.clone(),
        metadata: Tree::new(&port.state.metadata).with_floating_ip(floating_ip),
    })
}

pub(crate) fn answers(plan: &Plan<'_>) -> Answers {
    let ports = plan.ports.iter().map(|port| (port.index, build_port_answers(plan, port))).collect();
    let settings = dhcpv6::Settings::of(plan);
    let (adverts, gateways) = (advert::adverts(plan), advert::gateways(plan));
    Answers { ports, adverts, gateways, settings, zones: Arc::new(Zones::of(plan)) }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::tests::samples;

    #[test]
    fn another_range_of_the_network_is_on_the_link() {
        let mut network = samples::network(18);
        let mut further = samples::spec(&mut network).subnets[0].clone();
        further.cidr = "10.7.0.0/16".parse().unwrap();
        samples::spec(&mut network).subnets.push(further);
        let numbers = number_ports(&Default::default(), &mut 2, &network.ports);
        let plan = Plan::of(&network, &numbers).unwrap();
        let lease = Lease::of(&plan, &plan.ports[0]).unwrap();
        assert_eq!(lease.routes, [("10.7.0.0/16".parse().unwrap(), Ipv4Addr::UNSPECIFIED)]);
    }

    #[test]
    fn guest_with_the_gateway_address_is_the_gateway() {
        let mut network = samples::network(18);
        samples::edit(&mut network, 1).addresses = vec!["198.19.18.1/24".parse().unwrap()];
        let numbers = number_ports(&Default::default(), &mut 2, &network.ports);
        let plan = Plan::of(&network, &numbers).unwrap();
        let gateway = "198.19.18.1".parse().unwrap();
        assert!(!plan.bridge_addresses().contains(&gateway), "the guest owns the gateway address");
        let gateways = plan.ports.iter().map(|port| Lease::of(&plan, port).unwrap().gateway.map(Into::into));
        assert_eq!(gateways.collect::<Vec<_>>(), [Some(gateway), None], "the gateway itself gets no gateway");
    }
}
