//! The gRPC service that returns the spans in the ring and its archive.

use std::sync::Arc;

use proto::telemetry::v1 as wire;
use proto::telemetry::v1::telemetry_service_server::{TelemetryService, TelemetryServiceServer};
use tonic::{Request, Response, Status};

use crate::cx::TraceId;
use crate::ring::{Query, Ring};

struct Service(Arc<Ring>);

/// The gRPC service over `ring`.
pub fn service(ring: &Arc<Ring>) -> TelemetryServiceServer<impl TelemetryService> {
    TelemetryServiceServer::new(Service(Arc::clone(ring)))
}

#[async_trait::async_trait]
impl TelemetryService for Service {
    async fn find_spans(
        &self,
        request: Request<wire::FindSpansRequest>,
    ) -> Result<Response<wire::FindSpansResponse>, Status> {
        let request = request.into_inner();
        let trace = <[u8; 16]>::try_from(&request.trace[..]).ok().map(|bytes| TraceId(u128::from_be_bytes(bytes)));
        let given = |text: String| (!text.is_empty()).then_some(text);
        let query = Query { trace, request: given(request.request_id), subject: given(request.subject) };
        let spans = self.0.find_with_archived(&query);
        Ok(Response::new(wire::FindSpansResponse { spans }))
    }
}
