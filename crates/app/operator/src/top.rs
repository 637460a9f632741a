//! `mainstay top`: measures each node twice, and returns the heaviest nodes and servers.
//!
//! Its duration and memory are bounded by constants, not by the number of servers. `rates` has the arithmetic.

mod rates;

use std::time::Duration;

use futures_util::{StreamExt, stream};
use placement::Node;
use proto::agent::v1::stats_service_client::StatsServiceClient;
use proto::agent::v1::{GetStatsRequest, GetStatsResponse};
use proto::operator::v1 as wire;
use proto::operator::v1::top_service_server::{TopService, TopServiceServer};
use servers::{Server, ServerId};
use store::Reader;
use telemetry::Cx;
use tonic::{Request, Response, Status};
use world::Mono;
use world::ids::uuid::Uuid;

use crate::context::{Context, Operator};

/// The nodes that are measured at the same time. Each mostly waits between its two measurements.
const CONCURRENT_NODES_MAX: usize = 1024;
/// The timeout of one measurement.
const SAMPLE_WAIT_MAX: Duration = Duration::from_secs(4);
/// No node is asked later than this after the request.
const START_WITHIN: Duration = Duration::from_secs(30);
const INTERVAL_MS: (u32, u32) = (100, 5_000);
const ROWS_MAX: usize = 10_000;
const REASON_CHARS_MAX: usize = 200;

impl Operator {
    /// The gRPC service for `mainstay top`.
    pub fn top(&self) -> TopServiceServer<impl TopService + use<>> {
        TopServiceServer::new(self.clone())
    }
}

#[async_trait::async_trait]
impl TopService for Operator {
    async fn get_top(&self, request: Request<wire::GetTopRequest>) -> Result<Response<wire::GetTopResponse>, Status> {
        let (context, request) = (&*self.0, request.into_inner());
        let interval = Duration::from_millis(request.interval_ms.clamp(INTERVAL_MS.0, INTERVAL_MS.1).into());
        let (order, limit) = (request.order(), (request.limit as usize).clamp(1, ROWS_MAX));
        // Possibly stale, so that it also works without a quorum.
        let names: Vec<String> = context.view.peek(|reader| {
            let nodes = reader.all::<Node>().flatten().filter(|(node, _)| !node.is_retired());
            nodes.map(|(node, _)| node.name).filter(|name| request.node.is_empty() || *name == request.node).collect()
        });
        if names.is_empty() && !request.node.is_empty() {
            let message = format!("there is no node {}: `mainstay node list` shows their names", request.node);
            return Err(Status::not_found(message));
        }
        let last_start = context.ring.world().now() + START_WITHIN;
        let measurements = names.into_iter().map(|name| async move {
            let samples = measure(context, &name, interval, last_start).await;
            (name, samples)
        });
        let mut measurements = stream::iter(measurements).buffer_unordered(CONCURRENT_NODES_MAX);
        let mut top = wire::GetTopResponse::default();
        while let Some((name, samples)) = measurements.next().await {
            match samples {
                Ok((before, after)) => context.view.peek(|reader| add(&mut top, reader, name, &before, &after)),
                Err(reason) => {
                    let reason = reason.chars().take(REASON_CHARS_MAX).collect();
                    top.unmeasured.push(wire::UnmeasuredNode { name, reason });
                }
            }
            if top.servers.len() > 2 * limit {
                rates::retain_heaviest(&mut top, order, limit);
            }
        }
        rates::retain_heaviest(&mut top, order, limit);
        top.unmeasured.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(Response::new(top))
    }
}

async fn measure(
    context: &Context,
    node: &str,
    interval: Duration,
    last_start: Mono,
) -> Result<(GetStatsResponse, GetStatsResponse), String> {
    let world = context.ring.world();
    if world.now() > last_start {
        return Err("other nodes have used up the time: measure it with --node".to_owned());
    }
    let before = sample(context, node).await?;
    world.sleep(interval).await;
    Ok((before, sample(context, node).await?))
}

async fn sample(context: &Context, node: &str) -> Result<GetStatsResponse, String> {
    let target = context.sessions.target(node).ok_or_else(|| "its agent is not connected".to_owned())?;
    let cx = Cx::root(&context.ring, None, context.ring.world().now() + SAMPLE_WAIT_MAX);
    let mut client = StatsServiceClient::new(context.peers.channel(&target, &cx));
    let answer = client.get_stats(GetStatsRequest::default()).await;
    answer.map(Response::into_inner).map_err(|status| rpc::Error::from(status).reason)
}

/// Adds the rows of one node. A node is believed only about the servers that the cell has on it.
fn add(
    top: &mut wire::GetTopResponse,
    reader: &Reader<'_>,
    node: String,
    before: &GetStatsResponse,
    after: &GetStatsResponse,
) {
    let mut count = 0;
    for (stats, resources) in rates::of_guests(before, after) {
        let id = Uuid::from_slice(&stats.guest).ok().map(ServerId::from_uuid);
        let server = id.and_then(|id| reader.get::<Server>(&id).ok().flatten());
        let Some((server, _)) = server.filter(|(server, _)| server.node.as_ref() == Some(&node)) else { continue };
        let (cpus, memory_bytes) = (server.flavor.vcpus, server.flavor.ram_mib << 20);
        count += 1;
        top.servers.push(wire::TopServer {
            id: server.id.to_string(),
            project: server.project.to_string(),
            name: server.name,
            node: node.clone(),
            resources: Some(wire::ResourceUse { cpus, memory_bytes, ..resources }),
            is_unresponsive: stats.is_unresponsive,
        });
    }
    top.nodes_measured += 1;
    top.servers_measured += count;
    let host = after.node.unwrap_or_default();
    top.nodes.push(wire::TopNode {
        name: node,
        servers: count,
        resources: Some(rates::of_node(before, after)),
        storage_bytes: host.storage_bytes,
        storage_free_bytes: host.storage_free_bytes,
    });
}
