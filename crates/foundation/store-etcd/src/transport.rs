//! The boundary below the engine's gRPC calls, at which the simulator replaces sockets and HTTP/2.

use std::sync::Arc;

use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use world::BoxFuture;

/// Carries the calls of one connection.
pub trait Transport: Send + Sync {
    /// Sends `request`, and returns once its response begins.
    fn send(self: Arc<Self>, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>>;

    /// Whether the connection has broken.
    fn is_closed(&self) -> bool;

    /// Breaks the connection, and fails its calls.
    fn abort(&self);
}

/// Opens connections in place of the operating system.
pub trait Dialer: Send + Sync {
    /// Connects to the member on `host`.
    fn dial(&self, host: &str) -> std::io::Result<Arc<dyn Transport>>;
}
