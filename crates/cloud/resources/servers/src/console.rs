//! Server consoles and diagnostics: the gRPC service through which the API reads data that only nodes have, and proxies console
//! sessions.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::unfold;
use futures_util::{Stream, StreamExt};
use node_spec::{Failure, failure};
use nodes::NodeSessions;
use proto::agent::v1 as agent;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::agent::v1::stats_service_client::StatsServiceClient;
use proto::coordinator::v1 as wire;
use proto::coordinator::v1::servers_service_server::{ServersService, ServersServiceServer};
use rpc::{Peers, Target, cx_of};
use signing::command::Basis;
use store::View;
use tonic::{Request, Response, Status, Streaming};
use world::ids::uuid::Uuid;

use crate::server::{Server, ServerId};

/// The service's dependencies.
#[derive(Clone)]
pub struct ConsoleContext {
    /// The view of the store.
    pub view: Arc<View>,
    /// The connected nodes.
    pub sessions: Arc<NodeSessions>,
    /// The RPC transport to agents.
    pub peers: Arc<dyn Peers>,
}

struct Service(ConsoleContext);

/// The service.
pub fn service(context: &ConsoleContext) -> ServersServiceServer<impl ServersService> {
    ServersServiceServer::new(Service(context.clone()))
}

/// The client's next input. The stream ends when the client disconnects, and the node then closes the console session.
async fn next_input(
    mut input: Streaming<wire::ConsoleSessionRequest>,
) -> Option<(agent::ConsoleSessionRequest, Streaming<wire::ConsoleSessionRequest>)> {
    let chunk = input.message().await.ok().flatten()?;
    Some((agent::ConsoleSessionRequest { data: chunk.data, ..agent::ConsoleSessionRequest::default() }, input))
}

impl Service {
    /// The guest of a server, and the agent of its node.
    async fn locate(&self, server: &[u8]) -> Result<(Bytes, Target), Status> {
        let id = Uuid::from_slice(server).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let id = ServerId::from_uuid(id);
        let found = self.0.view.read(|reader| reader.get::<Server>(&id)).await;
        let found = found.map_err(|error| Status::from(rpc::Error::not_now(error)))?;
        let found = found.map_err(|error| Status::from(rpc::Error::no(error)))?;
        let (server, _) =
            found.ok_or_else(|| status(rpc::Error::no, failure!(ServerNotFound, "the server no longer exists")))?;
        let node = server.node.ok_or_else(|| Status::from(rpc::Error::no("the server is on no node yet")))?;
        let target = self.0.sessions.target(&node);
        let target = target
            .ok_or_else(|| status(rpc::Error::not_now, failure!(HostUnreachable, "the node {node} is unreachable")))?;
        Ok((store::fields::bytes(id.as_uuid()), target))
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
        let (guest, target) = self.locate(&server).await?;
        let mut client = AgentServiceClient::new(self.0.peers.channel(&target, &cx));
        let answer = client.read_console(agent::ReadConsoleRequest { guest, bytes_max }).await?;
        Ok(Response::new(wire::ReadConsoleResponse { text: answer.into_inner().text }))
    }

    async fn get_diagnostics(
        &self,
        request: Request<wire::GetDiagnosticsRequest>,
    ) -> Result<Response<wire::GetDiagnosticsResponse>, Status> {
        let cx = cx_of(&request)?;
        let (guest, target) = self.locate(&request.get_ref().server).await?;
        let mut client = StatsServiceClient::new(self.0.peers.channel(&target, &cx));
        let measured = client.get_stats(agent::GetStatsRequest { guest: guest.clone() }).await?.into_inner();
        let stats = measured.guests.into_iter().find(|stats| stats.guest == guest);
        Ok(Response::new(wire::GetDiagnosticsResponse { stats }))
    }

    async fn set_password(
        &self,
        request: Request<wire::SetPasswordRequest>,
    ) -> Result<Response<wire::SetPasswordResponse>, Status> {
        let cx = cx_of(&request)?;
        let wire::SetPasswordRequest { server, user, password } = request.into_inner();
        let (guest, target) = self.locate(&server).await?;
        let mut client = AgentServiceClient::new(self.0.peers.channel(&target, &cx));
        let mut command = agent::SetPasswordRequest { guest, user, password, signature: None };
        command.signature =
            self.0.sessions.sign(&target.name, &command, Basis::Reason("password change through the API"));
        client.set_password(command).await?;
        Ok(Response::new(wire::SetPasswordResponse {}))
    }

    type ConverseStream = Pin<Box<dyn Stream<Item = Result<wire::ConsoleSessionResponse, Status>> + Send>>;

    async fn converse(
        &self,
        request: Request<Streaming<wire::ConsoleSessionRequest>>,
    ) -> Result<Response<Self::ConverseStream>, Status> {
        let cx = cx_of(&request)?;
        let mut input = request.into_inner();
        let first = input
            .message()
            .await?
            .ok_or_else(|| Status::from(rpc::Error::no("the console request names no server")))?;
        let (guest, target) = self.locate(&first.server).await?;
        let opening = agent::ConsoleSessionRequest { guest, kind: first.kind, data: first.data };
        let rest = unfold(input, next_input);
        let mut client = AgentServiceClient::new(self.0.peers.channel(&target, &cx));
        let output = client.converse(futures_util::stream::iter([opening]).chain(rest)).await?.into_inner();
        let output = output.map(|chunk| chunk.map(|chunk| wire::ConsoleSessionResponse { data: chunk.data }));
        Ok(Response::new(Box::pin(output)))
    }

    /// Only for processes of the previous release; this release queries liveness.
    async fn list_attendance(
        &self,
        _request: Request<wire::ListSessionsRequest>,
    ) -> Result<Response<wire::ListSessionsResponse>, Status> {
        Ok(Response::new(wire::ListSessionsResponse { nodes: self.0.sessions.all() }))
    }
}

/// The error of a call, with the code of `failure`.
fn status(verdict: fn(Failure) -> rpc::Error, failure: Failure) -> Status {
    let details = failure.to_details();
    verdict(failure).with_details(details).into()
}
