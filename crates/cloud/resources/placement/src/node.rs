//! Nodes: the machines behind providers.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use node_spec::health::NodeHealth;
use proto::placement::state::v1 as stored;
use store::{About, AuditRank, AuditSummary, DecodeError, Reader, Record, RecordLimit, Redaction, WrittenBy};
use world::Wall;
use world::ids::uuid::Uuid;

use crate::provider::{ProviderId, bytes, uuid};

/// The index of nodes by availability zone.
pub const BY_ZONE: &str = "node by zone";

/// Whether a node is in `zone`, even one that was removed from the cell.
pub fn has_zone(reader: &Reader<'_>, zone: &str) -> bool {
    reader.keys_by(BY_ZONE, zone).next().is_some()
}

/// The zones that have such a node, by name. The cost does not depend on the number of nodes.
pub fn zones<'r>(reader: &'r Reader<'_>) -> impl Iterator<Item = &'r str> {
    let next = move |after: Option<&str>| reader.terms_under(BY_ZONE, "", (after, None)).next().map(|(zone, _)| zone);
    std::iter::successors(next(None), move |zone| next(Some(*zone)))
}

/// Whether a node in `zone` meets `condition`. The nodes after the first such one are not read.
///
/// # Errors
/// If a node before it cannot be decoded.
pub fn any_in_zone(reader: &Reader<'_>, zone: &str, condition: impl Fn(&Node) -> bool) -> Result<bool, DecodeError> {
    for found in reader.by::<Node>(BY_ZONE, zone) {
        if condition(&found?.0) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A machine that runs guests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Its name.
    pub name: String,
    /// Its id as hypervisor and compute service.
    pub id: Uuid,
    /// Its provider.
    pub provider: ProviderId,
    /// Its agent's RPC endpoint; empty once the node was removed from the cell.
    pub endpoint: String,
    /// The boot of its machine.
    pub boot_id: String,
    /// The hypervisor type.
    pub hypervisor: String,
    /// The hypervisor's version as Nova encodes it.
    pub hypervisor_version: u64,
    /// Further facts.
    pub facts: BTreeMap<String, String>,
    /// The release of its agent.
    pub release: String,
    /// The reason why scheduling to it is disabled, if it is.
    pub disabled: Option<String>,
    /// Whether its capacity is held for evacuations and drains.
    pub is_spare: bool,
    /// Its availability zone.
    pub zone: String,
    /// The highest incarnation of its agent that has connected.
    pub incarnation: u64,
    /// The nonce of the agent process that holds that incarnation; 0 if it is not recorded.
    pub process_nonce: u64,
    /// The generation of the cell that has last accepted it, if recorded.
    pub generation: Option<u64>,
    /// The sequence number of the agent's latest offer in that incarnation.
    pub offer: u64,
    /// The traits that it last reported. Its provider may have more, set by clients.
    pub traits: Vec<String>,
    /// When it first connected, if recorded.
    pub created: Option<Wall>,
    /// When its agent first connected in the current incarnation, if recorded.
    pub started: Option<Wall>,
}

impl Node {
    /// The default availability zone.
    pub const DEFAULT_ZONE: &str = "nova";

    /// A node with only a name and a provider.
    pub fn new(name: impl Into<String>, provider: ProviderId) -> Node {
        Node {
            name: name.into(),
            id: Uuid::nil(),
            provider,
            endpoint: String::new(),
            boot_id: String::new(),
            hypervisor: String::new(),
            hypervisor_version: 0,
            facts: BTreeMap::new(),
            release: String::new(),
            disabled: None,
            is_spare: false,
            zone: String::new(),
            incarnation: 0,
            process_nonce: 0,
            generation: None,
            offer: 0,
            traits: Vec::new(),
            created: None,
            started: None,
        }
    }

    /// The IP address of its agent's endpoint, if that is a network address.
    pub fn address(&self) -> Option<IpAddr> {
        self.endpoint.parse::<SocketAddr>().ok().map(|endpoint| endpoint.ip())
    }

    /// When its host booted, if reported.
    pub fn booted(&self) -> Option<Wall> {
        let seconds: u64 = self.facts.get("booted")?.parse().ok()?;
        Some(Wall::from_micros(seconds.checked_mul(1_000_000)?))
    }

    /// Its ability to start guests, as its agent last reported it.
    pub fn health(&self) -> NodeHealth {
        NodeHealth::from_facts(&self.facts)
    }

    /// The fast I/O paths that it lacks. `None` without KVM, where emulation is the bottleneck.
    pub fn io_fallbacks(&self) -> Option<String> {
        let has_kvm = self.facts.get("acceleration").is_some_and(|name| name == "kvm");
        node_spec::health::io_fallbacks(&self.facts).filter(|_| has_kvm)
    }

    /// Why new servers are not placed on it: its operator has disabled it, or its self-check fails. Tenants may read
    /// this text, so it lacks the host's error.
    pub fn exclusion(&self) -> Option<String> {
        let failure = || self.health().self_check_failure.map(|_| "it cannot start guests (self-check failed)".into());
        self.disabled.clone().or_else(failure)
    }

    /// Whether it was removed from the cell, and no other node has joined under its name.
    pub fn is_retired(&self) -> bool {
        self.endpoint.is_empty()
    }
}

impl Record for Node {
    const TABLE: &'static str = "p/node/";
    const ABOUT: About<Node> = About::<Self>::new("node", WrittenBy::Both, RecordLimit::Operators)
        .with_redaction(Redaction::Included)
        .audited(AuditRank(530), |stored| AuditSummary::named(stored.name));
    type Stored = stored::Node;
    type Id = str;

    fn id(&self) -> String {
        self.name.clone()
    }

    fn to_stored(&self) -> stored::Node {
        stored::Node {
            name: self.name.clone(),
            id: bytes(&self.id),
            provider: bytes(self.provider.as_uuid()),
            endpoint: self.endpoint.clone(),
            boot_id: self.boot_id.clone(),
            hypervisor: self.hypervisor.clone(),
            hypervisor_version: self.hypervisor_version,
            facts: self.facts.clone(),
            release: self.release.clone(),
            disabled: self.disabled.is_some(),
            disabled_reason: self.disabled.clone().unwrap_or_default(),
            spare: self.is_spare,
            zone: self.zone.clone(),
            incarnation: self.incarnation,
            process_nonce: self.process_nonce,
            generation: self.generation,
            offer: self.offer,
            traits: self.traits.clone(),
            created_us: self.created.map_or(0, Wall::as_micros),
            started_us: self.started.map_or(0, Wall::as_micros),
        }
    }

    fn from_stored(stored: stored::Node) -> Result<Node, String> {
        Ok(Node {
            id: uuid(&stored.id)?,
            provider: ProviderId::from_uuid(uuid(&stored.provider)?),
            name: stored.name,
            endpoint: stored.endpoint,
            boot_id: stored.boot_id,
            hypervisor: stored.hypervisor,
            hypervisor_version: stored.hypervisor_version,
            facts: stored.facts,
            release: stored.release,
            disabled: stored.disabled.then_some(stored.disabled_reason),
            is_spare: stored.spare,
            zone: stored.zone,
            incarnation: stored.incarnation,
            process_nonce: stored.process_nonce,
            generation: stored.generation,
            offer: stored.offer,
            traits: stored.traits,
            created: time(stored.created_us),
            started: time(stored.started_us),
        })
    }
}

fn time(micros: u64) -> Option<Wall> {
    (micros > 0).then(|| Wall::from_micros(micros))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use store::{Txn, View};

    use super::*;

    #[test]
    fn zone_lookups_read_one_node_per_zone() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), crate::indexes()).await.unwrap();
            let mut txn = Txn::new();
            for number in 0..30 {
                let zone = ["west", "east", "east-2"][number % 3].to_owned();
                let node = Node { zone, ..Node::new(format!("n{number}"), ProviderId::random(&world)) };
                txn.create(node.key(), node.encode());
            }
            view.store().commit(txn).await.unwrap();
            let checked = view.read(|reader| {
                assert_eq!(Vec::from_iter(zones(reader)), ["east", "east-2", "west"]);
                assert_eq!(["east", "eas"].map(|zone| has_zone(reader, zone)), [true, false]);
                let reads = std::cell::Cell::new(0);
                assert_eq!(any_in_zone(reader, "west", |_| reads.replace(reads.get() + 1) == 0), Ok(true));
                assert_eq!((reads.get(), any_in_zone(reader, "west", |node| node.zone != "west")), (1, Ok(false)));
            });
            checked.await.unwrap();
        });
    }
}
