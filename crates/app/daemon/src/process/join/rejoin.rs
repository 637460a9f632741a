//! Serves processes whose certificate is not accepted: it compares clocks with them, and lets members rejoin.

use std::sync::{Arc, OnceLock};

use operator::PeerClocks;
use pki::{Identity, Role};
use proto::join::v1 as wire;
use proto::join::v1::rejoin_service_server::{RejoinService, RejoinServiceServer};
use rpc::tls::{Credentials, PresentedCertificate, RejoinEndpoint};
use rpc::{Server, UnauthenticatedPeer};
use telemetry::Ring;
use telemetry::metrics::Metrics;
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use world::Wall;

use super::server::{JoinServer, load_credentials};
use crate::home::{Home, join_name};
use crate::process::certificates::Certificates;

/// The limit on concurrent calls. Callers repeat those that are refused.
const CALLS_MAX: usize = 64;

/// The rejoin service. Clones share state.
#[derive(Clone)]
pub struct RejoinServer {
    ring: Arc<Ring>,
    own: Identity,
    /// The clocks of the callers.
    pub clocks: PeerClocks,
    /// Empty until the store is open, which a wrong clock may prevent.
    issuer: Arc<OnceLock<JoinServer>>,
}

impl RejoinServer {
    /// The service of the process `own`.
    pub fn new(ring: &Arc<Ring>, own: &Identity) -> RejoinServer {
        RejoinServer { ring: Arc::clone(ring), own: own.clone(), clocks: PeerClocks::default(), issuer: Arc::default() }
    }

    /// Lets members rejoin from now on.
    pub fn set_issuer(&self, issuer: &JoinServer) {
        let _first_wins = self.issuer.set(issuer.clone());
    }

    /// The endpoint for the RPC listener of the process; `None` without the CA key.
    pub fn create_endpoint(
        &self,
        home: &Home,
        metrics: &Metrics,
        credentials: &Credentials,
        certificates: &Certificates,
    ) -> Option<RejoinEndpoint> {
        if !home.holds_authority() {
            return None;
        }
        let routes = Routes::new(RejoinServiceServer::new(self.clone())).prepare();
        let server = Server::new(&self.ring, metrics, rpc::Limits { calls: CALLS_MAX }, routes);
        let endpoint = load_credentials(self.ring.world(), home, certificates).and_then(|presented| {
            Ok(RejoinEndpoint::new(&join_name(&home.cell.name), server, &presented, credentials)?)
        });
        // A process that has its own certificate runs without the unlock key.
        endpoint.inspect_err(|error| tracing::warn!(error = format!("{error:#}"), "nodes cannot rejoin here")).ok()
    }
}

fn read_certificate<T>(request: &Request<T>) -> Result<&PresentedCertificate, Status> {
    request.extensions().get().ok_or_else(|| Status::unauthenticated("the peer presented no certificate"))
}

#[async_trait::async_trait]
impl RejoinService for RejoinServer {
    async fn compare_clocks(
        &self,
        request: Request<wire::CompareClocksRequest>,
    ) -> Result<Response<wire::CompareClocksResponse>, Status> {
        let world = self.ring.world();
        let presented = read_certificate(&request)?;
        if presented.is_trusted && presented.identity.role != Role::Operator {
            self.clocks.record(world, presented.identity.clone(), Wall::from_micros(request.get_ref().now_us));
        }
        let has_expired = rpc::tls::has_expired(world, presented.identity.role, presented.validity.end);
        Ok(Response::new(wire::CompareClocksResponse {
            now_us: world.wall().as_micros(),
            identity: self.own.uri(),
            accepts_certificate: presented.is_trusted && presented.validity.contains(world.wall()) && !has_expired,
        }))
    }

    async fn rejoin(&self, request: Request<wire::RejoinRequest>) -> Result<Response<wire::RejoinResponse>, Status> {
        let presented = read_certificate(&request)?;
        let issuer = self
            .issuer
            .get()
            .ok_or_else(|| rpc::Error::not_now(format!("{} is starting, or does not use the store", self.own)))?;
        let address =
            request.extensions().get::<UnauthenticatedPeer>().map(|peer| peer.0.ip().to_canonical().to_string());
        let granted = issuer.rejoin(presented, address.unwrap_or_default(), &request.get_ref().certificate_request);
        Ok(Response::new(granted.await?))
    }
}
