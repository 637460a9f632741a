//! What the cell may ask of a node: decode, hand on, encode.

use std::pin::Pin;
use std::sync::Arc;

use agent_core::{Act, Refusal};
use bytes::Bytes;
use driver::{Conversation, DriverError, GuestId, NetworkId, PortId, VolumeId, Wish};
use futures_util::Stream;
use proto::agent::v1::agent_service_server::{AgentService, AgentServiceServer};
use proto::agent::v1::{
    ApplyNetworksRequest, ApplyNetworksResponse, ConverseRequest, ConverseResponse, DescribeGuestRequest,
    DescribeGuestResponse, FindPortRequest, FindPortResponse, ListGuestsRequest, ListGuestsResponse, PerformRequest,
    PerformResponse, ReadConsoleRequest, ReadConsoleResponse, SetPasswordRequest, SetPasswordResponse,
    SteerMoveRequest, SteerMoveResponse, TakeGuestRequest, TakeGuestResponse, TakeStockRequest, TakeStockResponse,
};
use tonic::{Request, Response, Status, Streaming};

use crate::node::Node;
use crate::wire;

/// The most of a console that is told at once.
const CONSOLE_BYTES_MAX: usize = 1024 * 1024;
/// The largest order: user data and the descriptions of a guest's networks.
const ORDER_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The service of `node`, to be mounted behind an `rpc::Server` with the node's own certificate.
pub fn service(node: &Arc<Node>) -> AgentServiceServer<impl AgentService> {
    AgentServiceServer::new(Agent(Arc::clone(node))).max_decoding_message_size(ORDER_BYTES_MAX)
}

struct Agent(Arc<Node>);

#[tonic::async_trait]
impl AgentService for Agent {
    async fn perform(&self, request: Request<PerformRequest>) -> Result<Response<PerformResponse>, Status> {
        let cx = rpc::cx_of(&request)?;
        let request = request.into_inner();
        for known in &request.keys {
            let volume = VolumeId::from_uuid(wire::id(&known.volume).map_err(bad)?);
            self.0.config.driver.learn_key(volume, &known.key).map_err(undone)?;
        }
        let order = wire::order(request).map_err(bad)?;
        let lends = matches!(&order.act, Act::Lend(loan) if loan.key.is_some());
        let lent = lends.then(|| VolumeId::from_uuid(*order.guest.as_uuid()));
        let arrives = matches!(&order.act, Act::Build(spec) if spec.arrival().is_some()).then_some(order.guest);
        let reached = self.0.perform(&cx.about(&order.guest), order).await.map_err(refused)?;
        let port = match lent {
            // It may have been lent to somebody else since: then it is asked for again, or not any more.
            Some(volume) => self.0.config.driver.lent_at(volume).await.map_err(undone)?.into(),
            None => 0,
        };
        let reception = match arrives {
            // One that is not received any more is not reached either, and the move comes to its end by that.
            Some(guest) => self.0.config.driver.reception(guest).await.ok().map(Into::into),
            None => None,
        };
        Ok(Response::new(PerformResponse { port, reception, ..wire::reached(reached) }))
    }

    async fn describe_guest(
        &self,
        request: Request<DescribeGuestRequest>,
    ) -> Result<Response<DescribeGuestResponse>, Status> {
        let guest = wire::guest(&request.into_inner().guest).map_err(bad)?;
        let spec =
            self.0.described(guest).ok_or_else(|| Status::from(rpc::Error::no("this node has no such guest")))?;
        Ok(Response::new(DescribeGuestResponse {
            hardware: self.0.config.driver.hardware(guest).await.map_err(undone)?,
            config_drive: spec.config_drive,
            meta_data: spec.meta_data.clone(),
            network_data: spec.network_data.clone(),
        }))
    }

    async fn steer_move(&self, request: Request<SteerMoveRequest>) -> Result<Response<SteerMoveResponse>, Status> {
        let SteerMoveRequest { guest, seat, abort, force } = request.into_inner();
        let progress = self.0.config.driver.steer(wire::guest(&guest).map_err(bad)?, seat, Wish { abort, force });
        Ok(Response::new(progress.into()))
    }

    async fn take_guest(&self, request: Request<TakeGuestRequest>) -> Result<Response<TakeGuestResponse>, Status> {
        let cx = rpc::cx_of(&request)?;
        let TakeGuestRequest { guest, key } = request.into_inner();
        let guest = wire::guest(&guest).map_err(bad)?;
        let unknown = || Status::from(rpc::Error::no("no guest is arriving with this key"));
        let order = self.0.order_to_take(guest, &key).ok_or_else(unknown)?;
        self.0.perform(&cx.about(&guest), order).await.map_err(refused)?;
        Ok(Response::new(TakeGuestResponse {}))
    }

    async fn set_password(
        &self,
        request: Request<SetPasswordRequest>,
    ) -> Result<Response<SetPasswordResponse>, Status> {
        let SetPasswordRequest { guest, user, password } = request.into_inner();
        let guest = wire::guest(&guest).map_err(bad)?;
        self.0.config.driver.set_password(guest, &user, &password).await.map_err(undone)?;
        Ok(Response::new(SetPasswordResponse {}))
    }

    async fn apply_networks(
        &self,
        request: Request<ApplyNetworksRequest>,
    ) -> Result<Response<ApplyNetworksResponse>, Status> {
        let mut request = request.into_inner();
        let known = request.known.take();
        let is_of_others = request.underlay.is_some() || !request.places.is_empty();
        let told = wire::descriptions(request).map_err(bad)?;
        let unknown = self.0.apply_networks(told).await.map_err(refused)?;
        if is_of_others {
            self.0.keep_others();
        }
        let known = self.0.knows(known.filter(|_| unknown.is_empty()));
        let ports_unknown = unknown.iter().map(|port| Bytes::copy_from_slice(port.as_uuid().as_bytes())).collect();
        Ok(Response::new(ApplyNetworksResponse { ports_unknown, known }))
    }

    async fn read_console(
        &self,
        request: Request<ReadConsoleRequest>,
    ) -> Result<Response<ReadConsoleResponse>, Status> {
        let request = request.into_inner();
        let guest = GuestId::from_uuid(wire::id(&request.guest).map_err(bad)?);
        let bytes = usize::try_from(request.bytes_max).unwrap_or(usize::MAX).min(CONSOLE_BYTES_MAX);
        let text = self.0.config.driver.console(guest, bytes).await.map_err(undone)?;
        Ok(Response::new(ReadConsoleResponse { text }))
    }

    type ConverseStream = Pin<Box<dyn Stream<Item = Result<ConverseResponse, Status>> + Send>>;

    async fn converse(
        &self,
        request: Request<Streaming<ConverseRequest>>,
    ) -> Result<Response<Self::ConverseStream>, Status> {
        let mut said = request.into_inner();
        let first = said.message().await?.ok_or_else(|| Status::from(rpc::Error::no("nobody is named")))?;
        let guest = GuestId::from_uuid(wire::id(&first.guest).map_err(bad)?);
        let seat = wire::seat(first.kind()).map_err(bad)?;
        let Conversation { say, heard } = self.0.config.driver.converse(guest, seat).await.map_err(undone)?;
        self.0.world.spawn("conversation", async move {
            while let Ok(Some(piece)) = said.message().await {
                if say.send(piece.data).await.is_err() {
                    return;
                }
            }
        });
        let heard = futures_util::stream::unfold(heard, |mut heard| async move {
            heard.recv().await.map(|data| (Ok(ConverseResponse { data }), heard))
        });
        Ok(Response::new(Box::pin(heard)))
    }

    async fn list_guests(&self, _request: Request<ListGuestsRequest>) -> Result<Response<ListGuestsResponse>, Status> {
        let guests = self.0.notes().iter().map(wire::report).collect();
        Ok(Response::new(ListGuestsResponse { guests }))
    }

    async fn find_port(&self, request: Request<FindPortRequest>) -> Result<Response<FindPortResponse>, Status> {
        let request = request.into_inner();
        let network = NetworkId::from_uuid(wire::id(&request.network).map_err(bad)?);
        let port = PortId::from_uuid(wire::id(&request.port).map_err(bad)?);
        let taps = self.0.config.driver.take_stock().await.map_err(undone)?.taps;
        // Where there are no taps at all, none is missing.
        let has_device = taps.is_none_or(|taps| taps.contains(&port));
        let node = self.0.elsewhere(network, port).unwrap_or_default();
        Ok(Response::new(FindPortResponse { has_device, node }))
    }

    async fn take_stock(&self, request: Request<TakeStockRequest>) -> Result<Response<TakeStockResponse>, Status> {
        let driver = &self.0.config.driver;
        let mut stock = wire::stock(driver.take_stock().await.map_err(undone)?);
        for pool in request.into_inner().pools {
            let found = driver.volumes_in(&pool).await;
            stock.pools.push(wire::stocked_pool(pool, found));
        }
        Ok(Response::new(stock))
    }
}

fn undone(error: DriverError) -> Status {
    let error = match error {
        DriverError::Refused(reason) => rpc::Error::no(reason),
        DriverError::Failed(reason) => rpc::Error::not_now(reason),
    };
    error.into()
}

fn bad(error: wire::BadMessage) -> Status {
    rpc::Error::no(error).into()
}

fn refused(refusal: Refusal) -> Status {
    let error = match refusal {
        Refusal::No(reason) => rpc::Error::no(reason),
        Refusal::NotNow(reason) => rpc::Error::not_now(reason),
        Refusal::Unknown(reason) => rpc::Error::unknown(reason),
    };
    error.into()
}
