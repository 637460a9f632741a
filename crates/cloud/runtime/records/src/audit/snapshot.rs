//! A snapshot of all records that hold resources, and the holder of each server's resources.

use std::collections::{BTreeMap, BTreeSet};

use coordinator::progress::{NextStep, Progress};
use coordinator::record::{busy_key, id_in};
use coordinator::{Operation, OperationId};
use idempotency::IdempotencyRecord;
use networks::{Network, NetworkId, Port, Subnet, SubnetId};
use nodes::Aggregate;
use placement::tree::DEPTH_MAX;
use placement::{Claim, Holder as ClaimHolder, Node, Provider, ProviderId};
use servers::operation::{BOOT, MIGRATE, RESTORE, SHELVE, claim_step};
use servers::{Migration, Reservation, ReservationId, Server, VmState};
use store::{Key, Reader, Record};
use volumes::VolumeRecord;
use world::ids::uuid::Uuid;

use crate::audit::account::Holder;

/// The records. Servers and claims are keyed by their shared UUID.
pub(crate) struct RecordSnapshot {
    pub(crate) operations: BTreeMap<OperationId, Operation>,
    /// The running boot operation of each server.
    boots: BTreeMap<Uuid, OperationId>,
    pub(crate) servers: BTreeMap<Uuid, Server>,
    pub(crate) claims: BTreeMap<Uuid, Claim>,
    pub(crate) providers: BTreeMap<ProviderId, Provider>,
    nodes: BTreeSet<String>,
    /// Operations that are running or undoing the step that claims, or an earlier one.
    claiming: BTreeSet<OperationId>,
    pub(crate) reservations: Vec<Reservation>,
    /// The reservation that holds each slot.
    pub(crate) reserved_slots: BTreeMap<Uuid, ReservationId>,
    /// The consumers of the claims that migrations hold.
    pub(crate) migration_claims: BTreeSet<Uuid>,
    /// Servers that are migrating or being shelved; their ports are rebound in batches.
    pub(crate) migrating: BTreeSet<Uuid>,
    pub(crate) ports: Vec<Port>,
    pub(crate) subnets: BTreeMap<SubnetId, Subnet>,
    pub(crate) networks: BTreeMap<NetworkId, Network>,
    pub(crate) aggregates: Vec<Aggregate>,
    /// Volumes, keyed by the UUID that they share with their claims.
    pub(crate) volumes: BTreeMap<Uuid, VolumeRecord>,
    /// Volumes with a running operation.
    pub(crate) busy_volumes: BTreeSet<Uuid>,
    /// Idempotency records, each with its account and its charge.
    pub(crate) idempotency_records: Vec<(Key, Key, u64)>,
}

/// All readable records of a table. Unreadable ones are reported separately, for all tables.
pub(crate) fn all<R: Record>(reader: &Reader<'_>) -> Vec<R> {
    reader.range(R::all()).filter_map(|(_, entry)| Some(R::decode_entry(entry).ok()?.0)).collect()
}

fn by<R: Record, K: Ord>(reader: &Reader<'_>, id: impl Fn(&R) -> K) -> BTreeMap<K, R> {
    all::<R>(reader).into_iter().map(|record| (id(&record), record)).collect()
}

impl RecordSnapshot {
    pub(crate) fn read(reader: &Reader<'_>) -> RecordSnapshot {
        let operations = by(reader, |operation: &Operation| operation.id);
        let runs =
            |operation: &&Operation| reader.entry(&busy_key(&operation.subject)).and_then(id_in) == Some(operation.id);
        let boots = operations.values().filter(|operation| operation.kind == BOOT).filter(runs);
        let boots =
            boots.filter_map(|operation| Some((Uuid::try_parse(&operation.subject).ok()?, operation.id))).collect();
        let reservations: Vec<Reservation> = all(reader);
        let slots = reservations
            .iter()
            .flat_map(|reservation| reservation.slots.iter().map(|slot| (*slot.as_uuid(), reservation.id)));
        let claims = |operation: &&OperationId| {
            let journal = coordinator::record::journal(reader, **operation).unwrap_or_default();
            match Progress::replay(usize::MAX, &journal).next() {
                NextStep::Run(step) | NextStep::Undo(step) => step <= claim_step(&operations[*operation]),
                NextStep::Fail(_) => true,
                NextStep::Succeed => false,
            }
        };
        let claiming = operations.keys().filter(claims).copied().collect();
        let volumes = by(reader, |volume: &VolumeRecord| *volume.id.as_uuid());
        let is_busy = |volume: &Uuid| reader.entry(&busy_key(&volume.to_string())).is_some();
        let migrations: Vec<Migration> = all(reader);
        let migrating_operations =
            operations.values().filter(|operation| [MIGRATE, RESTORE, SHELVE].contains(&operation.kind.as_str()));
        RecordSnapshot {
            migration_claims: migrations.iter().flat_map(|it| &it.claims).map(|claim| *claim.as_uuid()).collect(),
            migrating: migrating_operations.filter_map(|operation| Uuid::try_parse(&operation.subject).ok()).collect(),
            claiming,
            reserved_slots: slots.collect(),
            reservations,
            boots,
            operations,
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
            idempotency_records: reader
                .range(IdempotencyRecord::all())
                .filter_map(|(key, entry)| {
                    let (record, _) = IdempotencyRecord::decode_entry(entry).ok()?;
                    Some((key.clone(), idempotency::account_of(key)?, record.charge))
                })
                .collect(),
        }
    }

    /// The boot operation that is still running or being undone for a server.
    pub(crate) fn boot(&self, server: &Server) -> Option<OperationId> {
        self.boots.get(server.id.as_uuid()).copied()
    }

    /// Whether the boot that holds a claim may lack some of the server's ports: it is allocating or releasing them, or
    /// has only those allocated when the server was accepted.
    pub(crate) fn is_partial(&self, claim: &Claim) -> bool {
        match &claim.holder {
            ClaimHolder::Operation(operation) => self.claiming.contains(&OperationId::from_uuid(*operation.as_uuid())),
            ClaimHolder::Consumer => false,
        }
    }

    /// The holder of a server's quota: its boot operation until the handover, then the server.
    pub(crate) fn holder(&self, server: &Server) -> Holder {
        let boot = self.boot(server).filter(|_| server.node.is_none());
        boot.map_or_else(|| Holder::Consumer(format!("server {}", server.id)), Holder::Operation)
    }

    /// Whether the ports created for a server are charged. They are not once its boot has failed and is undone.
    pub(crate) fn ports_charged(&self, server: &Server) -> bool {
        server.node.is_some() || self.boot(server).is_some() || server.state.kind() != VmState::Error
    }

    /// The node of a claim: the root of one of its providers' trees that has a node's name.
    pub(crate) fn node_of(&self, claim: &Claim) -> Option<&str> {
        let roots = claim.allocations.keys().filter_map(|provider| self.root(*provider));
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
