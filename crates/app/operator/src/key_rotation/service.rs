//! The RPC service. A step that commits gets its audit entry from that commit; the others write one before their effect.

use std::sync::Arc;

use audit_log::AuditLog;
use coordinator::period;
use names::Directory;
use proto::keys::v1 as wire;
use proto::keys::v1::keys_service_server::{KeysService, KeysServiceServer};
use rpc::Peers;
use secrets::Vault;
use store::{Key, View};
use tonic::{Request, Response, Status};
use world::World;

use crate::key_rotation::error::RotationError;
use crate::key_rotation::{keyring, list, wireguard};

/// The parts of a process that the service uses.
pub struct Context {
    /// Time and randomness.
    pub world: World,
    /// The cell's records.
    pub view: Arc<View>,
    /// The secrets keys of this host.
    pub vault: Vault,
    /// The cell's processes.
    pub directory: Arc<Directory>,
    /// Calls agents.
    pub peers: Arc<dyn Peers>,
    /// Records rotations that take place outside the store.
    pub audit: AuditLog,
}

/// The gRPC service.
pub fn service(context: Context) -> KeysServiceServer<impl KeysService> {
    KeysServiceServer::new(Service(context))
}

struct Service(Context);

impl Service {
    async fn record(&self, key: &str, holder: &str) -> Result<(), RotationError> {
        Ok(self.0.audit.record(vec![audit_log::resource(key, holder, "")]).await?)
    }
}

#[tonic::async_trait]
impl KeysService for Service {
    async fn list_keys(&self, _: Request<wire::ListKeysRequest>) -> Result<Response<wire::ListKeysResponse>, Status> {
        let listed = self.0.view.read(list::list).await.map_err(RotationError::from)?;
        Ok(Response::new(listed.map_err(RotationError::from)?))
    }

    async fn activate_secrets_key(
        &self,
        request: Request<wire::ActivateSecretsKeyRequest>,
    ) -> Result<Response<wire::ActivateSecretsKeyResponse>, Status> {
        let (Context { world, view, vault, .. }, id) = (&self.0, request.into_inner().id);
        keyring::activate(world, view, vault, &id).await?;
        tracing::info!(id, "a new secrets key is active");
        Ok(Response::new(wire::ActivateSecretsKeyResponse {}))
    }

    async fn reencrypt_secrets(
        &self,
        request: Request<wire::ReencryptSecretsRequest>,
    ) -> Result<Response<wire::ReencryptSecretsResponse>, Status> {
        let (Context { world, view, vault, .. }, cursor) = (&self.0, request.into_inner().cursor);
        let after = (!cursor.is_empty()).then(|| Key::from(cursor));
        let keyring::Batch { reencrypted, skipped, last } =
            keyring::reencrypt(world, view, vault, after.as_ref()).await?;
        let cursor = last.map(|key| key.to_text().into_owned()).unwrap_or_default();
        Ok(Response::new(wire::ReencryptSecretsResponse { reencrypted, skipped, cursor }))
    }

    async fn drop_secrets_keys(
        &self,
        request: Request<wire::DropSecretsKeysRequest>,
    ) -> Result<Response<wire::DropSecretsKeysResponse>, Status> {
        let dropped = keyring::drop_unused(&self.0.view, &request.into_inner().held).await?;
        tracing::info!(?dropped, "old secrets keys were dropped");
        Ok(Response::new(wire::DropSecretsKeysResponse { dropped }))
    }

    async fn rotate_wireguard_key(
        &self,
        request: Request<wire::RotateWireguardKeyRequest>,
    ) -> Result<Response<wire::RotateWireguardKeyResponse>, Status> {
        let (cx, node) = (rpc::cx_of(&request)?, request.into_inner().node);
        let agent = wireguard::agent(&self.0.directory, &node)?;
        self.record("WireGuard key", &node).await?;
        let public_key = wireguard::rotate(&cx, &self.0.view, &*self.0.peers, &agent).await?;
        Ok(Response::new(wire::RotateWireguardKeyResponse { public_key }))
    }

    async fn rotate_signing_keys(
        &self,
        _: Request<wire::RotateSigningKeysRequest>,
    ) -> Result<Response<wire::RotateSigningKeysResponse>, Status> {
        period::rotate(&self.0.world, &self.0.view).await.map_err(RotationError::from)?;
        Ok(Response::new(wire::RotateSigningKeysResponse {}))
    }

    async fn record_unlock_rotation(
        &self,
        request: Request<wire::RecordUnlockRotationRequest>,
    ) -> Result<Response<wire::RecordUnlockRotationResponse>, Status> {
        self.record("unlock key", &request.into_inner().home).await?;
        Ok(Response::new(wire::RecordUnlockRotationResponse {}))
    }
}
