//! Consoles of servers: the gRPC service that the API calls for what only nodes know, and by which people speak with servers.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::unfold;
use futures_util::{Stream, StreamExt};
use ids::uuid::Uuid;
use nodes::Attendance;
use proto::agent::v1 as agent;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::coordinator::v1 as wire;
use proto::coordinator::v1::servers_service_server::{ServersService, ServersServiceServer};
use rpc::{Peers, Target, cx_of};
use store::View;
use tonic::{Request, Response, Status, Streaming};

use crate::server::{Server, ServerId};

/// What the service needs.
#[derive(Clone)]
pub struct ConsoleContext {
    /// Everything there is.
    pub view: Arc<View>,
    /// Who attends.
    pub attendance: Arc<Attendance>,
    /// How agents are reached.
    pub peers: Arc<dyn Peers>,
}

struct Service(ConsoleContext);

/// The service.
pub fn service(context: &ConsoleContext) -> ServersServiceServer<impl ServersService> {
    ServersServiceServer::new(Service(context.clone()))
}

/// What a person says next. One who has gone says nothing more: the node ends the conversation then.
async fn next_said(
    mut said: Streaming<wire::ConverseRequest>,
) -> Option<(agent::ConverseRequest, Streaming<wire::ConverseRequest>)> {
    let piece = said.message().await.ok().flatten()?;
    Some((agent::ConverseRequest { data: piece.data, ..agent::ConverseRequest::default() }, said))
}

impl Service {
    /// The guest of a server, and the agent of its node.
    async fn place(&self, server: &[u8]) -> Result<(Bytes, Target), Status> {
        let id = Uuid::from_slice(server).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let id = ServerId::from_uuid(id);
        let found = self.0.view.read(|reader| reader.get::<Server>(&id)).await;
        let found = found.map_err(|error| Status::from(rpc::Error::not_now(error)))?;
        let found = found.map_err(|error| Status::from(rpc::Error::no(error)))?;
        let (server, _) = found.ok_or_else(|| Status::from(rpc::Error::no("the server is gone")))?;
        let node = server.node.ok_or_else(|| Status::from(rpc::Error::no("the server is on no node yet")))?;
        let target = self.0.attendance.target(&node);
        let target = target.ok_or_else(|| Status::from(rpc::Error::not_now(format!("the node {node} is away"))))?;
        Ok((crate::fields::bytes(id.as_uuid()), target))
    }
}

#[async_trait::async_trait]
impl ServersService for Service {
    async fn read_console(
        &self,
        request: Request<wire::ReadConsoleRequest>,
    ) -> Result<Response<wire::ReadConsoleResponse>, Status> {
        let cx = cx_of(&request)?;
        let wire::ReadConsoleRequest { server, bytes_max } = request.into_inner();
        let (guest, target) = self.place(&server).await?;
        let mut client = AgentServiceClient::new(self.0.peers.channel(&target, &cx));
        let answer = client.read_console(agent::ReadConsoleRequest { guest, bytes_max }).await?;
        Ok(Response::new(wire::ReadConsoleResponse { text: answer.into_inner().text }))
    }

    async fn set_password(
        &self,
        request: Request<wire::SetPasswordRequest>,
    ) -> Result<Response<wire::SetPasswordResponse>, Status> {
        let cx = cx_of(&request)?;
        let wire::SetPasswordRequest { server, user, password } = request.into_inner();
        let (guest, target) = self.place(&server).await?;
        let mut client = AgentServiceClient::new(self.0.peers.channel(&target, &cx));
        client.set_password(agent::SetPasswordRequest { guest, user, password }).await?;
        Ok(Response::new(wire::SetPasswordResponse {}))
    }

    type ConverseStream = Pin<Box<dyn Stream<Item = Result<wire::ConverseResponse, Status>> + Send>>;

    async fn converse(
        &self,
        request: Request<Streaming<wire::ConverseRequest>>,
    ) -> Result<Response<Self::ConverseStream>, Status> {
        let cx = cx_of(&request)?;
        let mut said = request.into_inner();
        let first = said.message().await?.ok_or_else(|| Status::from(rpc::Error::no("nobody is named")))?;
        let (guest, target) = self.place(&first.server).await?;
        let opening = agent::ConverseRequest { guest, kind: first.kind, data: first.data };
        let rest = unfold(said, next_said);
        let mut client = AgentServiceClient::new(self.0.peers.channel(&target, &cx));
        let heard = client.converse(futures_util::stream::iter([opening]).chain(rest)).await?.into_inner();
        let heard = heard.map(|piece| piece.map(|piece| wire::ConverseResponse { data: piece.data }));
        Ok(Response::new(Box::pin(heard)))
    }

    /// Processes of this release ask liveness; this is for those of the last.
    async fn list_attendance(
        &self,
        _request: Request<wire::ListAttendanceRequest>,
    ) -> Result<Response<wire::ListAttendanceResponse>, Status> {
        Ok(Response::new(wire::ListAttendanceResponse { nodes: self.0.attendance.all() }))
    }
}
