//! Connects to the cell's processes.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::uri::Authority;
use http::{HeaderValue, Request, Response};
use parking_lot::Mutex;
use pki::{Identity, Role};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use telemetry::Cx;
use tokio_rustls::TlsConnector;
use tonic::Status;
use tonic::body::Body;
use world::os::users;
use world::{BoxFuture, World};

use super::connection::{Connection, Endpoint};
use super::trust::TrustedCas;
use super::{Credentials, TlsError, clock};
use crate::channel::{Channel, Peers, Target, Wire};
use crate::error::elsewhere;
use crate::origins::encode_unix_user;
use crate::revoked::RevokedKeys;
use crate::server::Server;

/// Provides channels over TCP with mutual TLS. There is one connection per target, opened on first use and again after
/// a failure. Roles that this process runs are called without a socket.
pub struct TlsPeers {
    world: World,
    own: Identity,
    /// All operators of a host share its certificate, so their calls state the Unix user.
    person: Option<Arc<HeaderValue>>,
    config: Arc<ClientConfig>,
    revoked: Arc<RevokedKeys>,
    trusted: Arc<TrustedCas>,
    connections: Mutex<Connections>,
    local: Mutex<BTreeMap<Role, Arc<dyn Wire>>>,
}

#[derive(Default)]
struct Connections {
    by_target: BTreeMap<Target, Arc<Connection>>,
    /// The size at which unused ones are removed next. It doubles, so that an insertion has a constant amortized cost.
    sweep_at: usize,
}

impl Connections {
    fn insert(&mut self, target: &Target, connection: &Arc<Connection>) {
        if self.by_target.len() >= self.sweep_at {
            // Processes change address, and nothing reports which endpoints are stale.
            self.by_target.retain(|_, other| other.is_active() || Arc::strong_count(other) > 1);
            self.sweep_at = 2 * self.by_target.len();
        }
        self.by_target.insert(target.clone(), Arc::clone(connection));
    }
}

impl TlsPeers {
    /// Peers of the process `own`.
    pub fn new(world: &World, own: Identity, credentials: &Credentials) -> Result<Arc<TlsPeers>, TlsError> {
        let mut config = credentials.client_config()?;
        config.time_provider = clock::of(world);
        Ok(Arc::new(TlsPeers {
            world: world.clone(),
            person: (own.role == Role::Operator).then(|| Arc::new(encode_unix_user(&users::describe_current()))),
            own,
            config: Arc::new(config),
            revoked: Arc::clone(credentials.revoked()),
            trusted: Arc::clone(&credentials.trusted),
            connections: Mutex::default(),
            local: Mutex::default(),
        }))
    }

    /// Routes calls to `role` to `server`, within this process.
    pub fn serve_here(&self, role: Role, server: &Server) {
        self.local.lock().insert(role, server.local(self.own.clone()));
    }

    fn wire(&self, target: &Target) -> Arc<dyn Wire> {
        if target.endpoint.is_empty()
            && let Some(wire) = self.local.lock().get(&target.role)
        {
            return Arc::clone(wire);
        }
        let mut connections = self.connections.lock();
        if let Some(connection) = connections.by_target.get(target) {
            return Arc::clone(connection) as Arc<dyn Wire>;
        }
        let endpoint = match self.endpoint(target) {
            Ok(endpoint) => endpoint,
            Err(why) => return Arc::new(UnreachableWire(why)),
        };
        let connection = Arc::new(Connection::new(&self.world, endpoint));
        connections.insert(target, &connection);
        connection
    }

    fn endpoint(&self, target: &Target) -> Result<Endpoint, String> {
        let server_name = ServerName::try_from(self.server_name(target))
            .map_err(|_| format!("{target} cannot be a TLS server name"))?;
        let authority: Authority = target
            .endpoint
            .parse()
            .map_err(|_| format!("{target} cannot be reached: {:?} is not an address", target.endpoint))?;
        let tls = TlsConnector::from(Arc::clone(&self.config));
        Ok(Endpoint {
            tls,
            server_name,
            authority,
            revoked: Arc::clone(&self.revoked),
            trusted: Arc::clone(&self.trusted),
        })
    }

    /// The name that the peer's certificate must contain: that of the process, or of its role.
    fn server_name(&self, target: &Target) -> String {
        let cell = self.own.cell.clone();
        match target.name.is_empty() {
            true => Identity::any(&cell, target.role),
            false => Identity { cell, role: target.role, name: target.name.clone() }.server_name(),
        }
    }
}

impl Peers for TlsPeers {
    fn channel(&self, target: &Target, cx: &Cx) -> Channel {
        Channel::new(self.wire(target), cx).with_person(self.person.clone())
    }
}

struct UnreachableWire(String);

impl Wire for UnreachableWire {
    fn ready(&self) -> BoxFuture<'static, Result<(), Status>> {
        Box::pin(std::future::ready(Err(elsewhere("unsent", &self.0))))
    }

    fn send(&self, _request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> {
        Box::pin(std::future::ready(Err(elsewhere("unsent", &self.0))))
    }
}
