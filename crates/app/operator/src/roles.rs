//! The RPCs of `mainstay operator`.

use std::sync::Arc;

use identity::operators::{Assignment, HolderName, Operators, RoleRequest};
use identity::{Error, Identity};
use proto::operator::v1 as wire;
use proto::operator::v1::role_service_server::{RoleService, RoleServiceServer};
use store::{CommitError, DecideError};
use tonic::{Request, Response, Status};
use world::origin::OperatorAccess;

use crate::context::unavailable;

/// Creates the service of an API process.
pub fn service(identity: &Arc<Identity>) -> RoleServiceServer<impl RoleService + use<>> {
    RoleServiceServer::new(Service(Arc::clone(identity)))
}

struct Service(Arc<Identity>);

#[async_trait::async_trait]
impl RoleService for Service {
    async fn list_operators(
        &self,
        _: Request<wire::ListOperatorsRequest>,
    ) -> Result<Response<wire::ListOperatorsResponse>, Status> {
        let all = Operators::new(&self.0).list().await.map_err(encode_error)?;
        Ok(Response::new(wire::ListOperatorsResponse { operators: all.into_iter().map(encode_assignment).collect() }))
    }

    async fn add_operator(
        &self,
        request: Request<wire::AddOperatorRequest>,
    ) -> Result<Response<wire::AddOperatorResponse>, Status> {
        let params = request.into_inner();
        let request = RoleRequest {
            holder: decode_name(params.holder),
            access: if params.is_read_only { OperatorAccess::ReadOnly } else { OperatorAccess::Full },
            providers: params.providers.into_iter().collect(),
        };
        let added = Operators::new(&self.0).add_named(&request).await.map_err(encode_error)?;
        let notes = added.notes.iter().map(ToString::to_string).collect();
        Ok(Response::new(wire::AddOperatorResponse { operator: Some(encode_assignment(added.assignment)), notes }))
    }

    async fn remove_operator(
        &self,
        request: Request<wire::RemoveOperatorRequest>,
    ) -> Result<Response<wire::RemoveOperatorResponse>, Status> {
        let name = decode_name(request.into_inner().holder);
        let removed = Operators::new(&self.0).remove_named(&name).await.map_err(encode_error)?;
        let notes = removed.notes.iter().map(ToString::to_string).collect();
        Ok(Response::new(wire::RemoveOperatorResponse { operator: Some(encode_assignment(removed.assignment)), notes }))
    }
}

fn decode_name(holder: Option<wire::HolderName>) -> HolderName {
    let wire::HolderName { name, domain, is_group } = holder.unwrap_or_default();
    HolderName { name, domain, is_group }
}

fn encode_assignment(Assignment { role, name, domain }: Assignment) -> wire::RoleHolder {
    wire::RoleHolder {
        kind: role.holder.kind().to_owned(),
        id: role.holder.id().to_owned(),
        name,
        domain,
        role: role.access.as_str().to_owned(),
        providers: role.providers.into_iter().collect(),
    }
}

fn encode_error(error: Error) -> Status {
    let Error::Undecided(undecided) = &error else {
        return if matches!(error, Error::Read(_)) { unavailable(error) } else { rpc::Error::no(error).into() };
    };
    match undecided {
        DecideError::Unknown(_) => rpc::Error::unknown(error).into(),
        // Only this text names `mainstay upgrade finish`.
        DecideError::Refused(CommitError::Invalid(invalid)) => rpc::Error::no(invalid.refusal()).into(),
        DecideError::RecordLimit(_) => rpc::Error::no(error).into(),
        DecideError::Unreadable(_) | DecideError::Contended(_) | DecideError::Refused(_) => unavailable(error),
    }
}
