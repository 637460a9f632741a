//! Reloads the certificates and trusted CAs of a running process, and serves the phases of a CA rotation.
//!
//! The home is the source: a phase is stored there first, and the process then loads the files. etcd and NATS run as
//! other users, so their certificates are rewritten by the service manager, on a request file in `run/`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::ensure;
use members::rotation::{AuthorityKind, Phase, Rotation};
use pki::Role;
use proto::join::v1 as wire;
use proto::join::v1::trust_service_server::{TrustService, TrustServiceServer};
use rpc::tls::Credentials;
use store::Record;
use tonic::{Request, Response, Status};
use world::{BoxFuture, World};

use super::renew::AGENT_GRACE;
use crate::home::{Home, write_private};

/// How often the CA files are compared. They also change without a call: when the process was not connected during a
/// phase that another process of its home applied, and when the home joins again.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

type Reload = Arc<dyn Fn() -> anyhow::Result<()> + Send + Sync>;
type Renew = Arc<dyn Fn() -> BoxFuture<'static, anyhow::Result<()>> + Send + Sync>;

/// The certificates of one process, or of one node of an agent process. Clones share state.
#[derive(Clone)]
pub struct Certificates(Arc<Inner>);

struct Inner {
    world: World,
    home: Home,
    role: Role,
    name: String,
    credentials: Credentials,
    users: Mutex<Users>,
    /// Held during a reload, so that older files never replace newer ones.
    reloading: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Users {
    reloads: Vec<Reload>,
    renew: Option<Renew>,
    last_etcd_request: Option<u64>,
}

impl Certificates {
    /// Makes `credentials`, those of the process `role`/`name`, follow the files of `home`.
    pub fn start(world: &World, home: &Home, (role, name): (Role, &str), credentials: &Credentials) -> Certificates {
        let certificates = Certificates::new(world, home, (role, name), credentials);
        Certificates::follow_files(vec![certificates.clone()]);
        certificates
    }

    /// As [`Certificates::start`], but the files are followed only after [`Certificates::follow_files`].
    pub fn new(world: &World, home: &Home, (role, name): (Role, &str), credentials: &Credentials) -> Certificates {
        Certificates(Arc::new(Inner {
            world: world.clone(),
            home: home.clone(),
            role,
            name: name.to_owned(),
            credentials: credentials.clone(),
            users: Mutex::default(),
            reloading: tokio::sync::Mutex::default(),
        }))
    }

    /// Calls `reload` after each change of a CA. A phase of a rotation is confirmed only after it has succeeded.
    pub fn on_change(&self, reload: impl Fn() -> anyhow::Result<()> + Send + Sync + 'static) {
        self.users().reloads.push(Arc::new(reload));
    }

    /// Sets the function that requests certificates from a control host, for a home without the CA key.
    pub fn renew_with(&self, renew: impl Fn() -> BoxFuture<'static, anyhow::Result<()>> + Send + Sync + 'static) {
        self.users().renew = Some(Arc::new(renew));
    }

    /// The gRPC service for the command that rotates a CA.
    pub fn service(&self) -> TrustServiceServer<Certificates> {
        TrustServiceServer::new(self.clone())
    }

    fn users(&self) -> MutexGuard<'_, Users> {
        self.0.users.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes `all`, which belong to one home, follow its files. These are read once for all of them.
    pub fn follow_files(all: Vec<Certificates>) {
        let Some((world, home)) = all.first().map(|first| (first.0.world.clone(), first.0.home.clone())) else {
            return;
        };
        world.clone().spawn("trusted CAs", async move {
            let read_etcd_ca = || home.trusted_pem(AuthorityKind::Etcd).ok();
            let etcd_ca = read_etcd_ca();
            let loaded = |one: &Certificates| (Some(one.0.credentials.trust().trusted_pem.clone()), etcd_ca.clone());
            let mut loaded: Vec<_> = all.iter().map(loaded).collect();
            loop {
                world.sleep(CHECK_INTERVAL).await;
                let stored = (home.trusted_pem(AuthorityKind::Cell).ok(), read_etcd_ca());
                for (one, loaded) in all.iter().zip(&mut loaded) {
                    if *loaded == stored {
                        continue;
                    }
                    match one.reload().await {
                        Ok(()) => loaded.clone_from(&stored),
                        Err(error) => {
                            tracing::warn!(error = format!("{error:#}"), "cannot load the changed CA; retrying")
                        }
                    }
                }
            }
        });
    }

    /// Loads the files of the home, after renewing those that are due.
    pub async fn reload(&self) -> anyhow::Result<()> {
        let Inner { world, home, role, name, credentials, reloading, .. } = &*self.0;
        let _one_at_a_time = reloading.lock().await;
        if credentials.replace_trust(home.trust_bundle()?)? {
            tracing::info!(process = format!("{role}/{name}"), "the trusted CAs have changed");
        }
        let renew = self.users().renew.clone();
        if let Some(renew) = renew {
            renew().await?;
        }
        let grace = if *role == Role::Agent { AGENT_GRACE } else { Duration::ZERO };
        let own = home.issued(world, *role, name, grace)?;
        credentials.replace(&own)?;
        let is_current = home.is_from_issuer(AuthorityKind::Cell, &own.certificate_pem);
        ensure!(is_current && !home.has_outdated_quorum_client(*role), "it has no certificate of the new CA yet");
        let reloads = self.users().reloads.clone();
        reloads.iter().try_for_each(|reload| reload())
    }

    async fn apply(&self, rotation: &Rotation, request: &wire::ApplyRotationRequest) -> anyhow::Result<()> {
        let Inner { world, home, role, credentials, .. } = &*self.0;
        home.apply_rotation(world, rotation, Some(request.key.as_str()).filter(|key| !key.is_empty()))?;
        self.reload().await?;
        if let Some(member) = &request.etcd_member {
            self.request_for_etcd(member)?;
        }
        if rotation.kind == AuthorityKind::Cell && rotation.phase != Phase::Done {
            let draining = credentials.draining_connections();
            ensure!(draining == 0, "calls are finishing on {draining} connections of the old CA");
            if *role != Role::Agent && home.holds_authority() {
                let _lock = home.lock_pki()?;
                write_private(&home.path("run/nats-certificate.request"), b"")?;
            }
        }
        Ok(())
    }

    fn request_for_etcd(&self, member: &wire::EtcdMemberRequest) -> anyhow::Result<()> {
        let mut users = self.users();
        if users.last_etcd_request != Some(member.id) {
            let file = if member.restart { "run/etcd-restart.request" } else { "run/etcd-certificate.request" };
            write_private(&self.0.home.path(file), member.url.as_bytes())?;
            users.last_etcd_request = Some(member.id);
        }
        Ok(())
    }
}

#[async_trait::async_trait]
impl TrustService for Certificates {
    async fn apply_rotation(
        &self,
        request: Request<wire::ApplyRotationRequest>,
    ) -> Result<Response<wire::ApplyRotationResponse>, Status> {
        let request = request.into_inner();
        let rotation = Rotation::decode(&request.rotation);
        let rotation = rotation.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let pending = self.apply(&rotation, &request).await.err().map(|error| format!("{error:#}"));
        Ok(Response::new(wire::ApplyRotationResponse { pending: pending.unwrap_or_default() }))
    }
}
