//! An agent service that does nothing, for measuring the RPC stack.

use std::net::SocketAddr;
use std::path::Path;

use proto::agent::v1 as wire;
use proto::agent::v1::agent_service_server::{AgentService, AgentServiceServer};
use rpc::tls::Listener;
use rpc::{Limits, Server};
use telemetry::Ring;
use telemetry::metrics::Metrics;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::serve::{self, Leave, Pem};

/// A node that reports every command as already done.
pub struct Echo {
    /// Its listening port, which every response includes.
    pub port: u16,
}

#[tonic::async_trait]
impl AgentService for Echo {
    async fn revoke_lease(
        &self,
        _: Request<proto::agent::v1::RevokeLeaseRequest>,
    ) -> Result<Response<proto::agent::v1::RevokeLeaseResponse>, Status> {
        Err(Status::unimplemented("it only echoes"))
    }

    type ConverseStream = futures_util::stream::Empty<Result<wire::ConsoleSessionResponse, Status>>;

    async fn converse(
        &self,
        _: Request<tonic::Streaming<wire::ConsoleSessionRequest>>,
    ) -> Result<Response<Self::ConverseStream>, Status> {
        Err(Status::unimplemented("not measured"))
    }

    async fn perform(
        &self,
        _build_command: Request<wire::PerformRequest>,
    ) -> Result<Response<wire::PerformResponse>, Status> {
        Ok(Response::new(wire::PerformResponse {
            state: wire::GuestState::Running.into(),
            run: self.port.into(),
            port: 0,
            migration_ports: None,
            is_running: false,
        }))
    }

    async fn take_connections(
        &self,
        _: Request<wire::TakeConnectionsRequest>,
    ) -> Result<Response<wire::TakeConnectionsResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }

    async fn describe_guest(
        &self,
        _: Request<wire::DescribeGuestRequest>,
    ) -> Result<Response<wire::DescribeGuestResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }

    async fn steer_move(
        &self,
        _: Request<wire::SteerMoveRequest>,
    ) -> Result<Response<wire::SteerMoveResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }

    async fn take_guest(
        &self,
        _: Request<wire::TakeGuestRequest>,
    ) -> Result<Response<wire::TakeGuestResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }

    async fn set_password(
        &self,
        _: Request<wire::SetPasswordRequest>,
    ) -> Result<Response<wire::SetPasswordResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }

    async fn quiesce(&self, _: Request<wire::QuiesceRequest>) -> Result<Response<wire::QuiesceResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }

    async fn unquiesce(&self, _: Request<wire::UnquiesceRequest>) -> Result<Response<wire::UnquiesceResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }

    async fn get_balancer_stats(
        &self,
        _: Request<wire::GetBalancerStatsRequest>,
    ) -> Result<Response<wire::GetBalancerStatsResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }

    async fn apply_networks(
        &self,
        _request: Request<wire::ApplyNetworksRequest>,
    ) -> Result<Response<wire::ApplyNetworksResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }

    async fn read_console(
        &self,
        _request: Request<wire::ReadConsoleRequest>,
    ) -> Result<Response<wire::ReadConsoleResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }

    async fn list_guests(
        &self,
        _request: Request<wire::ListGuestsRequest>,
    ) -> Result<Response<wire::ListGuestsResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }

    async fn find_port(
        &self,
        _request: Request<wire::FindPortRequest>,
    ) -> Result<Response<wire::FindPortResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }

    async fn take_stock(
        &self,
        _request: Request<wire::TakeStockRequest>,
    ) -> Result<Response<wire::TakeStockResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }
}

/// Serves with our stack on a loopback port until the process exits.
pub async fn serve(dir: &Path) -> anyhow::Result<(SocketAddr, Leave)> {
    let world = serve::world();
    let ring = Ring::new(&world, "bench-node");
    let listener = Listener::bind(([127, 0, 0, 1], 0).into()).await?;
    let address = listener.address();
    let routes = Routes::new(AgentServiceServer::new(Echo { port: address.port() }));
    let server = Server::new(&ring, &Metrics::default(), Limits::default(), routes.prepare());
    listener.serve(&world, server.clone(), &Pem::read(dir, "server")?.credentials()?)?;
    let leave = async move {
        server.begin_shutdown();
        server.drained().await;
    };
    Ok((address, Box::pin(leave)))
}
