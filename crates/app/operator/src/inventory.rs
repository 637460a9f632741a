//! The inventory service: a node, the storage pools, and the volumes in either, for the console.

mod node;
mod pools;
mod stored_volumes;

use proto::operator::v1 as wire;
use proto::operator::v1::inventory_service_server::{InventoryService, InventoryServiceServer};
use tonic::{Request, Response, Status};

use crate::context::{Operator, unavailable};
use crate::lookup::damaged;
use crate::status::as_of_us;

impl Operator {
    /// The gRPC service for the console's pages about nodes and storage.
    pub fn inventory(&self) -> InventoryServiceServer<impl InventoryService + use<>> {
        InventoryServiceServer::new(self.clone())
    }
}

#[async_trait::async_trait]
impl InventoryService for Operator {
    async fn show_node(
        &self,
        request: Request<wire::ShowNodeRequest>,
    ) -> Result<Response<wire::ShowNodeResponse>, Status> {
        let name = request.into_inner().node;
        let (shown, stale) = self.0.view.read_or_peek(|reader| node::show(&self.0, reader, &name)).await;
        Ok(Response::new(wire::ShowNodeResponse { as_of_us: as_of_us(stale.as_ref()), ..shown.map_err(damaged)? }))
    }

    async fn list_pools(
        &self,
        _: Request<wire::ListPoolsRequest>,
    ) -> Result<Response<wire::ListPoolsResponse>, Status> {
        let listed = self.0.view.read(|reader| pools::all(&self.0.directory, reader)).await;
        Ok(Response::new(listed.map_err(unavailable)?))
    }

    async fn list_stored_volumes(
        &self,
        request: Request<wire::ListStoredVolumesRequest>,
    ) -> Result<Response<wire::ListStoredVolumesResponse>, Status> {
        let request = request.into_inner();
        let page = self.0.view.read(|reader| stored_volumes::page(reader, &request)).await;
        page.map_err(unavailable)?.map(Response::new)
    }
}
