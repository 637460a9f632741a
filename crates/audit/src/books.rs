//! All records that say who holds what, read once, and whose hands a server's things are in.

use std::collections::{BTreeMap, BTreeSet};

use coordinator::progress::{Next, Progress};
use coordinator::record::{busy_key, id_in};
use coordinator::{Work, WorkId};
use idempotency::Kept;
use ids::uuid::Uuid;
use networks::{Network, NetworkId, Port, Subnet, SubnetId};
use nodes::Aggregate;
use placement::tree::DEPTH_MAX;
use placement::{Claim, Holder as HeldBy, Node, Provider, ProviderId};
use servers::operation::{BOOT, MOVE, SHELVE};
use servers::{Migration, Reservation, ReservationId, Server, VmState};
use store::{Key, Reader, Record};
use volumes::Volume;

use crate::account::Holder;

/// The records. Servers and claims by the bits that name both.
pub(crate) struct Books {
    pub(crate) works: BTreeMap<WorkId, Work>,
    /// The boot that runs on a server.
    boots: BTreeMap<Uuid, WorkId>,
    pub(crate) servers: BTreeMap<Uuid, Server>,
    pub(crate) claims: BTreeMap<Uuid, Claim>,
    pub(crate) providers: BTreeMap<ProviderId, Provider>,
    nodes: BTreeSet<String>,
    /// Works that are at their first step, forward or back.
    claiming: BTreeSet<WorkId>,
    /// What holds each place of a reservation.
    pub(crate) places: BTreeMap<Uuid, ReservationId>,
    /// The consumers of the claims that migrations hold.
    pub(crate) moving: BTreeSet<Uuid>,
    /// Servers that are moving or being shelved: their ports follow them in parts.
    pub(crate) migrating: BTreeSet<Uuid>,
    pub(crate) ports: Vec<Port>,
    pub(crate) subnets: BTreeMap<SubnetId, Subnet>,
    pub(crate) networks: BTreeMap<NetworkId, Network>,
    pub(crate) aggregates: Vec<Aggregate>,
    /// Volumes by the bits that name them and their claims.
    pub(crate) volumes: BTreeMap<Uuid, Volume>,
    /// Volumes to which something is being done.
    pub(crate) busy_volumes: BTreeSet<Uuid>,
    /// Requests that may be repeated, with their accounts and what these are charged.
    pub(crate) repeatable: Vec<(Key, Key, u64)>,
}

/// A table, but for what cannot be read of it: that is found for all tables alike.
fn all<R: Record>(reader: &Reader<'_>) -> Vec<R> {
    reader.range(R::all()).filter_map(|(_, entry)| Some(R::decode_entry(entry).ok()?.0)).collect()
}

fn by<R: Record, K: Ord>(reader: &Reader<'_>, id: impl Fn(&R) -> K) -> BTreeMap<K, R> {
    all::<R>(reader).into_iter().map(|record| (id(&record), record)).collect()
}

impl Books {
    pub(crate) fn read(reader: &Reader<'_>) -> Books {
        let works = by(reader, |work: &Work| work.id);
        let runs = |work: &&Work| reader.entry(&busy_key(&work.subject)).and_then(id_in) == Some(work.id);
        let boots = works.values().filter(|work| work.kind == BOOT).filter(runs);
        let boots = boots.filter_map(|work| Some((Uuid::try_parse(&work.subject).ok()?, work.id))).collect();
        let reservations: Vec<Reservation> = all(reader);
        let places = reservations.iter().flat_map(|held| held.places.iter().map(|place| (*place.as_uuid(), held.id)));
        let claims = |work: &&WorkId| {
            let journal = coordinator::record::journal(reader, **work).unwrap_or_default();
            match Progress::replay(usize::MAX, &journal).next() {
                Next::Run(step) | Next::Undo(step) => step == 0,
                Next::Fail(_) => true,
                Next::Succeed => false,
            }
        };
        let claiming = works.keys().filter(claims).copied().collect();
        let volumes = by(reader, |volume: &Volume| *volume.id.as_uuid());
        let is_busy = |volume: &Uuid| reader.entry(&busy_key(&volume.to_string())).is_some();
        let migrations: Vec<Migration> = all(reader);
        let moves = works.values().filter(|work| [MOVE, SHELVE].contains(&work.kind.as_str()));
        Books {
            moving: migrations.iter().flat_map(|it| &it.claims).map(|claim| *claim.as_uuid()).collect(),
            migrating: moves.filter_map(|work| Uuid::try_parse(&work.subject).ok()).collect(),
            claiming,
            places: places.collect(),
            boots,
            works,
            servers: by(reader, |server: &Server| *server.id.as_uuid()),
            claims: by(reader, |claim: &Claim| *claim.consumer.as_uuid()),
            providers: by(reader, |provider: &Provider| provider.id),
            nodes: all::<Node>(reader).into_iter().map(|node| node.name).collect(),
            ports: all(reader),
            subnets: by(reader, |subnet: &Subnet| subnet.id),
            networks: by(reader, |network: &Network| network.id),
            aggregates: all(reader),
            busy_volumes: volumes.keys().copied().filter(is_busy).collect(),
            volumes,
            repeatable: reader
                .range(Kept::all())
                .filter_map(|(key, entry)| {
                    let (kept, _) = Kept::decode_entry(entry).ok()?;
                    Some((key.clone(), idempotency::account_of(key)?, kept.charge))
                })
                .collect(),
        }
    }

    /// The boot that is still under way for a server, forward or back.
    pub(crate) fn boot(&self, server: &Server) -> Option<WorkId> {
        self.boots.get(server.id.as_uuid()).copied()
    }

    /// Whether the boot that holds a claim may not have all of the server's ports: it takes them, or gives them back, or has only
    /// what was taken with the acceptance of its server.
    pub(crate) fn is_partial(&self, claim: &Claim) -> bool {
        match &claim.holder {
            HeldBy::Work(work) => self.claiming.contains(&WorkId::from_uuid(*work.as_uuid())),
            HeldBy::Consumer => false,
        }
    }

    /// Whose hands a server's quota is in: its boot's until it is handed over, then its own.
    pub(crate) fn holder(&self, server: &Server) -> Holder {
        let boot = self.boot(server).filter(|_| server.node.is_none());
        boot.map_or_else(|| Holder::Consumer(format!("server {}", server.id)), Holder::Work)
    }

    /// Whether the ports that are made for a server are charged: not any more once its boot has failed and is undone.
    pub(crate) fn ports_charged(&self, server: &Server) -> bool {
        server.node.is_some() || self.boot(server).is_some() || server.state != VmState::Error
    }

    /// The name of the node that a claim is on: what is the root of a provider's tree and has a node's name.
    pub(crate) fn node_of(&self, claim: &Claim) -> Option<&str> {
        let roots = claim.takes.keys().filter_map(|provider| self.root(*provider));
        roots.into_iter().map(|root| root.name.as_str()).find(|name| self.nodes.contains(*name))
    }

    fn root(&self, provider: ProviderId) -> Option<&Provider> {
        let mut found = self.providers.get(&provider)?;
        for _ in 0..=DEPTH_MAX {
            let Some(parent) = found.parent.and_then(|parent| self.providers.get(&parent)) else { break };
            found = parent;
        }
        Some(found)
    }
}
