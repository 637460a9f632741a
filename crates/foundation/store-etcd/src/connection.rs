//! One connection to one member of etcd: HTTP/2 over TCP, with mutual TLS unless plain text was asked for.
//!
//! A broken connection is not repaired; callers open a new one. An error from before any part of a request was sent is
//! marked as such, because the call then had no effect.

use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::select;
use http::uri::{Scheme, Uri};
use http::{Request, Response};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::rt::{Read, Write};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tonic::Status;
use tonic::body::Body;
use tower_service::Service;
use world::{BoxFuture, World};

use crate::endpoint::Endpoint;
use crate::transport::Transport;

/// etcd treats more frequent pings as an attack and closes the connection.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(6);
const KEEPALIVE_WAIT: Duration = Duration::from_secs(3);
/// The TCP user timeout: the kernel ends a connection when its host was silent for this long.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// A process that only watches has no other sign of a lost host, and a watch resumes without loss.
const WATCH_SILENCE_MAX: Duration = Duration::from_secs(2);
/// The kernel probes a quiet connection this often. etcd does not see these probes.
const TCP_PROBE_EVERY: Duration = Duration::from_secs(1);

/// In the metadata of a status: nothing was sent.
const UNSENT: &str = "unsent";

/// The status of a call of which nothing was sent.
pub(crate) fn unsent(why: String) -> Status {
    let mut status = Status::unavailable(why);
    status.metadata_mut().insert(UNSENT, tonic::metadata::MetadataValue::from_static("1"));
    status
}

/// Whether nothing of the call was sent.
pub(crate) fn is_unsent(status: &Status) -> bool {
    status.metadata().contains_key(UNSENT)
}

/// A connection. Cloning shares it.
#[derive(Clone)]
pub(crate) struct Connection {
    transport: Arc<dyn Transport>,
    /// The member's certificate (DER).
    certificate: Option<Arc<[u8]>>,
    /// The last epoch in which its [history](crate::history) was verified.
    pub(crate) epoch: Arc<AtomicU64>,
}

impl Connection {
    fn new(transport: Arc<dyn Transport>) -> Connection {
        Connection { transport, certificate: None, epoch: Arc::default() }
    }

    /// Connects to `endpoint`, for calls.
    pub(crate) async fn connect(world: &World, endpoint: &Endpoint) -> Result<Connection, Status> {
        Connection::open(world, endpoint, SILENCE_MAX).await
    }

    /// Connects to `endpoint`, for watches.
    pub(crate) async fn connect_for_watches(world: &World, endpoint: &Endpoint) -> Result<Connection, Status> {
        Connection::open(world, endpoint, WATCH_SILENCE_MAX).await
    }

    async fn open(world: &World, endpoint: &Endpoint, silence_max: Duration) -> Result<Connection, Status> {
        let failed = |why: &dyn Error| unsent(format!("cannot connect to {endpoint}: {}", chain(why)));
        if let Some(dialer) = &endpoint.dialer {
            return dialer.dial(endpoint.authority().host()).map(Connection::new).map_err(|error| failed(&error));
        }
        let socket = TcpStream::connect(endpoint.address()).await.map_err(|error| failed(&error))?;
        tune(&socket, silence_max).map_err(|error| failed(&error))?;
        match endpoint.tls() {
            None => Connection::over(world, endpoint, TokioIo::new(socket)).await,
            Some((connector, name)) => {
                let stream = connector.connect(name, socket).await.map_err(|error| failed(&error))?;
                let presented = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
                let certificate = presented.map(|der| Arc::from(der.to_vec()));
                Ok(Connection { certificate, ..Connection::over(world, endpoint, TokioIo::new(stream)).await? })
            }
        }
    }

    async fn over<T>(world: &World, endpoint: &Endpoint, stream: T) -> Result<Connection, Status>
    where
        T: Read + Write + Unpin + Send + 'static,
    {
        let mut http = Builder::new(TokioExecutor::new());
        http.timer(TokioTimer::new())
            .keep_alive_interval(KEEPALIVE_EVERY)
            .keep_alive_timeout(KEEPALIVE_WAIT)
            // etcd also treats pings on an idle connection as an attack.
            .keep_alive_while_idle(false);
        let handshake = http.handshake(stream).await;
        let (sender, connection) = handshake.map_err(|error| unsent(format!("{endpoint}: {}", chain(&error))))?;
        let abort = Arc::new(Notify::new());
        let aborted = Arc::clone(&abort);
        world.spawn("etcd connection", async move {
            // The calls on the connection receive its error.
            let _ended_or_cut = select(pin!(connection), pin!(aborted.notified())).await;
        });
        Ok(Connection::new(Arc::new(Http2 { sender, endpoint: endpoint.clone(), abort })))
    }

    /// The certificate (DER) that the member presented.
    pub(crate) fn certificate(&self) -> Option<&[u8]> {
        self.certificate.as_deref()
    }

    /// Whether it has broken.
    pub(crate) fn is_closed(&self) -> bool {
        self.transport.is_closed()
    }

    /// Whether both are the same connection.
    pub(crate) fn is(&self, other: &Connection) -> bool {
        Arc::ptr_eq(&self.transport, &other.transport)
    }

    /// Aborts the connection and all calls on it.
    pub(crate) fn abort(&self) {
        self.transport.abort();
    }
}

impl Service<Request<Body>> for Connection {
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Body>, Status>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Arc::clone(&self.transport).send(request)
    }
}

/// The transport to a real member.
struct Http2 {
    sender: SendRequest<Body>,
    endpoint: Endpoint,
    abort: Arc<Notify>,
}

impl Transport for Http2 {
    fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    fn abort(&self) {
        self.abort.notify_one();
    }

    fn send(self: Arc<Self>, mut request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> {
        Box::pin(async move {
            let mut sender = self.sender.clone();
            let endpoint = &self.endpoint;
            let mut parts = std::mem::take(request.uri_mut()).into_parts();
            parts.scheme = Some(if endpoint.tls().is_some() { Scheme::HTTPS } else { Scheme::HTTP });
            parts.authority = Some(endpoint.authority().clone());
            *request.uri_mut() = Uri::from_parts(parts).map_err(|error| unsent(error.to_string()))?;
            let mut failed = match sender.try_send_request(request).await {
                Ok(response) => return Ok(response.map(Body::new)),
                Err(failed) => failed,
            };
            let unused = failed.take_message().is_some();
            let why = format!("{endpoint}: {}", chain(&failed.into_error()));
            Err(if unused { unsent(why) } else { Status::unavailable(why) })
        })
    }
}

fn tune(socket: &TcpStream, silence_max: Duration) -> std::io::Result<()> {
    socket.set_nodelay(true)?;
    let socket = SockRef::from(socket);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(TCP_PROBE_EVERY).with_interval(TCP_PROBE_EVERY))?;
    socket.set_tcp_user_timeout(Some(silence_max))
}

/// An error with its causes.
fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(inner) = source {
        let more = inner.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        source = inner.source();
    }
    text
}
