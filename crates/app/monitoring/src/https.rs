//! Serves metrics and service discovery over TLS.
//!
//! A connection carries one request, so the removal of a client and a new certificate take effect with the next scrape,
//! and idle clients hold no resources.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use rpc::tls::{HandshakeSlot, Handshakes, TlsError};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use world::World;

use crate::discovery;
use crate::plain::ACCEPT_PAUSE;
use crate::scrape::{self, Scraper};
use crate::tls::ServerTls;

/// Handshakes in progress. A further one evicts the oldest.
const HANDSHAKES_MAX: usize = 128;
const HANDSHAKE_WAIT_MAX: Duration = Duration::from_secs(5);
/// Connections of authenticated clients. Further ones are closed.
const CONNECTIONS_MAX: usize = 64;
/// The time for a request and its response.
const REQUEST_WAIT_MAX: Duration = Duration::from_secs(30);
/// The limit on a request's head, and the smallest that hyper allows.
const HEAD_BYTES_MAX: usize = 8192;

/// Returns the discovery document, or `None` while the process does not know the others.
type TargetSource = Box<dyn Fn() -> Option<String> + Send + Sync>;

/// The TLS endpoint of a process.
pub struct Endpoint {
    world: World,
    scraper: Scraper,
    acceptor: TlsAcceptor,
    connections: Semaphore,
    targets: OnceLock<TargetSource>,
}

impl Endpoint {
    /// Serves `listener` until the process exits.
    pub fn serve(
        world: &World,
        listener: TcpListener,
        scraper: &Scraper,
        tls: &Arc<ServerTls>,
    ) -> Result<Arc<Endpoint>, TlsError> {
        let endpoint = Arc::new(Endpoint {
            world: world.clone(),
            scraper: scraper.clone(),
            acceptor: TlsAcceptor::from(Arc::new(tls.config()?)),
            connections: Semaphore::new(CONNECTIONS_MAX),
            targets: OnceLock::new(),
        });
        world.spawn("metrics over TLS", Arc::clone(&endpoint).accept(listener));
        Ok(endpoint)
    }

    /// Also serves discovery. `targets` returns the document, or `None` while it would be incomplete.
    pub fn serve_discovery(&self, targets: impl Fn() -> Option<String> + Send + Sync + 'static) {
        let _first_wins = self.targets.set(Box::new(targets));
    }

    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let handshakes = Handshakes::new(&self.world, HANDSHAKES_MAX);
        loop {
            let Ok((socket, from)) = listener.accept().await else {
                self.world.sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let slot = handshakes.acquire().await;
            self.world.spawn("metrics connection", Arc::clone(&self).serve_connection(socket, from, slot));
        }
    }

    async fn serve_connection(self: Arc<Self>, socket: TcpStream, from: SocketAddr, slot: HandshakeSlot) {
        let handshake = Box::pin(self.world.timeout(HANDSHAKE_WAIT_MAX, self.handshake(socket, from)));
        let stream = match select(handshake, pin!(slot.evicted())).await {
            Either::Left((Ok(Some(stream)), _)) => stream,
            Either::Left(_) | Either::Right(_) => return,
        };
        drop(slot);
        let Ok(_permit) = self.connections.try_acquire() else { return };
        let endpoint = Arc::clone(&self);
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let (endpoint, method, path) =
                (Arc::clone(&endpoint), request.method().clone(), request.uri().path().to_owned());
            async move { Ok::<_, Infallible>(endpoint.respond(&method, &path).await) }
        });
        let mut http = hyper::server::conn::http1::Builder::new();
        http.keep_alive(false).max_buf_size(HEAD_BYTES_MAX);
        let connection = Box::pin(http.serve_connection(TokioIo::new(stream), service));
        if !matches!(self.world.timeout(REQUEST_WAIT_MAX, connection).await, Ok(Ok(()))) {
            tracing::debug!(%from, "a metrics client disconnected");
        }
    }

    async fn handshake(&self, socket: TcpStream, from: SocketAddr) -> Option<TlsStream<TcpStream>> {
        let (error, mut socket) = match self.acceptor.accept(socket).into_fallible().await {
            Ok(stream) => return Some(stream),
            Err(failed) => failed,
        };
        if error.kind() == std::io::ErrorKind::InvalidData {
            tracing::info!(%from, %error, "refused a metrics client; `mainstay monitoring list` shows the accepted keys");
        }
        // The client can read the TLS alert only if the connection is not reset by unread data.
        let _closed_or_not = socket.shutdown().await;
        let _until_closed = tokio::io::copy(&mut socket, &mut tokio::io::sink()).await;
        None
    }

    async fn respond(&self, method: &Method, path: &str) -> Response<Full<Bytes>> {
        let error = |status, text: &str| response(status, "text/plain", format!("{text}\n"));
        if ![Method::GET, Method::HEAD].contains(method) {
            return error(StatusCode::METHOD_NOT_ALLOWED, "only GET is supported");
        }
        match path {
            "/metrics" => response(StatusCode::OK, scrape::CONTENT_TYPE, self.scraper.scrape().await),
            discovery::PATH => match self.targets.get().and_then(|targets| targets()) {
                Some(document) => response(StatusCode::OK, "application/json", document),
                // Prometheus retains its targets after an error, but not after an incomplete list.
                None => error(StatusCode::SERVICE_UNAVAILABLE, "this process is starting, or is not a coordinator"),
            },
            discovery::UNKNOWN_ADDRESS_PATH => error(
                StatusCode::SERVICE_UNAVAILABLE,
                "the process is not connected to the cell: see `mainstay status`",
            ),
            _ => error(StatusCode::NOT_FOUND, "the paths are /metrics and /targets"),
        }
    }
}

fn response(status: StatusCode, content_type: &'static str, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
