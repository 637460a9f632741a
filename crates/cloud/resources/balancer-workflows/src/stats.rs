//! The gRPC service through which the API reads the counters of a load balancer from its node.

use std::sync::Arc;
use std::time::Duration;

use nodes::NodeSessions;
use proto::agent::v1::GetBalancerStatsRequest;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::coordinator::v1::balancer_stats_service_server::{BalancerStatsService, BalancerStatsServiceServer};
use proto::coordinator::v1::{ReadBalancerStatsRequest, ReadBalancerStatsResponse};
use rpc::{Peers, cx_of};
use tonic::{Request, Response, Status};

/// How long a node may take.
const TIMEOUT: Duration = Duration::from_secs(5);

struct Service {
    sessions: Arc<NodeSessions>,
    peers: Arc<dyn Peers>,
}

/// The service.
pub fn stats_service(
    sessions: &Arc<NodeSessions>,
    peers: &Arc<dyn Peers>,
) -> BalancerStatsServiceServer<impl BalancerStatsService + use<>> {
    BalancerStatsServiceServer::new(Service { sessions: Arc::clone(sessions), peers: Arc::clone(peers) })
}

#[async_trait::async_trait]
impl BalancerStatsService for Service {
    async fn read_balancer_stats(
        &self,
        request: Request<ReadBalancerStatsRequest>,
    ) -> Result<Response<ReadBalancerStatsResponse>, Status> {
        let cx = cx_of(&request)?;
        let cx = cx.with_timeout(cx.left().min(TIMEOUT));
        let ReadBalancerStatsRequest { balancer, node } = request.into_inner();
        let Some(target) = self.sessions.target(&node) else {
            return Err(rpc::Error::not_now(format!("the node {node} is unreachable")).into());
        };
        let mut client = AgentServiceClient::new(self.peers.channel(&target, &cx));
        let stats = client.get_balancer_stats(GetBalancerStatsRequest { balancer }).await?.into_inner().stats;
        Ok(Response::new(ReadBalancerStatsResponse { stats }))
    }
}
