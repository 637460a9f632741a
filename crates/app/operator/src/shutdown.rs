//! The RPCs that stop all servers for `mainstay shutdown`, and cancel that.

use std::sync::Arc;

use nodes::NodeSessions;
use proto::operator::v1 as wire;
use proto::operator::v1::shutdown_service_server::{ShutdownService, ShutdownServiceServer};
use servers::Servers;
use servers::recovery::shutdown::{ShutdownPlan, release_next};
use telemetry::problems::SERVERS_NAMED_MAX;
use tonic::{Request, Response, Status};

use crate::reservations::refused;

struct Service {
    servers: Servers,
    sessions: Arc<NodeSessions>,
}

/// The service of a coordinator.
pub fn service(servers: Servers, sessions: &Arc<NodeSessions>) -> ShutdownServiceServer<impl ShutdownService + use<>> {
    ShutdownServiceServer::new(Service { servers, sessions: Arc::clone(sessions) })
}

#[async_trait::async_trait]
impl ShutdownService for Service {
    async fn stop_servers(
        &self,
        request: Request<wire::StopServersRequest>,
    ) -> Result<Response<wire::StopServersResponse>, Status> {
        let cx = rpc::cx_of(&request)?;
        let plan =
            ShutdownPlan::read(&self.servers, |node| self.sessions.target(node).is_some()).await.map_err(refused)?;
        if !request.get_ref().plan {
            plan.stop_next(&cx, &self.servers).await.map_err(refused)?;
        }
        let remaining = u32::try_from(plan.remaining().len()).unwrap_or(u32::MAX);
        let examples = plan.remaining().take(SERVERS_NAMED_MAX).map(|id| id.to_string()).collect();
        Ok(Response::new(wire::StopServersResponse { remaining, examples, unreachable_nodes: plan.unreachable_nodes }))
    }

    async fn release_servers(
        &self,
        request: Request<wire::ReleaseServersRequest>,
    ) -> Result<Response<wire::ReleaseServersResponse>, Status> {
        let released = release_next(&rpc::cx_of(&request)?, &self.servers).await.map_err(refused)?;
        Ok(Response::new(wire::ReleaseServersResponse { released: u32::try_from(released).unwrap_or(u32::MAX) }))
    }
}
