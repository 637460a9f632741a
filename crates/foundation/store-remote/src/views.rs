//! [`View::compare`] as a gRPC service, for `mainstay audit`. Every process that has a view serves it.

use std::sync::Arc;

use proto::store::v1 as wire;
use proto::store::v1::view_service_client::ViewServiceClient;
use proto::store::v1::view_service_server::{ViewService, ViewServiceServer};
use rpc::Channel;
use store::View;
use tonic::{Request, Response, Status};

/// The service for `view`.
pub fn service(view: &Arc<View>) -> ViewServiceServer<impl ViewService + use<>> {
    ViewServiceServer::new(ServedView(Arc::clone(view)))
}

/// Compares the view of this process.
pub async fn compare_local(view: &View) -> Result<wire::CompareViewResponse, rpc::Error> {
    let comparison = view.compare().await.map_err(|error| rpc::Error::not_now(error.reason))?;
    let tables = comparison.tables.into_iter().map(|(table, difference)| wire::TableDifference {
        table,
        missing: difference.missing,
        extra: difference.extra,
        outdated: difference.outdated,
    });
    Ok(wire::CompareViewResponse { revision: comparison.revision.as_u64(), tables: tables.collect() })
}

/// Compares the view of the process at the other end of `channel`.
pub async fn compare_remote(channel: Channel) -> Result<wire::CompareViewResponse, rpc::Error> {
    Ok(ViewServiceClient::new(channel).compare_view(wire::CompareViewRequest {}).await?.into_inner())
}

struct ServedView(Arc<View>);

#[tonic::async_trait]
impl ViewService for ServedView {
    async fn compare_view(
        &self,
        _: Request<wire::CompareViewRequest>,
    ) -> Result<Response<wire::CompareViewResponse>, Status> {
        Ok(Response::new(compare_local(&self.0).await?))
    }
}
