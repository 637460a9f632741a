//! The service through which nodes read and write the firmware state of their guests.
//!
//! A server's node has access, and so has the destination of its migration under that migration's placement epoch.
//! The source loses access when an evacuation has a destination, or when the destination has written.

use std::sync::Arc;

use bytes::Bytes;
use node_spec::security::STATE_BYTES_MAX;
use proto::coordinator::v1 as wire;
use proto::coordinator::v1::firmware_state_service_server::{FirmwareStateService, FirmwareStateServiceServer};
use secrets::{Subject, Vault};
use store::{Reader, Record, Revision, Txn, View};
use tonic::{Request, Response, Status};
use world::World;

use super::FirmwareStateRecord;
use crate::location;
use crate::migration::{Migration, MigrationStage, MigrationType};
use crate::server::{Server, ServerId, Task, VmState};
use store::fields::uuid;

const NOT_PLACED: &str = "the server is not on this node";
const MISSING: &str = "they are missing in the store: restore a backup, or rebuild the server to create new ones";

/// The gRPC service.
pub fn service(
    world: &World,
    view: &Arc<View>,
    vault: &Vault,
) -> FirmwareStateServiceServer<impl FirmwareStateService> {
    FirmwareStateServiceServer::new(Service { world: world.clone(), view: Arc::clone(view), vault: vault.clone() })
}

struct Service {
    world: World,
    view: Arc<View>,
    vault: Vault,
}

/// The copy of a guest for which a node calls.
struct Placement {
    server: ServerId,
    node: String,
    epoch: u64,
}

/// The records that a node with access has found.
struct Access {
    server: Server,
    is_migrating: bool,
    record: Option<(FirmwareStateRecord, Revision)>,
    /// The preconditions of that access.
    guard: Txn,
}

/// The outer error is transient, the inner one a refusal.
type Decision<T> = Result<Result<T, &'static str>, String>;

fn access(reader: &Reader<'_>, placement: &Placement) -> Result<Option<Access>, store::DecodeError> {
    let Some((server, revision)) = reader.get::<Server>(&placement.server)? else { return Ok(None) };
    let mut guard = Txn::new();
    guard.unchanged(server.key(), revision);
    let record = reader.get::<FirmwareStateRecord>(&server.id)?;
    let last_writer = record.as_ref().map(|(record, _)| (record.node.as_str(), record.placement_epoch));
    let mut is_allowed = location::node_of(reader, &server).as_ref() == Some(&placement.node);
    let migration = Migration::open(reader, server.id)?.filter(|(it, _)| it.stage != MigrationStage::Finished);
    if let Some((migration, revision)) = &migration {
        guard.unchanged(migration.key(), *revision);
        if let Some(destination) = migration.other_node() {
            if destination == placement.node {
                is_allowed |= placement.epoch == migration.placement_epoch;
            } else {
                is_allowed &= migration.migration_type != MigrationType::Evacuation
                    && last_writer != Some((destination, migration.placement_epoch));
            }
        }
    }
    let is_stale = last_writer.is_some_and(|(node, epoch)| node == placement.node && epoch > placement.epoch);
    let is_allowed = is_allowed && !is_stale && server.task != Some(Task::Deleting);
    Ok(is_allowed.then(|| Access { server, is_migrating: migration.is_some(), record, guard }))
}

impl Service {
    fn placement(&self, node: String, placement: Option<wire::GuestPlacement>) -> Result<Placement, rpc::Error> {
        let wire::GuestPlacement { guest, placement_epoch, generation } = placement.unwrap_or_default();
        if generation > self.view.revision().generation().as_u64() {
            return Err(rpc::Error::not_now("the node has served a later generation of the cell"));
        }
        Ok(Placement {
            server: ServerId::from_uuid(uuid(&guest).map_err(rpc::Error::no)?),
            node,
            epoch: placement_epoch,
        })
    }

    /// The server's record. It is created only with a new disk, never in place of a lost one.
    async fn get(&self, placement: &Placement) -> Decision<FirmwareStateRecord> {
        let decided = self.view.decide(|reader, txn| {
            let Some(access) = access(reader, placement).map_err(|error| error.to_string())? else {
                return Ok(Err(NOT_PLACED));
            };
            let Access { server, is_migrating, record, guard } = access;
            if let Some((record, _)) = record {
                return Ok(Ok(record));
            }
            if is_migrating || (server.state.kind() != VmState::Building && server.task != Some(Task::Rebuilding)) {
                return Ok(Err(MISSING));
            }
            let (id, key) = (server.id.to_string(), hex::encode(self.world.random::<32>()));
            let key = self.vault.encrypt(&self.world, (reader, txn), Subject::FirmwareState(&id), &key);
            let record = FirmwareStateRecord {
                server: server.id,
                origin: None,
                project: server.project.to_string(),
                key: key.map_err(|error| error.0)?,
                state: Bytes::new(),
                version: 0,
                node: String::new(),
                placement_epoch: 0,
                is_outdated: false,
            };
            txn.merge(guard);
            txn.create(record.key(), record.encode());
            Ok::<_, String>(Ok(record))
        });
        Ok(decided.await?.value)
    }

    async fn put(&self, placement: &Placement, replaces: u64, state: &Bytes) -> Decision<()> {
        if state.len() > STATE_BYTES_MAX {
            return Ok(Err("they exceed the size limit"));
        }
        let decided = self.view.decide(|reader, txn| {
            let Some(access) = access(reader, placement).map_err(|error| error.to_string())? else {
                return Ok(Err(NOT_PLACED));
            };
            let Some((mut record, revision)) = access.record else { return Ok(Err(MISSING)) };
            if record.version != replaces {
                return Err("they have changed since they were read".to_owned());
            }
            (record.node, record.placement_epoch) = (placement.node.clone(), placement.epoch);
            (record.version, record.is_outdated) = (replaces + 1, state.is_empty());
            if !state.is_empty() {
                record.state = state.clone();
            }
            txn.merge(access.guard);
            txn.replace(record.key(), revision, record.encode());
            Ok(Ok(()))
        });
        Ok(decided.await?.value)
    }
}

fn answer<T>(decision: Decision<T>) -> Result<T, rpc::Error> {
    decision.map_err(rpc::Error::not_now)?.map_err(rpc::Error::no)
}

#[tonic::async_trait]
impl FirmwareStateService for Service {
    async fn get_firmware_state(
        &self,
        request: Request<wire::GetFirmwareStateRequest>,
    ) -> Result<Response<wire::GetFirmwareStateResponse>, Status> {
        let node = rpc::peer_of(&request)?.name;
        let placement = self.placement(node, request.into_inner().placement)?;
        let record = answer(self.get(&placement).await)?;
        let key = self.vault.decrypt_for(Subject::FirmwareState(&record.key_subject()), &record.key);
        let FirmwareStateRecord { origin, state, version, is_outdated, .. } = record;
        let origin = origin.map(|origin| store::fields::bytes(origin.as_uuid()));
        let key = key.map_err(|error| rpc::Error::not_now(error.0))?;
        Ok(Response::new(wire::GetFirmwareStateResponse { key, state, version, is_outdated, origin }))
    }

    async fn put_firmware_state(
        &self,
        request: Request<wire::PutFirmwareStateRequest>,
    ) -> Result<Response<wire::PutFirmwareStateResponse>, Status> {
        let node = rpc::peer_of(&request)?.name;
        let wire::PutFirmwareStateRequest { placement, replaces, state } = request.into_inner();
        answer(self.put(&self.placement(node, placement)?, replaces, &state).await)?;
        Ok(Response::new(wire::PutFirmwareStateResponse {}))
    }
}

#[cfg(test)]
mod tests {
    use proto::compute::state::v1 as stored;

    use super::*;

    async fn add_server(service: &Service, state: stored::VmState) -> ServerId {
        let id = ServerId::random(&service.world);
        let mut server = stored::Server { project: "p".into(), user: "u".into(), ..stored::Server::default() };
        (server.id, server.node) = (id.as_uuid().as_bytes().to_vec().into(), "n1".into());
        server.set_state(state);
        let server = Server::from_stored(server).unwrap();
        let mut txn = Txn::new();
        txn.create(server.key(), server.encode());
        service.view.store().commit(txn).await.unwrap();
        id
    }

    #[test]
    fn only_the_current_placement_reads_and_writes() {
        world_sim::run(async {
            let world = world_sim::world();
            let indexes = [crate::indexes(), placement::indexes(), networks::indexes()].concat();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), indexes).await.unwrap();
            let service = Service { vault: Vault::in_memory(&world), world, view };
            let server = add_server(&service, stored::VmState::Building).await;
            let at = |node: &str, epoch| Placement { server, node: node.to_owned(), epoch };
            let (new, old) = (Bytes::from_static(b"new"), Bytes::from_static(b"old"));

            assert_eq!(service.get(&at("n2", 7)).await, Ok(Err(NOT_PLACED)));
            let created = service.get(&at("n1", 7)).await.unwrap().unwrap();
            assert_eq!(FirmwareStateRecord::from_stored(created.to_stored()).as_ref(), Ok(&created));
            assert_eq!(service.put(&at("n1", 7), 0, &new).await, Ok(Ok(())));
            assert!(service.put(&at("n1", 7), 0, &old).await.is_err(), "a delayed request");
            assert_eq!(service.put(&at("n1", 6), 1, &old).await, Ok(Err(NOT_PLACED)));
            assert_eq!(service.put(&at("n2", 8), 1, &old).await, Ok(Err(NOT_PLACED)));
            assert!(service.put(&at("n1", 7), 1, &vec![0; STATE_BYTES_MAX + 1].into()).await.unwrap().is_err());
            assert_eq!(service.put(&at("n1", 7), 1, &Bytes::new()).await, Ok(Ok(())));
            let stored = service.get(&at("n1", 7)).await.unwrap().unwrap();
            assert_eq!((stored.key, stored.state, stored.version, stored.is_outdated), (created.key, new, 2, true));

            let server = add_server(&service, stored::VmState::Stopped).await;
            assert_eq!(service.get(&Placement { server, ..at("n1", 0) }).await, Ok(Err(MISSING)));
        });
    }
}
