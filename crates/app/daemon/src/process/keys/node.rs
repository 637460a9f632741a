//! The service through which a coordinator has a node replace its WireGuard key.

use std::sync::Arc;

use driver::{Driver, Network};
use proto::keys::v1 as wire;
use proto::keys::v1::node_keys_service_server::{NodeKeysService, NodeKeysServiceServer};
use tonic::{Request, Response, Status};

/// The gRPC service of the node that `driver` runs.
pub fn node_service(driver: &Driver) -> NodeKeysServiceServer<impl NodeKeysService + use<>> {
    NodeKeysServiceServer::new(Service(Arc::clone(&driver.network)))
}

struct Service(Arc<dyn Network>);

#[tonic::async_trait]
impl NodeKeysService for Service {
    async fn replace_tunnel_key(
        &self,
        _: Request<wire::ReplaceTunnelKeyRequest>,
    ) -> Result<Response<wire::ReplaceTunnelKeyResponse>, Status> {
        let key = self.0.replace_tunnel_key().await.map_err(rpc::Error::unknown)?;
        key.iter().for_each(|key| tracing::info!(key, "the WireGuard key was replaced"));
        Ok(Response::new(wire::ReplaceTunnelKeyResponse { public_key: key.unwrap_or_default() }))
    }
}
