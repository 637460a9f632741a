//! Console login for operators.

use std::sync::Arc;

use api_console::PublicUrl;
use identity::Identity;
use identity::login::TICKET_SPAN;
use pki::Role;
use proto::operator::v1 as wire;
use proto::operator::v1::console_service_server::{ConsoleService, ConsoleServiceServer};
use tonic::{Request, Response, Status};

use crate::context::unavailable;

/// Creates the service for the API process at `public_url`.
pub fn service(identity: &Arc<Identity>, public_url: &PublicUrl) -> ConsoleServiceServer<impl ConsoleService + use<>> {
    ConsoleServiceServer::new(Service { identity: Arc::clone(identity), public_url: public_url.clone() })
}

struct Service {
    identity: Arc<Identity>,
    public_url: PublicUrl,
}

#[async_trait::async_trait]
impl ConsoleService for Service {
    async fn create_login(
        &self,
        request: Request<wire::CreateLoginRequest>,
    ) -> Result<Response<wire::CreateLoginResponse>, Status> {
        let peer = rpc::peer_of(&request)?;
        // Control processes may call every operator RPC, but have no use for a browser login.
        if peer.role != Role::Operator {
            return Err(Status::permission_denied("only operators log in to the console"));
        }
        let ticket = self.identity.operator_ticket(&peer.name).await.map_err(unavailable)?;
        tracing::info!(operator = %peer, "created a console login URL for an operator");
        let (url, seconds) = (api_console::login_address(&self.public_url, &ticket), TICKET_SPAN.as_secs());
        Ok(Response::new(wire::CreateLoginResponse { url, seconds: u32::try_from(seconds).unwrap_or(u32::MAX) }))
    }
}
