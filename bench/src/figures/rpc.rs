//! Calls over our RPC stack compared with bare tonic: the same service, the same build command, mutual TLS.
//!
//! Ours adds peer identity and the authorization table, deadline propagation, a concurrency limit, a trace span on both
//! sides, and per-call metrics. In both cases the client is this process, with one connection, and the server is a
//! separate process.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::agent::v1::agent_service_server::{AgentService, AgentServiceServer};
use proto::agent::v1::{
    ApplyNetworksRequest, ApplyNetworksResponse, Build, ConverseRequest, ConverseResponse, FindPortRequest,
    FindPortResponse, GuestSpec, GuestState, ListGuestsRequest, ListGuestsResponse, OperationRef, PerformRequest,
    PerformResponse, ReadConsoleRequest, ReadConsoleResponse, TakeStockRequest, TakeStockResponse, perform_request,
};
use rpc::tls::{Listener, TlsPeers};
use rpc::{Limits, Peers as _, Server, Target};
use telemetry::metrics::Metrics;
use telemetry::{Cx, Ring};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::peers;
use crate::serve::{self, Certificates, Leave, Pem, ServerKind, ServerProcess};
use crate::stats::median;
use crate::table::{Aim, Row};

const CONCURRENT: usize = 64;
const ROUNDS: usize = 15;
const ROUND: Duration = Duration::from_millis(600);
const WARM_UP: Duration = Duration::from_millis(500);
const CALL_WITHIN: Duration = Duration::from_secs(30);
/// Size of the documents in a build command.
const DOCUMENT_BYTES: usize = 600;

pub async fn measure() -> anyhow::Result<Vec<Row>> {
    let certificates = Certificates::new()?;
    let dir = certificates.dir.path();
    let (ours, bare) = (ServerProcess::start(ServerKind::Rpc, dir)?, ServerProcess::start(ServerKind::Tonic, dir)?);
    let world = serve::world();
    let ring = Ring::new(&world, "bench");
    let peers = TlsPeers::new(&world, serve::client(), &Pem::read(dir, "client")?.credentials()?)?;
    let agent = serve::server();
    let target = Target { role: agent.role, name: agent.name, endpoint: ours.address.to_string() };
    let client = peers::tonic::connect(dir, bare.address).await?;

    let call_ours = async || {
        let cx = Cx::root(&ring, Some("req-bench".into()), world.now() + CALL_WITHIN);
        let (cx, _span) = cx.span("order");
        AgentServiceClient::new(peers.channel(&target, &cx)).perform(build_command()).await
    };
    let call_bare = async || client.clone().perform(build_command()).await;
    rate(WARM_UP, &call_ours).await?;
    rate(WARM_UP, &call_bare).await?;
    let (mut of_ours, mut of_bare) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        of_ours.push(rate(ROUND, &call_ours).await?);
        of_bare.push(rate(ROUND, &call_bare).await?);
    }
    let how = format!(
        "bare tonic with mutual TLS: a command of {} B, {CONCURRENT} calls at a time on one connection, \
         {ROUNDS} alternating rounds",
        prost::Message::encoded_len(&build_command())
    );
    Ok(vec![Row::new("RPC calls", median(&of_ours), "/s").aim(Aim::OfPeer(0.7)).peer(&of_ours, &of_bare).against(how)])
}

/// Calls per second.
async fn rate<F>(span: Duration, call: &F) -> anyhow::Result<f64>
where
    F: AsyncFn() -> Result<Response<PerformResponse>, Status>,
{
    let begun = Instant::now();
    let one = async |_| -> Result<u64, Status> {
        let mut count = 0;
        while begun.elapsed() < span {
            call().await?;
            count += 1;
        }
        Ok(count)
    };
    let counts = try_join_all((0..CONCURRENT).map(one)).await?;
    Ok(counts.iter().sum::<u64>() as f64 / begun.elapsed().as_secs_f64())
}

/// A build command as a create sends it, without networks.
pub fn build_command() -> PerformRequest {
    let document = "x".repeat(DOCUMENT_BYTES);
    let spec = GuestSpec {
        id: vec![7; 16].into(),
        name: "bench".into(),
        vcpus: 1,
        memory_mib: 128,
        disk_gib: 1,
        meta_data: document.clone(),
        network_data: document,
        ..GuestSpec::default()
    };
    PerformRequest {
        keys: Vec::new(),
        networks: Vec::new(),
        ports: Vec::new(),
        operation: Some(OperationRef { operation: vec![9; 16].into(), epoch: 1, step: 2, floor: 3, created: 4 }),
        guest: vec![7; 16].into(),
        action: Some(perform_request::Action::Build(Build { spec: Some(spec), ..Build::default() })),
    }
}

/// A node that reports every command as already done.
pub struct Echo {
    /// Its listening port, which every response includes.
    pub port: u16,
}

#[tonic::async_trait]
impl AgentService for Echo {
    type ConverseStream = futures_util::stream::Empty<Result<ConverseResponse, Status>>;

    async fn converse(
        &self,
        _: Request<tonic::Streaming<ConverseRequest>>,
    ) -> Result<Response<Self::ConverseStream>, Status> {
        Err(Status::unimplemented("not measured"))
    }

    async fn perform(&self, _build_command: Request<PerformRequest>) -> Result<Response<PerformResponse>, Status> {
        Ok(Response::new(PerformResponse {
            state: GuestState::Running.into(),
            run: self.port.into(),
            port: 0,
            migration_ports: None,
        }))
    }

    async fn describe_guest(
        &self,
        _: Request<proto::agent::v1::DescribeGuestRequest>,
    ) -> Result<Response<proto::agent::v1::DescribeGuestResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }

    async fn steer_move(
        &self,
        _: Request<proto::agent::v1::SteerMoveRequest>,
    ) -> Result<Response<proto::agent::v1::SteerMoveResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }

    async fn take_guest(
        &self,
        _: Request<proto::agent::v1::TakeGuestRequest>,
    ) -> Result<Response<proto::agent::v1::TakeGuestResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }

    async fn set_password(
        &self,
        _: Request<proto::agent::v1::SetPasswordRequest>,
    ) -> Result<Response<proto::agent::v1::SetPasswordResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }

    async fn apply_networks(
        &self,
        _request: Request<ApplyNetworksRequest>,
    ) -> Result<Response<ApplyNetworksResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }

    async fn read_console(
        &self,
        _request: Request<ReadConsoleRequest>,
    ) -> Result<Response<ReadConsoleResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }

    async fn list_guests(&self, _request: Request<ListGuestsRequest>) -> Result<Response<ListGuestsResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }

    async fn find_port(&self, _request: Request<FindPortRequest>) -> Result<Response<FindPortResponse>, Status> {
        Err(Status::unimplemented("only commands are measured"))
    }

    async fn take_stock(&self, _request: Request<TakeStockRequest>) -> Result<Response<TakeStockResponse>, Status> {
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
