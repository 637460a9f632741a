//! The underlay. A node's VXLAN endpoint uses its agent's RPC port number, over UDP. WireGuard uses the adjacent port,
//! with an inner address derived from the node's key. Also: the bridges that connect nodes to physical networks.

mod endpoints;
mod facts;
pub mod paths;

use config::{ConfigLocation, Settings, keys};
use networks::network::MTU_MAX;
use node_spec::underlay::SIMULATED_ADDRESS;
use pki::Role;
use placement::Node;
use store::{DecodeError, Reader};
use telemetry::problems::{Problem, ProblemKind};

use endpoints::WIREGUARD_BYTES;
pub(crate) use endpoints::{Endpoints, UnderlayMode, mode};
use facts::{BRIDGES, KEY, NO_KEY, is_encrypted};

/// The overhead of VXLAN over IPv6.
const VXLAN_BYTES: u64 = 70;

/// The largest network MTU that needs no fragmentation between nodes.
pub fn mtu(settings: &Settings) -> u16 {
    let around = VXLAN_BYTES + if is_encrypted(settings) { WIREGUARD_BYTES } else { 0 };
    let fits = settings.get(&keys::UNDERLAY_MTU).saturating_sub(around);
    u16::try_from(fits).unwrap_or(u16::MAX).min(MTU_MAX)
}

/// Why one of these two nodes has no overlay connectivity, if so.
pub fn apart(
    reader: &Reader<'_>,
    settings: &Settings,
    (here, there): (&str, &str),
) -> Result<Option<String>, DecodeError> {
    for name in [here, there].into_iter().filter(|_| here != there) {
        if let Some(why) = isolation_reason(reader, settings, name)? {
            return Ok(Some(why));
        }
    }
    Ok(None)
}

/// Why this node has no overlay connectivity, if so.
fn isolation_reason(reader: &Reader<'_>, settings: &Settings, name: &str) -> Result<Option<String>, DecodeError> {
    let found = if is_encrypted(settings) { reader.get::<Node>(name)? } else { None };
    Ok(found.filter(|(node, _)| !node.facts.contains_key(KEY)).map(|(node, _)| {
        let why = node.facts.get(NO_KEY).map(|why| format!(": {why}")).unwrap_or_default();
        format!("networks end at {name}, which cannot encrypt traffic to other hosts{why}")
    }))
}

/// Whether this node has overlay connectivity. A simulated node has it with other simulated nodes.
pub fn has_overlay(reader: &Reader<'_>, settings: &Settings, name: &str) -> Result<bool, DecodeError> {
    let found = if is_encrypted(settings) { reader.shared::<Node>(name)? } else { None };
    Ok(found.is_none_or(|(node, _)| [KEY, SIMULATED_ADDRESS].iter().any(|fact| node.facts.contains_key(*fact))))
}

/// The problems of connectivity between nodes and to physical networks. A node that is down is a problem of its own.
pub fn problems(reader: &Reader<'_>, settings: &Settings, is_up: impl Fn(&str) -> bool) -> Vec<Problem> {
    let nodes = list_nodes(reader);
    let mut found = encryption(&nodes, settings);
    for node in &nodes {
        let name = &node.name;
        let mut broken = paths::list_broken_paths(node);
        broken.retain(|path| path.peer.is_none_or(&is_up));
        let mut lost = paths::describe_filtered_bridges(node);
        if broken.iter().any(|path| path.peer.is_some()) {
            lost.extend(broken.into_iter().map(|path| path.text));
        }
        if is_up(name) && !lost.is_empty() {
            found.push(problem_of(node, ProblemKind::NetworkPathBroken, lost.join("; ")));
        }
        let lacks = |(physical, bridge): (&str, &str)| {
            (!has_bridge(node, bridge)).then(|| {
                let text = format!("{name} does not reach the physical network {physical}: it has no bridge {bridge}");
                problem_of(node, ProblemKind::PhysicalNetworkMissing, text)
            })
        };
        found.extend(settings.get_at(&keys::PHYSNETS, &config_scope(node)).all().filter_map(lacks));
    }
    found
}

/// Why servers on different nodes could not reach each other, if one lacks its encrypted tunnel.
pub fn find_missing_tunnel(reader: &Reader<'_>, settings: &Settings) -> Option<String> {
    let mut found = encryption(&list_nodes(reader), settings).into_iter();
    found.find(|problem| problem.kind == ProblemKind::TunnelMissing).map(|problem| problem.message)
}

fn list_nodes(reader: &Reader<'_>) -> Vec<Node> {
    reader.all::<Node>().filter_map(Result::ok).map(|(node, _)| node).filter(|node| !node.is_retired()).collect()
}

fn problem_of(node: &Node, kind: ProblemKind, text: String) -> Problem {
    Problem::new(kind, format!("{}/{}", Role::Agent, node.name), text)
}

fn encryption(nodes: &[Node], settings: &Settings) -> Vec<Problem> {
    let nodes: Vec<&Node> =
        nodes.iter().filter(|node| node.facts.contains_key(KEY) || node.facts.contains_key(NO_KEY)).collect();
    if nodes.len() < 2 {
        return Vec::new();
    }
    if !is_encrypted(settings) {
        let text = "network.encryption is off: anyone with access to the network between hosts can read and modify \
             server traffic";
        return vec![Problem::new(ProblemKind::NetworkEncryptionOff, "cell", text)];
    }
    let lacks = |node: &Node| {
        let (name, why) = (&node.name, node.facts.get(NO_KEY)?);
        let text = format!(
            "networks end at {name}, which has no encrypted tunnel to other hosts: {why}. Install wireguard-tools and a \
             kernel with WireGuard and IPv6 there, and restart its agent. On a trusted network, run `mainstay config set \
             network.encryption off` instead"
        );
        Some(problem_of(node, ProblemKind::TunnelMissing, text))
    };
    nodes.into_iter().filter_map(lacks).collect()
}

/// The configured bridge of `node` for a physical network. `None` also if the node reports that it lacks the bridge.
pub fn bridge(reader: &Reader<'_>, settings: &Settings, node: &str, physical: &str) -> Option<String> {
    let (node, _) = reader.shared::<Node>(node).ok().flatten()?;
    let physnets = settings.get_at(&keys::PHYSNETS, &config_scope(&node));
    physnets.bridge(physical).filter(|bridge| has_bridge(&node, bridge)).map(str::to_owned)
}

pub(crate) fn config_scope(node: &Node) -> ConfigLocation {
    ConfigLocation { zone: Some(node.zone.clone()), roles: [Role::Agent].into(), node: Some(node.name.clone()) }
}

/// Whether the host of `node` has this bridge. Assumed for agents of earlier releases and simulated nodes, which do not
/// report bridges.
pub(crate) fn has_bridge(node: &Node, bridge: &str) -> bool {
    node.facts.get(BRIDGES).is_none_or(|all| all.split(',').any(|one| one == bridge))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use config::{Document, Scope, Slot, StoredValue};
    use proto::coordinator::v1::SessionRequest;
    use store::View;

    use super::*;
    use crate::enrol::{Enrolment, enrol};

    fn set(settings: &Settings, values: &[(&str, &str)]) {
        let stored = |(key, text): &(&str, &str)| {
            let slot = Slot { key: (*key).into(), scope: Scope::from_text("cell") };
            (slot, StoredValue { schema: 1, text: (*text).into() })
        };
        let values = values.iter().map(stored).collect();
        settings.take(Document { revision: settings.revision() + 1, values, ..Document::default() });
    }

    #[test]
    fn networks_get_an_mtu_that_fits_between_nodes() {
        let settings = Settings::defaults();
        assert_eq!(mtu(&settings), 1350);
        let with = |values: &[(&str, &str)]| {
            set(&settings, values);
            mtu(&settings)
        };
        assert_eq!(with(&[("network.encryption", "off")]), 1430);
        assert_eq!(with(&[("network.mtu", "9000")]), 8850);
        assert_eq!(with(&[("network.mtu", "9216"), ("network.encryption", "off")]), 9000);
    }

    #[test]
    fn tunnel_is_missing_only_between_several_nodes() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), placement::indexes()).await.unwrap();
            let settings = Settings::defaults();
            let is_missing =
                async || view.read(|reader| find_missing_tunnel(reader, &settings)).await.unwrap().is_some();
            for name in ["n1", "n2"] {
                assert!(!is_missing().await);
                let facts = [(NO_KEY.to_owned(), "no module".to_owned())].into();
                let request = SessionRequest { endpoint: "here:1".into(), facts, ..SessionRequest::default() };
                assert_eq!(enrol(&world, &view, &settings, name, &request).await, Ok(Enrolment::Yes));
            }
            assert!(is_missing().await);
            set(&settings, &[("network.encryption", "off")]);
            assert!(!is_missing().await);
        });
    }

    #[test]
    fn concerns_list_missing_bridges_and_failed_paths() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), placement::indexes()).await.unwrap();
            let settings = Settings::defaults();
            for (name, bridges) in [("n1", Some("br-ex,br-lan")), ("n2", Some("")), ("old", None)] {
                let facts = bridges.map(|bridges| (BRIDGES.to_owned(), bridges.to_owned()));
                let lost = (name == "n1").then(|| (facts::PATHS.to_owned(), "nothing gets through to n2".to_owned()));
                let facts = facts.into_iter().chain(lost).collect();
                let request = SessionRequest { endpoint: "here:1".into(), facts, ..SessionRequest::default() };
                assert_eq!(enrol(&world, &view, &settings, name, &request).await, Ok(Enrolment::Yes));
            }
            set(&settings, &[("network.physnets", "physnet1:br-ex")]);
            view.read(|reader| {
                let missing = "n2 does not reach the physical network physnet1: it has no bridge br-ex";
                let find_without = |down: &str| -> Vec<String> {
                    problems(reader, &settings, |node| node != down).into_iter().map(|it| it.message).collect()
                };
                let lost = "from n1: nothing gets through to n2. A firewall on one of them, or between them, probably drops \
                            WireGuard's UDP port";
                assert_eq!(find_without("old"), [lost, missing]);
                assert_eq!(["n1", "n2"].map(find_without), [[missing]; 2]);
                let bridge = |node: &str| bridge(reader, &settings, node, "physnet1");
                let there = Some("br-ex".to_owned());
                assert_eq!([bridge("n1"), bridge("n2"), bridge("old")], [there.clone(), None, there]);
            })
            .await
            .unwrap();
        });
    }
}
