//! The console's graphs: reads load histories from the buffers of the nodes. Nothing is stored here or in the store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use proto::agent::v1::stats_service_client::StatsServiceClient;
use proto::agent::v1::{GetLoadRequest, LoadHistory};
use proto::coordinator::v1 as wire;
use proto::coordinator::v1::load_service_server::{LoadService, LoadServiceServer};
use rpc::cx_of;
use servers::{Server, ServerId};
use telemetry::Cx;
use tokio::sync::Mutex;
use tonic::{Request, Response, Status};
use world::Mono;
use world::ids::uuid::Uuid;

use crate::context::{ANSWER_WAIT_MAX, Context, Operator, unavailable};

/// The timeout for one history. It is below the console's, so that the error names the node.
const HISTORY_WAIT_MAX: Duration = Duration::from_secs(3);
/// The nodes that are asked at the same time. It is high so that nodes that hang do not use up the others' time.
const CONCURRENT_NODES_MAX: usize = 1024;
/// How long all callers share one list of the nodes' load.
const LIST_REUSE: Duration = Duration::from_secs(5);
/// A day takes 11 kB. A node is not trusted to respect that.
const RESPONSE_BYTES_MAX: usize = 32 << 10;

type NodeLoads = BTreeMap<String, LoadHistory>;

struct Service {
    context: Arc<Context>,
    /// The last list, and the time of its completion. Locked while the nodes are asked.
    list: Mutex<Option<(Mono, NodeLoads)>>,
}

impl Operator {
    /// The gRPC service for the console's graphs.
    pub fn load(&self) -> LoadServiceServer<impl LoadService + use<>> {
        LoadServiceServer::new(Service { context: Arc::clone(&self.0), list: Mutex::new(None) })
    }
}

/// Asks the agent of `node`, within the deadline of `cx`.
async fn read(context: &Context, cx: &Cx, node: &str, request: GetLoadRequest) -> Result<Option<LoadHistory>, Status> {
    let target = context.sessions.target(node);
    let target = target.ok_or_else(|| unavailable(format!("node {node:.64} is not connected")))?;
    let channel = context.peers.channel(&target, cx);
    let mut client = StatsServiceClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    // The channel's own timeout does not cover the body of a response.
    let reason = match cx.world().timeout_at(cx.deadline(), client.get_load(request)).await {
        Ok(Ok(response)) => return Ok(response.into_inner().history),
        Ok(Err(status)) => rpc::Error::from(status).reason,
        Err(late) => late.to_string(),
    };
    Err(unavailable(format!("node {node}: {reason}")))
}

/// The current load of the nodes that respond in time.
async fn read_all(context: &Context) -> NodeLoads {
    let cx = &Cx::root(&context.ring, None, context.ring.world().now() + ANSWER_WAIT_MAX);
    let reads = context.sessions.all().into_iter().map(|node| async move {
        let history = read(context, cx, &node, GetLoadRequest::default()).await;
        (node, history)
    });
    let mut reads = stream::iter(reads).buffer_unordered(CONCURRENT_NODES_MAX);
    let mut nodes = NodeLoads::new();
    while let Some((node, history)) = reads.next().await {
        if let Some(history) = history.ok().flatten().filter(|history| history.current.is_some()) {
            nodes.insert(node, LoadHistory { points: Vec::new(), ..history });
        }
    }
    nodes
}

#[async_trait::async_trait]
impl LoadService for Service {
    async fn get_server_load(
        &self,
        request: Request<wire::GetServerLoadRequest>,
    ) -> Result<Response<wire::GetServerLoadResponse>, Status> {
        let cx = cx_of(&request)?.with_timeout(HISTORY_WAIT_MAX);
        let wire::GetServerLoadRequest { server: guest, period } = request.into_inner();
        let id = Uuid::from_slice(&guest).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let id = ServerId::from_uuid(id);
        let found = self.context.view.read(|reader| reader.get::<Server>(&id)).await.map_err(unavailable)?;
        let history = match found.map_err(unavailable)?.and_then(|(server, _)| server.node) {
            Some(node) => read(&self.context, &cx, &node, GetLoadRequest { guest, period }).await?,
            None => None,
        };
        Ok(Response::new(wire::GetServerLoadResponse { history }))
    }

    async fn get_node_load(
        &self,
        request: Request<wire::GetNodeLoadRequest>,
    ) -> Result<Response<wire::GetNodeLoadResponse>, Status> {
        let cx = cx_of(&request)?.with_timeout(HISTORY_WAIT_MAX);
        let wire::GetNodeLoadRequest { node, period } = request.into_inner();
        let history = read(&self.context, &cx, &node, GetLoadRequest { period, ..GetLoadRequest::default() }).await?;
        Ok(Response::new(wire::GetNodeLoadResponse { history }))
    }

    async fn list_node_loads(
        &self,
        _request: Request<wire::ListNodeLoadsRequest>,
    ) -> Result<Response<wire::ListNodeLoadsResponse>, Status> {
        let world = self.context.ring.world();
        let mut list = self.list.lock().await;
        let (ended, nodes) = match list.take().filter(|(ended, _)| world.now().since(*ended) < LIST_REUSE) {
            Some(recent) => recent,
            None => {
                let nodes = read_all(&self.context).await;
                (world.now(), nodes)
            }
        };
        *list = Some((ended, nodes.clone()));
        Ok(Response::new(wire::ListNodeLoadsResponse { nodes }))
    }
}
