//! Serves one connection of a peer without an identity: few and small calls, each of which begins only when its whole
//! request has arrived.

use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio_rustls::server::TlsStream;
use tonic::Status;
use tonic::body::Body;
use world::World;

use super::EXPIRY_GRACE;
use super::socket::AcceptedSocket;
use crate::server::Server;

/// The limit of calls in progress on one connection.
const STREAMS_MAX: u32 = 4;
/// The size limit of a request, and how long its arrival may take.
const REQUEST_BYTES_MAX: usize = 16 * 1024;
const REQUEST_WAIT_MAX: Duration = Duration::from_secs(2);

/// Serves until the connection ends. Each request gets the extensions `peer`.
pub(super) async fn serve(
    world: &World,
    server: Server,
    stream: TlsStream<AcceptedSocket>,
    peer: http::Extensions,
) -> Result<(), String> {
    let service = hyper::service::service_fn(move |mut request: http::Request<hyper::body::Incoming>| {
        request.extensions_mut().extend(peer.clone());
        let (server, world) = (server.clone(), world.clone());
        async move {
            let (head, body) = request.into_parts();
            let collected = world.timeout(REQUEST_WAIT_MAX, Limited::new(body, REQUEST_BYTES_MAX).collect()).await;
            let Ok(Ok(collected)) = collected else {
                let refusal = Status::invalid_argument("the request is too long, or did not arrive in time");
                return Ok::<_, std::convert::Infallible>(refusal.into_http());
            };
            Ok(server.answer(http::Request::from_parts(head, Body::new(collected))).await)
        }
    });
    let mut http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    http.timer(TokioTimer::new()).max_concurrent_streams(STREAMS_MAX).keep_alive_interval(Some(EXPIRY_GRACE));
    http.serve_connection(TokioIo::new(stream), service).await.map_err(|error| error.to_string())
}
