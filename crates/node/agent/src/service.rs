//! The node's RPC service: verifies and decodes requests, delegates them, and encodes responses.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use agent_core::{Action, BackupAction, Command, Generation, Input, Refusal, VolumeAction};
use driver::balancer::TlsFile;
use driver::{BalancerId, ConsoleSession, DriverError, MigrationControl, NetworkId, PortId, VolumeId};
use driver::{Freeze, MigrationState, Quiesce, QuiesceId};
use futures_util::Stream;
use node_spec::DecodeError;
use node_spec::connection::CONNECTIONS_MAX;
use node_spec::message::{all, bytes, id};
use proto::agent::v1::agent_service_server::{AgentService, AgentServiceServer};
use proto::agent::v1::{
    ApplyNetworksRequest, ApplyNetworksResponse, ConsoleSessionRequest, ConsoleSessionResponse, DescribeGuestRequest,
    DescribeGuestResponse, FindPortRequest, FindPortResponse, ListGuestsRequest, ListGuestsResponse, PerformRequest,
    PerformResponse, ReadConsoleRequest, ReadConsoleResponse, SetPasswordRequest, SetPasswordResponse,
    SteerMoveRequest, SteerMoveResponse, TakeConnectionsRequest, TakeConnectionsResponse, TakeGuestRequest,
    TakeGuestResponse, TakeStockRequest, TakeStockResponse,
};
use proto::agent::v1::{GetBalancerStatsRequest, GetBalancerStatsResponse};
use proto::agent::v1::{
    QuiesceRequest, QuiesceResponse, RevokeLeaseRequest, RevokeLeaseResponse, UnquiesceRequest, UnquiesceResponse,
};
use signing::Refusal as SignatureRefusal;
use tonic::{Request, Response, Status, Streaming};

use crate::neighbours::SavedUpdate;
use crate::node::Node;
use crate::signatures::SignedRequest;
use crate::wire;

/// The maximum number of console bytes in one response.
const CONSOLE_BYTES_MAX: usize = 1024 * 1024;
/// The maximum size of a command, which includes user data and the guest's networks.
const COMMAND_BYTES_MAX: usize = 64 * 1024 * 1024;
/// How long the sender of a backup waits for its end, before it is told to ask again.
const BACKUP_WAIT: Duration = Duration::from_secs(3);

/// The service of `node`, to be mounted behind an `rpc::Server` with the node's own certificate.
pub fn service(node: &Arc<Node>) -> AgentServiceServer<impl AgentService> {
    AgentServiceServer::new(Agent(Arc::clone(node))).max_decoding_message_size(COMMAND_BYTES_MAX)
}

struct Agent(Arc<Node>);

impl Agent {
    /// The message of `request`, once its signatures are verified and queued for the log.
    fn verified<R: SignedRequest>(&self, request: Request<R>) -> Result<R, Status> {
        let (node, peer) = (&self.0, rpc::peer_of(&request)?);
        let mut request = request.into_inner();
        let signed = request.take_signature();
        if request.is_read_only() || !node.journal.requires_signatures() {
            return Ok(request);
        }
        match node.commands.verify(&peer, node.incarnation.load(Ordering::Relaxed), &request, signed) {
            Ok(signed) if R::IS_LOGGED => node.journal.record_signatures(node.name(), signed),
            Ok(_) => {}
            Err(refusal) => {
                let description = format!("{} from {peer} to {}", signing::command::method::<R>(), node.name());
                node.config.refusals.report("command", &description, &refusal);
                return Err(unverified(node.name(), &refusal));
            }
        }
        Ok(request)
    }
}

#[tonic::async_trait]
impl AgentService for Agent {
    async fn perform(&self, request: Request<PerformRequest>) -> Result<Response<PerformResponse>, Status> {
        let cx = rpc::cx_of(&request)?;
        let mut request = self.verified(request)?;
        let tls_files: Vec<TlsFile> = all(std::mem::take(&mut request.tls_files)).map_err(bad)?;
        for known in &request.keys {
            let volume = VolumeId::from_uuid(id(&known.volume).map_err(bad)?);
            self.0.config.driver.storage.set_volume_key(volume, &known.key).map_err(driver_status)?;
        }
        if let Some(operation) = request.operation.as_ref().filter(|operation| !operation.ended.is_empty()) {
            let ranges = operation.ended.iter().map(|range| range.start..range.end).collect();
            self.0.feed(Input::OperationsEnded(Generation::of(operation.epoch), ranges));
        }
        let command = Command::try_from(request).map_err(bad)?;
        let exported = if let Action::Volume(VolumeAction::Export(volume, export)) = &command.action {
            export.key.is_some().then_some(*volume)
        } else {
            None
        };
        let incoming = command.action.builds().and_then(|spec| spec.incoming_migration()).and(command.subject.guest());
        let is_backup = matches!(command.action, Action::Backup(BackupAction::Stream(_)));
        let cx = cx.about(&command.subject.id());
        let guest = command.subject.guest();
        let machine = guest.map(|guest| self.0.config.driver.hypervisor.describe_machine(guest)).unwrap_or_default();
        let answer = match is_backup {
            // Boxed, so that the future of every other command is small.
            true => Box::pin(self.0.world.timeout(BACKUP_WAIT, self.0.perform(&cx, command))).await.ok(),
            false => Some(self.0.perform_with_files(&cx, command, &tls_files).await),
        };
        let Some(answer) = answer else {
            return Ok(Response::new(PerformResponse { is_running: true, ..PerformResponse::default() }));
        };
        if let Some(guest) = guest {
            self.0.report_new_machine(guest, &machine);
        }
        let reached = answer.map_err(refused)?;
        let port = match exported {
            // It may have been exported to another guest since; the caller then retries, or no longer needs it.
            Some(volume) => self.0.config.driver.storage.export_port(volume).await.map_err(driver_status)?.into(),
            None => 0,
        };
        let migration_ports = match incoming {
            // A guest that is no longer being received is unreachable for the source, which ends the migration.
            Some(guest) => self.0.config.driver.hypervisor.migration_ports(guest).await.ok().map(Into::into),
            None => None,
        };
        Ok(Response::new(PerformResponse { port, migration_ports, ..wire::reached(reached) }))
    }

    async fn describe_guest(
        &self,
        request: Request<DescribeGuestRequest>,
    ) -> Result<Response<DescribeGuestResponse>, Status> {
        let guest = wire::guest(&request.into_inner().guest).map_err(bad)?;
        let spec =
            self.0.described(guest).ok_or_else(|| Status::from(rpc::Error::no("this node has no such guest")))?;
        Ok(Response::new(DescribeGuestResponse {
            hardware: self.0.config.driver.hypervisor.hardware(guest).await.map_err(driver_status)?,
            config_drive: spec.config_drive,
            meta_data: spec.meta_data.clone(),
            network_data: spec.network_data.clone(),
        }))
    }

    async fn steer_move(&self, request: Request<SteerMoveRequest>) -> Result<Response<SteerMoveResponse>, Status> {
        let SteerMoveRequest { guest, placement_epoch, abort, force, .. } = self.verified(request)?;
        let progress = self.0.config.driver.hypervisor.control_migration(
            wire::guest(&guest).map_err(bad)?,
            placement_epoch,
            MigrationControl { abort, force },
        );
        Ok(Response::new(progress.into()))
    }

    async fn revoke_lease(
        &self,
        request: Request<RevokeLeaseRequest>,
    ) -> Result<Response<RevokeLeaseResponse>, Status> {
        let RevokeLeaseRequest { node, incarnation, cluster, .. } = self.verified(request)?;
        let lease = self.0.config.driver.lease.as_ref().filter(|lease| lease.cluster() == cluster);
        let lease =
            lease.ok_or_else(|| rpc::Error::no(format!("this node does not use the Ceph cluster {cluster}")))?;
        lease.revoke(&node, incarnation).await.map_err(driver_status)?;
        Ok(Response::new(RevokeLeaseResponse {}))
    }

    async fn take_connections(
        &self,
        request: Request<TakeConnectionsRequest>,
    ) -> Result<Response<TakeConnectionsResponse>, Status> {
        let TakeConnectionsRequest { guest, key, connections } = request.into_inner();
        let guest = wire::guest(&guest).map_err(bad)?;
        let spec = self.0.activation_command(guest, &key).and_then(|_| self.0.described(guest));
        let spec = spec.ok_or_else(|| Status::from(rpc::Error::no("no incoming guest has this key")))?;
        if connections.len() > CONNECTIONS_MAX {
            return Err(rpc::Error::no(format!("at most {CONNECTIONS_MAX} connections migrate with a guest")).into());
        }
        self.0.config.driver.network.expect_connections(&spec.nics, all(connections).map_err(bad)?);
        Ok(Response::new(TakeConnectionsResponse {}))
    }

    async fn take_guest(&self, request: Request<TakeGuestRequest>) -> Result<Response<TakeGuestResponse>, Status> {
        let cx = rpc::cx_of(&request)?;
        let TakeGuestRequest { guest, key } = request.into_inner();
        let guest = wire::guest(&guest).map_err(bad)?;
        let unknown = || Status::from(rpc::Error::no("no incoming guest has this key"));
        let command = self.0.activation_command(guest, &key).ok_or_else(unknown)?;
        self.0.perform(&cx.about(&guest), command).await.map_err(refused)?;
        Ok(Response::new(TakeGuestResponse {}))
    }

    async fn set_password(
        &self,
        request: Request<SetPasswordRequest>,
    ) -> Result<Response<SetPasswordResponse>, Status> {
        let SetPasswordRequest { guest, user, password, .. } = self.verified(request)?;
        let guest = wire::guest(&guest).map_err(bad)?;
        self.0.config.driver.hypervisor.set_password(guest, &user, &password).await.map_err(driver_status)?;
        Ok(Response::new(SetPasswordResponse {}))
    }

    async fn quiesce(&self, request: Request<QuiesceRequest>) -> Result<Response<QuiesceResponse>, Status> {
        let request = self.verified(request)?;
        let guest = wire::guest(&request.guest).map_err(bad)?;
        let spec = self.0.described(guest).filter(|spec| spec.migration_state == MigrationState::Resident);
        let spec = spec.ok_or_else(|| Status::from(rpc::Error::no("this node has no such guest")))?;
        if !request.volume.is_empty() && !spec.volumes.iter().any(|it| request.volume == it.id.as_uuid().as_bytes()[..])
        {
            return Err(rpc::Error::no("the volume is not attached to the guest").into());
        }
        let freeze = match (request.requires_freeze, request.freezes) {
            (true, _) => Freeze::Required,
            (false, true) => Freeze::IfPossible,
            (false, false) => Freeze::Never,
        };
        let id = QuiesceId::from_uuid(id(&request.id).map_err(bad)?);
        let quiesce = Quiesce { id, freeze, pauses: request.pauses, ends_with_copy: request.ends_with_copy };
        self.0.config.driver.hypervisor.quiesce(guest, quiesce).await.map_err(driver_status)?;
        Ok(Response::new(QuiesceResponse {}))
    }

    async fn unquiesce(&self, request: Request<UnquiesceRequest>) -> Result<Response<UnquiesceResponse>, Status> {
        let request = self.verified(request)?;
        let guest = wire::guest(&request.guest).map_err(bad)?;
        let id = QuiesceId::from_uuid(id(&request.id).map_err(bad)?);
        let has_held = self.0.config.driver.hypervisor.unquiesce(guest, id).await.map_err(driver_status)?;
        crate::firmware_state::save_for_copy(&self.0, guest).await;
        Ok(Response::new(UnquiesceResponse { has_held }))
    }

    async fn apply_networks(
        &self,
        mut request: Request<ApplyNetworksRequest>,
    ) -> Result<Response<ApplyNetworksResponse>, Status> {
        let (node, peer) = (self.0.name(), rpc::peer_of(&request)?);
        // The signature covers the digests of the updates.
        let updates = std::mem::take(&mut request.get_mut().updates);
        let mut request = self.verified(request)?;
        if !updates.iter().flat_map(|update| signing::sha256(update)).eq(request.update_digests.iter().copied()) {
            let description = format!("{} from {peer} to {node}", signing::command::method::<ApplyNetworksRequest>());
            self.0.config.refusals.report("command", &description, &SignatureRefusal::Altered);
            return Err(unverified(node, &SignatureRefusal::Altered));
        }
        let known = request.known.take();
        let mut shared = wire::shared_updates(node, updates).map_err(bad)?;
        let saved = SavedUpdate::of(node, &request, std::mem::take(&mut shared.encoded_locations));
        let descriptions = wire::descriptions(request, shared).map_err(bad)?;
        let applied = self.0.apply_networks(descriptions, saved).await.map_err(refused)?;
        Ok(Response::new(ApplyNetworksResponse {
            known: self.0.synced_revision(known.filter(|_| applied.is_complete())),
            ports_unknown: applied.ports_unknown.iter().map(|port| bytes(port.as_uuid())).collect(),
            networks_behind: applied.networks_behind.iter().map(|network| bytes(network.as_uuid())).collect(),
            groups_behind: applied.groups_behind.iter().map(|group| bytes(group.as_uuid())).collect(),
            ports_behind: applied.ports_behind.iter().map(|port| bytes(port.as_uuid())).collect(),
            dedicated_routers: self.0.list_guestless_routers(),
        }))
    }

    async fn read_console(
        &self,
        request: Request<ReadConsoleRequest>,
    ) -> Result<Response<ReadConsoleResponse>, Status> {
        let request = request.into_inner();
        let guest = wire::guest(&request.guest).map_err(bad)?;
        let bytes = usize::try_from(request.bytes_max).unwrap_or(usize::MAX).min(CONSOLE_BYTES_MAX);
        let text = self.0.config.driver.hypervisor.console(guest, bytes).await.map_err(driver_status)?;
        Ok(Response::new(ReadConsoleResponse { text }))
    }

    type ConverseStream = Pin<Box<dyn Stream<Item = Result<ConsoleSessionResponse, Status>> + Send>>;

    async fn converse(
        &self,
        request: Request<Streaming<ConsoleSessionRequest>>,
    ) -> Result<Response<Self::ConverseStream>, Status> {
        let mut requests = request.into_inner();
        let first =
            requests.message().await?.ok_or_else(|| Status::from(rpc::Error::no("the request names no guest")))?;
        let guest = wire::guest(&first.guest).map_err(bad)?;
        let console_type = wire::console_type(first.kind()).map_err(bad)?;
        let ConsoleSession { input, output } =
            self.0.config.driver.hypervisor.open_console(guest, console_type).await.map_err(driver_status)?;
        self.0.world.spawn("agent console session", async move {
            while let Ok(Some(chunk)) = requests.message().await {
                if input.send(chunk.data).await.is_err() {
                    return;
                }
            }
        });
        let output = futures_util::stream::unfold(output, |mut output| async move {
            output.recv().await.map(|data| (Ok(ConsoleSessionResponse { data }), output))
        });
        Ok(Response::new(Box::pin(output)))
    }

    async fn get_balancer_stats(
        &self,
        request: Request<GetBalancerStatsRequest>,
    ) -> Result<Response<GetBalancerStatsResponse>, Status> {
        let balancer = BalancerId::from_uuid(id(&request.into_inner().balancer).map_err(bad)?);
        let stats = self.0.config.driver.network.balancer_stats(balancer).await.map_err(driver_status)?;
        Ok(Response::new(GetBalancerStatsResponse { stats: Some((&stats).into()) }))
    }

    async fn list_guests(&self, _request: Request<ListGuestsRequest>) -> Result<Response<ListGuestsResponse>, Status> {
        let guests = self.0.reports().iter().map(|status| wire::report(status, String::new())).collect();
        Ok(Response::new(ListGuestsResponse { guests }))
    }

    async fn find_port(&self, request: Request<FindPortRequest>) -> Result<Response<FindPortResponse>, Status> {
        let request = request.into_inner();
        let network = NetworkId::from_uuid(id(&request.network).map_err(bad)?);
        let port = PortId::from_uuid(id(&request.port).map_err(bad)?);
        let taps = self.0.config.driver.hypervisor.inventory().await.map_err(driver_status)?.taps;
        // A driver without taps has no missing tap.
        let has_device = taps.is_none_or(|taps| taps.contains(&port));
        let node = self.0.elsewhere(network, port).unwrap_or_default();
        Ok(Response::new(FindPortResponse { has_device, node }))
    }

    async fn take_stock(&self, request: Request<TakeStockRequest>) -> Result<Response<TakeStockResponse>, Status> {
        let driver = &self.0.config.driver;
        let on_node = driver.hypervisor.inventory().await.map_err(driver_status)?;
        let mut inventory = wire::inventory(on_node, |guest| self.0.described(guest));
        for pool in request.into_inner().pools {
            let found = driver.storage.volumes_in(&pool).await;
            inventory.pools.push(wire::pool_inventory(pool, found));
        }
        Ok(Response::new(inventory))
    }
}

fn driver_status(error: DriverError) -> Status {
    let error = match error {
        DriverError::Refused(failure) => rpc::Error::no(&failure).with_details(failure.to_details()),
        DriverError::Failed(failure) => rpc::Error::not_now(&failure).with_details(failure.to_details()),
    };
    error.into()
}

/// Refuses a message that no coordinator of this or an adjacent release would send.
fn bad(error: DecodeError) -> Status {
    rpc::Error::no(format!("this node cannot decode the message: {error}")).into()
}

/// Never "no": an earlier copy of the command may have been executed, and on "no" the sender might release its claims.
fn unverified(node: &str, refusal: &SignatureRefusal) -> Status {
    let reason = format!("the node {node} refuses the command: {refusal}");
    let is_replay = *refusal == SignatureRefusal::Replayed;
    (if is_replay { rpc::Error::unknown(reason) } else { rpc::Error::not_now(reason) }).into()
}

fn refused(refusal: Refusal) -> Status {
    let error = match refusal {
        Refusal::No(failure) => rpc::Error::no(&failure).with_details(failure.to_details()),
        Refusal::NotNow(failure) => rpc::Error::not_now(&failure).with_details(failure.to_details()),
        Refusal::Unknown(failure) => rpc::Error::unknown(&failure).with_details(failure.to_details()),
    };
    error.into()
}
