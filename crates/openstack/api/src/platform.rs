//! The dependencies of every API family: the world, the authenticator, the request observer and the public address.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api_admission::Flow;
use async_trait::async_trait;
use auth::AuthError;
use http::{Method, StatusCode};
use idempotency::Once;
use parking_lot::Mutex;
use store::View;
use world::World;

use crate::public_url::PublicUrl;
use crate::request::RequestCx;

/// A request to the identity API, from a caller that may check the credentials of others.
#[derive(Clone, Copy)]
pub struct ServiceRequest<'a> {
    /// The service, or an administrator.
    pub caller: &'a auth::Caller,
    /// The matched pattern.
    pub route: &'a str,
    /// The method, path and headers.
    pub head: &'a http::request::Parts,
    /// The body; empty if it is too large.
    pub body: &'a [u8],
}

/// Verifies tokens. Called once for each request that needs a caller, so it must be fast.
#[async_trait]
pub trait Authenticator: Send + Sync {
    /// The owner of `token`, with whose rights the current request acts.
    async fn authenticate(&self, token: &str) -> Result<Arc<auth::Caller>, AuthError>;

    /// The flow in which `request` waits as a read, if it checks the credentials of one of the service's clients.
    async fn attribute(&self, _request: ServiceRequest<'_>) -> Option<Flow> {
        None
    }
}

#[async_trait]
impl Authenticator for identity::Identity {
    async fn authenticate(&self, token: &str) -> Result<Arc<auth::Caller>, AuthError> {
        Ok(Arc::clone(&self.authorize(token).await?.caller))
    }
}

/// Is notified of every request, for telemetry.
pub trait RequestObserver: Send + Sync {
    /// Called when the response head is ready.
    fn on_end(&self, request: &RequestCx, method: &Method, route: &str, status: StatusCode, took: Duration);
}

/// An observer that does nothing, for tests.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoopObserver;

impl RequestObserver for NoopObserver {
    fn on_end(&self, _: &RequestCx, _: &Method, _: &str, _: StatusCode, _: Duration) {}
}

/// The dependencies of every service. Cloning is cheap enough for start-up; at run time it is shared.
#[derive(Clone)]
pub struct Platform {
    /// Time, randomness, tasks.
    pub world: World,
    /// The token verifier.
    pub auth: Arc<dyn Authenticator>,
    /// The request observer.
    pub observer: Arc<dyn RequestObserver>,
    /// The address at which clients reach the API.
    pub public_url: PublicUrl,
    /// The idempotency state.
    pub replays: Replays,
}

/// The idempotency state shared by all families of a process. Cloning is cheap.
#[derive(Clone)]
pub struct Replays {
    pub(crate) once: Once,
    /// The keyed requests in progress in this process.
    pub(crate) in_flight: Arc<Mutex<BTreeSet<String>>>,
}

impl Replays {
    /// Creates the state over the families' view.
    pub fn new(world: &World, view: &Arc<View>) -> Replays {
        Replays { once: Once::new(world, view), in_flight: Arc::default() }
    }
}
