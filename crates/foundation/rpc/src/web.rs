//! The HTTP client of all requests to servers outside the cell.
//!
//! It uses the [proxy] of the environment through `CONNECT`, except for loopback. If the proxy fails, it connects
//! directly: a site's own servers are often missing in `no_proxy`. Connections fail when their peer [falls silent](outgoing).
//! Redirects are not followed.

use std::error::Error;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use http::{HeaderValue, Uri};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::{ClientConfig, RootCertStore};
use tower_service::Service;
use world::{BoxFuture, World};

use crate::outgoing::{self, OutgoingStream};
use crate::proxy::{self, ProxySetting};

/// An idle connection fails after [`outgoing::SILENCE_MAX`], and must not be reused at that moment.
const REUSE_SPAN: Duration = Duration::from_secs(15);

/// A client for requests with the body `B`.
pub type Client<B> = hyper_util::client::legacy::Client<HttpsConnector<Connector>, B>;

/// Whether a client sends further requests on a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reuse {
    /// For callers that retry: a server may close an idle connection just as a request is sent.
    Connections,
    /// Each request has its own.
    Nothing,
}

/// A TLS configuration that trusts `roots`, such as the [system's](crate::authorities).
pub fn trust(roots: RootCertStore) -> ClientConfig {
    ClientConfig::builder_with_provider(crate::tls::provider())
        .with_safe_default_protocol_versions()
        .expect("ring supports the default TLS versions")
        .with_root_certificates(roots)
        .with_no_client_auth()
}

/// Creates a client for HTTP/1.1, with or without TLS.
pub fn create_client<B>(world: &World, tls: ClientConfig, reuse: Reuse) -> Client<B>
where
    B: http_body::Body<Data: Send> + Send,
{
    let https = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1();
    hyper_util::client::legacy::Client::builder(TokioExecutor::new())
        .pool_idle_timeout(REUSE_SPAN)
        .pool_max_idle_per_host(if reuse == Reuse::Nothing { 0 } else { usize::MAX })
        .build(https.wrap_connector(Connector::new(world)))
}

/// The innermost cause of `error`. hyper's own text names only the step.
pub fn find_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    // The source of an I/O error skips the error that it wraps.
    if let Some(wrapped) = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        return find_cause(wrapped);
    }
    error.source().map_or(error, find_cause)
}

/// Opens TCP connections, through the proxy if there is one.
#[derive(Clone)]
pub struct Connector {
    world: World,
    environment: Arc<Environment>,
}

type Environment = dyn Fn(&str) -> Option<String> + Send + Sync;

impl Connector {
    /// A connector with this process's environment.
    pub fn new(world: &World) -> Connector {
        Connector { world: world.clone(), environment: Arc::new(|name| std::env::var(name).ok()) }
    }

    /// Connects to an address of `host` that the caller has checked. The proxy receives that address, and resolves nothing.
    pub async fn connect_checked(&self, scheme: &str, host: &str, address: SocketAddr) -> io::Result<OutgoingStream> {
        self.connect(self.find_proxy(scheme, host), &address.to_string()).await
    }

    fn find_proxy(&self, scheme: &str, host: &str) -> Option<ProxySetting> {
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
        let is_loopback = host == "localhost" || address.is_ok_and(|address| address.is_loopback());
        proxy::find(scheme, host, &*self.environment).filter(|_| !is_loopback)
    }

    async fn connect(&self, proxy: Option<ProxySetting>, address: &str) -> io::Result<OutgoingStream> {
        let Some(proxy) = proxy else { return outgoing::connect(&self.world, address).await };
        let refusal = match self.open_tunnel(&proxy, address).await {
            Ok(stream) => return Ok(stream),
            Err(refusal) => refusal,
        };
        // The value of the variable may contain a password.
        let variable = proxy.variable;
        tracing::info!(variable, address, %refusal, "the proxy has failed; connecting directly");
        let explain = |error: io::Error| {
            io::Error::new(
                error.kind(),
                format!("the proxy in {variable} has failed ({refusal}), and without it: {error}"),
            )
        };
        outgoing::connect(&self.world, address).await.map_err(explain)
    }

    async fn open_tunnel(&self, proxy: &ProxySetting, address: &str) -> io::Result<OutgoingStream> {
        let invalid =
            || io::Error::new(io::ErrorKind::InvalidInput, "it is not an HTTP proxy such as http://HOST:PORT");
        let mut tunnel = self.prepare_tunnel(&proxy.address).ok_or_else(invalid)?;
        let target = format!("tcp://{address}").parse().map_err(io::Error::other)?;
        let opened = tunnel.call(target).await;
        opened.map(TokioIo::into_inner).map_err(|error| io::Error::other(find_cause(&error).to_string()))
    }

    fn prepare_tunnel(&self, proxy: &str) -> Option<Tunnel<outgoing::Connector>> {
        let (scheme, rest) = proxy.split_once("://").unwrap_or(("http", proxy));
        let rest = scheme.eq_ignore_ascii_case("http").then(|| rest.trim_end_matches('/'))?;
        let (credentials, host) = rest.rsplit_once('@').unwrap_or(("", rest));
        let tunnel = Tunnel::new(format!("http://{host}").parse().ok()?, outgoing::Connector::new(&self.world));
        if credentials.is_empty() {
            return Some(tunnel);
        }
        // The decoder of forms also resolves the escapes of a URL, once its own syntax is escaped.
        let escaped = credentials.replace('+', "%2B").replace('&', "%26").replace('=', "%3D");
        let (decoded, _) = form_urlencoded::parse(escaped.as_bytes()).next()?;
        Some(tunnel.with_auth(HeaderValue::try_from(format!("Basic {}", BASE64_STANDARD.encode(&*decoded))).ok()?))
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<OutgoingStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let scheme = uri.scheme_str().unwrap_or("http");
        let host = uri.host().unwrap_or_default();
        let proxy = self.find_proxy(scheme, host);
        let address = format!("{host}:{}", uri.port_u16().unwrap_or(if scheme == "https" { 443 } else { 80 }));
        let connector = self.clone();
        Box::pin(async move { connector.connect(proxy, &address).await.map(TokioIo::new) })
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Connects to `server` of the host `files.example` through a proxy that answers with `status`. Returns the proxy's request
    /// too.
    async fn connect_through(status: &str, server: SocketAddr) -> (io::Result<SocketAddr>, String) {
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), &std::env::temp_dir());
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("HTTP://ann:p%40ss=1@{}/", proxy.local_addr().unwrap());
        let connector =
            Connector { world, environment: Arc::new(move |name| (name == "HTTPS_PROXY").then(|| url.clone())) };
        assert!(
            connector.find_proxy("https", "[::1]").is_none() && connector.find_proxy("http", "files.example").is_none()
        );
        let serve = async {
            let mut stream = proxy.accept().await.unwrap().0;
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap().into());
            }
            stream.write_all(format!("HTTP/1.1 {status}\r\n\r\n").as_bytes()).await.unwrap();
            (head, stream)
        };
        let (stream, (head, _open)) = tokio::join!(connector.connect_checked("https", "files.example", server), serve);
        (stream.and_then(|stream| stream.socket().peer_addr()), head)
    }

    #[tokio::test]
    async fn proxy_gets_the_checked_address_and_may_fail() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = listener.local_addr().unwrap();
        let (peer, request) = connect_through("200 OK", server).await;
        assert_ne!(peer.unwrap(), server);
        assert!(request.starts_with(&format!("CONNECT {server} ")), "{request}");
        assert!(request.contains(&BASE64_STANDARD.encode("ann:p@ss=1")), "{request}");
        assert_eq!(connect_through("403 Forbidden", server).await.0.unwrap(), server);

        // A socket that does not listen refuses connections.
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let error = connect_through("407 Login", closed.local_addr().unwrap()).await.0.unwrap_err().to_string();
        assert!(error.contains("https_proxy has failed") && error.contains("authorization required"), "{error}");
        assert!(!error.contains("ann"), "{error}");
    }
}
