//! Calls over our RPC stack compared with bare tonic: the same service, the same build command, mutual TLS.
//!
//! Ours adds peer identity and the authorization table, deadline propagation, a concurrency limit, a trace span on both
//! sides, and per-call metrics. In both cases the client is this process, with one connection, and the server is a
//! separate process.

use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::agent::v1::{Build, GuestSpec, OperationRef, PerformRequest, PerformResponse, perform_request};
use rpc::tls::TlsPeers;
use rpc::{Peers as _, Target};
use telemetry::{Cx, Ring};
use tonic::{Response, Status};

use crate::peers;
use crate::serve::{self, Certificates, Pem, ServerKind, ServerProcess};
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
        tls_files: Vec::new(),
        signature: None,
        networks: Vec::new(),
        ports: Vec::new(),
        operation: Some(OperationRef {
            operation: vec![9; 16].into(),
            epoch: 1,
            step: 2,
            floor: 3,
            created: 4,
            ended: Vec::new(),
        }),
        guest: vec![7; 16].into(),
        action: Some(perform_request::Action::Build(Build { spec: Some(spec), ..Build::default() })),
    }
}
