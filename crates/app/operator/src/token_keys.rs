//! Rotates and removes token keys from any control process.
//!
//! Only API processes may write token keys, since a published key can sign any token. So a process that has only the role
//! coordinator sends its changes to an API process, whose [`service`] retires and removes keys, and never adds one.

use std::sync::Arc;
use std::time::Duration;

use identity::keys::RotationResult;
use identity::record::TokenKey;
use pki::{Identity, Role};
use proto::identity::v1 as wire;
use proto::identity::v1::token_keys_service_client::TokenKeysServiceClient;
use proto::identity::v1::token_keys_service_server::{TokenKeysService, TokenKeysServiceServer};
use rpc::{Channel, Peers, Target};
use store::{Reader, View};
use telemetry::{Cx, Ring};
use tonic::{Request, Response, Status};

use crate::context::unavailable;

/// The deadline of a call to an API process.
const CALL_WAIT_MAX: Duration = Duration::from_secs(10);

/// The cell's token keys, as one process may change them.
#[derive(Clone)]
pub struct TokenKeys {
    role: Role,
    view: Arc<View>,
    ring: Arc<Ring>,
    peers: Arc<dyn Peers>,
}

impl TokenKeys {
    /// For the process `own`.
    pub fn new(own: &Identity, view: &Arc<View>, ring: &Arc<Ring>, peers: &Arc<dyn Peers>) -> TokenKeys {
        TokenKeys { role: own.role, view: Arc::clone(view), ring: Arc::clone(ring), peers: Arc::clone(peers) }
    }

    /// Retires every key. With `revoke_tokens` it removes them, which invalidates every token.
    pub async fn rotate(&self, revoke_tokens: bool) -> Result<RotationResult, Status> {
        if let Some(mut api) = self.api() {
            let response = api.rotate(wire::RotateRequest { revoke_tokens }).await.map_err(from_api)?.into_inner();
            return Ok(RotationResult { retained: response.retained as usize, removed: response.removed as usize });
        }
        identity::keys::rotate(self.ring.world(), &self.view, revoke_tokens).await.map_err(|error| {
            if let identity::Error::Invalid(reason) = error {
                return Status::failed_precondition(reason);
            }
            unavailable(error)
        })
    }

    /// Removes the keys of the process `owner` (role/name), which invalidates its tokens. Idempotent.
    pub async fn forget(&self, owner: &str) -> Result<(), Status> {
        let Some(mut api) = self.api() else {
            return identity::keys::forget(self.ring.world(), &self.view, owner).await.map_err(unavailable);
        };
        // Most members have no key, and can be removed while no API process runs.
        let may_have_keys = |reader: &Reader<'_>| {
            reader.all::<TokenKey>().any(|found| found.ok().is_none_or(|(key, _)| key.owner == owner))
        };
        if self.view.read(may_have_keys).await.map_err(unavailable)? {
            api.remove_owner(wire::RemoveOwnerRequest { owner: owner.to_owned() }).await.map_err(from_api)?;
        }
        Ok(())
    }

    /// A client of an API process, if this process may not write the keys itself.
    fn api(&self) -> Option<TokenKeysServiceClient<Channel>> {
        (self.role == Role::Coordinator).then(|| {
            let cx = Cx::root(&self.ring, None, self.ring.world().now() + CALL_WAIT_MAX);
            TokenKeysServiceClient::new(self.peers.channel(&Target::any(Role::Api), &cx))
        })
    }
}

fn from_api(status: Status) -> Status {
    let rpc::Error { verdict, reason, details } = status.into();
    rpc::Error { verdict, reason: format!("an API process must change the token keys: {reason}"), details }.into()
}

/// The service of an API process.
pub fn service(keys: TokenKeys) -> TokenKeysServiceServer<impl TokenKeysService> {
    TokenKeysServiceServer::new(Service(keys))
}

struct Service(TokenKeys);

#[async_trait::async_trait]
impl TokenKeysService for Service {
    async fn rotate(&self, request: Request<wire::RotateRequest>) -> Result<Response<wire::RotateResponse>, Status> {
        let RotationResult { retained, removed } = self.0.rotate(request.into_inner().revoke_tokens).await?;
        let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        Ok(Response::new(wire::RotateResponse { retained: count(retained), removed: count(removed) }))
    }

    async fn remove_owner(
        &self,
        request: Request<wire::RemoveOwnerRequest>,
    ) -> Result<Response<wire::RemoveOwnerResponse>, Status> {
        self.0.forget(&request.into_inner().owner).await?;
        Ok(Response::new(wire::RemoveOwnerResponse {}))
    }
}
