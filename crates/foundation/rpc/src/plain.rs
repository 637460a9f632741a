//! A wire to a program on this machine that is not part of the cell: HTTP/2 without TLS, on loopback or a Unix socket.
//!
//! The other end is not authenticated, so nothing secret may be sent to it, and its answers must not be trusted.

use std::net::SocketAddr;
use std::sync::Arc;

use http::uri::{Authority, Scheme, Uri};
use http::{Request, Response};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tonic::Status;
use tonic::body::Body;
use world::{BoxFuture, World};

use crate::channel::Wire;

/// The wire. It connects on first use and reconnects after a failure.
pub struct Plain(Arc<Inner>);

struct Inner {
    world: World,
    address: String,
    sender: Mutex<Option<SendRequest<Body>>>,
}

impl Plain {
    /// To `address`: `127.0.0.1:PORT`, `[::1]:PORT` or `unix:/PATH`.
    pub fn new(world: &World, address: &str) -> Plain {
        Plain(Arc::new(Inner { world: world.clone(), address: address.to_owned(), sender: Mutex::default() }))
    }
}

impl Wire for Plain {
    fn send(&self, mut request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> {
        let inner = Arc::clone(&self.0);
        Box::pin(async move {
            let mut parts = std::mem::take(request.uri_mut()).into_parts();
            (parts.scheme, parts.authority) = (Some(Scheme::HTTP), Some(Authority::from_static("localhost")));
            *request.uri_mut() = Uri::from_parts(parts).map_err(|error| Status::internal(error.to_string()))?;
            let mut sender = inner.sender().await.map_err(Status::unavailable)?;
            let answer = sender.send_request(request).await.map_err(|error| Status::unavailable(error.to_string()))?;
            Ok(answer.map(Body::new))
        })
    }
}

impl Inner {
    async fn sender(&self) -> Result<SendRequest<Body>, String> {
        if let Some(sender) = self.sender.lock().as_ref().filter(|sender| !sender.is_closed()) {
            return Ok(sender.clone());
        }
        let failed = |error: &dyn std::fmt::Display| format!("cannot connect to {}: {error}", self.address);
        let sender = match self.address.strip_prefix("unix:") {
            Some(path) => self.begin(UnixStream::connect(path).await.map_err(|error| failed(&error))?).await?,
            None => {
                let address: SocketAddr = self.address.parse().map_err(|error| failed(&error))?;
                if !address.ip().is_loopback() {
                    return Err(failed(&"it is not on this machine"));
                }
                let socket = TcpStream::connect(address).await.map_err(|error| failed(&error))?;
                socket.set_nodelay(true).map_err(|error| failed(&error))?;
                self.begin(socket).await?
            }
        };
        // If two callers connect at the same time, the later connection is kept, and the other ends with its call.
        *self.sender.lock() = Some(sender.clone());
        Ok(sender)
    }

    async fn begin(
        &self,
        socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<SendRequest<Body>, String> {
        let made = handshake(TokioExecutor::new(), TokioIo::new(socket)).await;
        let (sender, connection) = made.map_err(|error| format!("{} does not speak HTTP/2: {error}", self.address))?;
        self.world.spawn("plain client", async move {
            // The calls on the connection receive its error.
            let _heard_by_callers = connection.await;
        });
        Ok(sender)
    }
}
