//! The operator service: status, operations, nodes, traces, audits and configuration. Served by coordinators.

use std::pin::Pin;

use futures_util::Stream;
use proto::operator::v1 as wire;
use proto::operator::v1::operator_service_server::{OperatorService, OperatorServiceServer};
use tonic::{Request, Response, Status};

use crate::context::{Operator, unavailable};
use crate::token_keys::TokenKeys;
use crate::{audit, backup, config, content, events, nodes, operations, status, trace};

impl Operator {
    /// The gRPC service.
    pub fn service(&self) -> OperatorServiceServer<impl OperatorService + use<>> {
        OperatorServiceServer::new(self.clone())
    }
}

#[async_trait::async_trait]
impl OperatorService for Operator {
    type WatchEventsStream = Pin<Box<dyn Stream<Item = Result<wire::WatchEventsResponse, Status>> + Send>>;

    async fn watch_events(
        &self,
        request: Request<wire::WatchEventsRequest>,
    ) -> Result<Response<Self::WatchEventsStream>, Status> {
        events::watch(&*self.0.bus, request.into_inner().type_prefix).map(Response::new)
    }

    async fn get_status(
        &self,
        _: Request<wire::GetStatusRequest>,
    ) -> Result<Response<wire::GetStatusResponse>, Status> {
        Ok(Response::new(status::of(&self.0).await))
    }

    async fn list_work(
        &self,
        request: Request<wire::ListWorkRequest>,
    ) -> Result<Response<wire::ListWorkResponse>, Status> {
        let (mut operations, stale) = self.0.view.read_or_peek(|reader| operations::all(&self.0, reader)).await;
        if request.into_inner().own {
            operations.retain(|operation| operation.owner == self.0.own.name);
        } else {
            operations::ask_owners(&self.0, &mut operations).await;
        }
        Ok(Response::new(wire::ListWorkResponse { works: operations, as_of_us: status::as_of_us(stale.as_ref()) }))
    }

    async fn show_work(
        &self,
        request: Request<wire::ShowWorkRequest>,
    ) -> Result<Response<wire::ShowWorkResponse>, Status> {
        let name_or_id = request.into_inner().id;
        let shown =
            self.0.view.read(|reader| operations::show(&self.0, reader, &name_or_id)).await.map_err(unavailable)?;
        let mut shown = shown?;
        operations::ask_owners(&self.0, shown.work.as_mut_slice()).await;
        Ok(Response::new(shown))
    }

    async fn retry_work(
        &self,
        request: Request<wire::RetryWorkRequest>,
    ) -> Result<Response<wire::RetryWorkResponse>, Status> {
        let wire::RetryWorkRequest { id: name_or_id, own } = request.into_inner();
        let operation =
            self.0.view.read(|reader| operations::find(reader, &name_or_id)).await.map_err(unavailable)??;
        world::origin::acts_on(&operation.subject);
        if let Some(mut owner) = operations::other_owner(&self.0, &operation.owner).filter(|_| !own) {
            let response = owner.retry_work(wire::RetryWorkRequest { id: operation.id.to_string(), own: true }).await?;
            return Ok(Response::new(response.into_inner()));
        }
        if let Some(coordinator) = self.0.coordinator.get() {
            coordinator.retry(operation.id);
        }
        Ok(Response::new(wire::RetryWorkResponse {}))
    }

    async fn rotate_token_keys(
        &self,
        request: Request<wire::RotateTokenKeysRequest>,
    ) -> Result<Response<wire::RotateTokenKeysResponse>, Status> {
        let keys = TokenKeys::new(&self.0.own, &self.0.view, &self.0.ring, &self.0.peers);
        let rotated = keys.rotate(request.into_inner().void_tokens).await?;
        tracing::info!(retained = rotated.retained, removed = rotated.removed, "token keys were rotated");
        let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        Ok(Response::new(wire::RotateTokenKeysResponse {
            kept: count(rotated.retained),
            removed: count(rotated.removed),
        }))
    }

    async fn list_nodes(
        &self,
        _: Request<wire::ListNodesRequest>,
    ) -> Result<Response<wire::ListNodesResponse>, Status> {
        let (nodes, stale) = self.0.view.read_or_peek(|reader| nodes::all(&self.0, reader)).await;
        Ok(Response::new(wire::ListNodesResponse { nodes, as_of_us: status::as_of_us(stale.as_ref()) }))
    }

    async fn audit(&self, request: Request<wire::AuditRequest>) -> Result<Response<wire::AuditResponse>, Status> {
        audit::run(&self.0, &rpc::cx_of(&request)?).await.map(Response::new)
    }

    async fn verify_data(
        &self,
        request: Request<wire::VerifyDataRequest>,
    ) -> Result<Response<wire::VerifyDataResponse>, Status> {
        content::verify_next(&self.0, &rpc::cx_of(&request)?, request.get_ref()).await.map(Response::new)
    }

    async fn get_config(
        &self,
        request: Request<wire::GetConfigRequest>,
    ) -> Result<Response<wire::GetConfigResponse>, Status> {
        config::get(&self.0, &request.into_inner()).await.map(Response::new)
    }

    async fn set_config(
        &self,
        request: Request<wire::SetConfigRequest>,
    ) -> Result<Response<wire::SetConfigResponse>, Status> {
        let author = rpc::author_of(&request)?;
        config::set(&self.0, &author, request.into_inner()).await.map(Response::new)
    }

    async fn unset_config(
        &self,
        request: Request<wire::UnsetConfigRequest>,
    ) -> Result<Response<wire::UnsetConfigResponse>, Status> {
        let author = rpc::author_of(&request)?;
        config::unset(&self.0, &author, request.into_inner()).await.map(Response::new)
    }

    async fn config_history(
        &self,
        request: Request<wire::ConfigHistoryRequest>,
    ) -> Result<Response<wire::ConfigHistoryResponse>, Status> {
        config::history(&self.0, &request.into_inner().key).await.map(Response::new)
    }

    async fn rollback_config(
        &self,
        request: Request<wire::RollbackConfigRequest>,
    ) -> Result<Response<wire::RollbackConfigResponse>, Status> {
        let author = rpc::author_of(&request)?;
        config::roll_back(&self.0, &author, request.into_inner().revision).await.map(Response::new)
    }

    async fn explain_config(
        &self,
        request: Request<wire::ExplainConfigRequest>,
    ) -> Result<Response<wire::ExplainConfigResponse>, Status> {
        config::explain(&self.0, &request.into_inner()).await.map(Response::new)
    }

    type BackupStream = backup::Chunks;

    async fn backup(&self, _: Request<wire::BackupRequest>) -> Result<Response<Self::BackupStream>, Status> {
        world::origin::acts_on("backup of the store");
        backup::stream(&self.0).await.map(Response::new)
    }

    async fn get_trace(
        &self,
        request: Request<wire::GetTraceRequest>,
    ) -> Result<Response<wire::GetTraceResponse>, Status> {
        trace::gather(&self.0, &request.into_inner().subject).await.map(Response::new)
    }
}
