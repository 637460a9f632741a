//! The service through which `mainstay keys` reaches each control process.

use std::sync::Arc;

use pki::UnlockKey;
use proto::keys::v1 as wire;
use proto::keys::v1::process_keys_service_server::{ProcessKeysService, ProcessKeysServiceServer};
use secrets::Keyring;
use tonic::{Request, Response, Status};
use world::World;

use super::keyring::KeyringFollower;
use crate::home::{Home, unlock};

/// The gRPC service. A process without a store has no `follower`.
pub fn process_service(
    world: &World,
    home: &Home,
    follower: Option<Arc<KeyringFollower>>,
) -> ProcessKeysServiceServer<impl ProcessKeysService + use<>> {
    ProcessKeysServiceServer::new(Service { world: world.clone(), home: home.clone(), follower })
}

struct Service {
    world: World,
    home: Home,
    follower: Option<Arc<KeyringFollower>>,
}

fn refusal(error: anyhow::Error) -> rpc::Error {
    rpc::Error::no(format!("{error:#}"))
}

#[tonic::async_trait]
impl ProcessKeysService for Service {
    async fn add_secrets_key(
        &self,
        request: Request<wire::AddSecretsKeyRequest>,
    ) -> Result<Response<wire::AddSecretsKeyResponse>, Status> {
        let added = Keyring::parse(&request.into_inner().keyring).map_err(rpc::Error::no)?;
        let held = match self.home.holds_authority() {
            true => self.home.update_secrets_keys(&self.world, added, &[]).map_err(refusal)?,
            false => Vec::new(),
        };
        Ok(Response::new(wire::AddSecretsKeyResponse { held }))
    }

    async fn fetch_secrets_keys(
        &self,
        request: Request<wire::FetchSecretsKeysRequest>,
    ) -> Result<Response<wire::FetchSecretsKeysResponse>, Status> {
        let (caller, keyring) = (rpc::peer_of(&request)?, self.home.export_secrets_keys().map_err(refusal)?);
        tracing::info!(%caller, "the secrets keys were fetched");
        Ok(Response::new(wire::FetchSecretsKeysResponse { keyring }))
    }

    async fn sync_secrets_keys(
        &self,
        _: Request<wire::SyncSecretsKeysRequest>,
    ) -> Result<Response<wire::SyncSecretsKeysResponse>, Status> {
        if let Some(follower) = self.follower.as_ref().filter(|_| self.home.holds_authority()) {
            follower.sync().await.map_err(refusal)?;
        }
        Ok(Response::new(wire::SyncSecretsKeysResponse {}))
    }

    async fn add_unlock_key(
        &self,
        request: Request<wire::AddUnlockKeyRequest>,
    ) -> Result<Response<wire::AddUnlockKeyResponse>, Status> {
        unlock::receive_key(UnlockKey::read(&request.into_inner().key).map_err(rpc::Error::no)?);
        Ok(Response::new(wire::AddUnlockKeyResponse {}))
    }
}
