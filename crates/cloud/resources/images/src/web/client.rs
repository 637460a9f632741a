//! [`WebClient`]: opens URLs for the image service.
//!
//! A name is resolved once per connection. Its addresses are checked, and the connection goes to a checked address, not
//! to the name again, which defeats DNS rebinding. Each redirect is checked again. The response headers are bounded in
//! size and time; the body is bounded by the upload limits.
//!
//! A proxy receives the checked address too. Deliberately absent: cookies, credentials, and connection reuse.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use blobstore::blobs::run_blocking;
use bytes::Bytes;
use config::{Settings, keys};
use futures_util::StreamExt;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Empty};
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rpc::outgoing::{OutgoingStream, limit_silence};
use rpc::{authorities, web};
use rustls::RootCertStore;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use url::{Position, Url};
use world::World;

use super::address::{self, host, literal, port};
use super::{Download, Web, WebError};

/// The maximum number of redirects.
const REDIRECTS_MAX: usize = 5;
/// The connect timeout per address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout from name resolution to the first byte of data, per redirect.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum size of the response headers.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// The maximum number of response headers.
const HEADERS_MAX: usize = 200;

/// A DNS resolver.
#[async_trait]
pub trait Resolver: Send + Sync {
    /// All addresses of a name, the best first.
    async fn resolve(&self, name: &str) -> io::Result<Vec<IpAddr>>;
}

/// The system's resolver.
pub struct SystemResolver;

#[async_trait]
impl Resolver for SystemResolver {
    async fn resolve(&self, name: &str) -> io::Result<Vec<IpAddr>> {
        Ok(tokio::net::lookup_host((name, 0)).await?.map(|address| address.ip()).collect())
    }
}

/// Opens URLs.
pub struct WebClient {
    world: World,
    settings: Arc<Settings>,
    resolver: Arc<dyn Resolver>,
    /// `None`: the system's CAs.
    authorities: Option<RootCertStore>,
}

/// A connection, with or without TLS.
trait Wire: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Wire for T {}

/// The result of one request.
enum FetchOutcome {
    Data(Download),
    Redirect(Url),
}

impl WebClient {
    /// A client that follows its process's configuration.
    pub fn new(world: &World, settings: &Arc<Settings>, resolver: Arc<dyn Resolver>) -> WebClient {
        WebClient { world: world.clone(), settings: Arc::clone(settings), resolver, authorities: None }
    }

    /// The same, trusting the CAs in a PEM text instead of the system's.
    #[must_use]
    pub fn trusting(self, pem: &str) -> WebClient {
        WebClient { authorities: Some(authorities::of(pem.as_bytes())), ..self }
    }

    async fn get(&self, url: &Url) -> Result<FetchOutcome, WebError> {
        let invalid = |error: hyper::Error| WebError::InvalidResponse { host: host(url), reason: with_cause(&error) };
        let wire = TokioIo::new(self.connect(url).await?);
        let mut builder = http1::Builder::new();
        builder.max_buf_size(HEAD_BYTES_MAX).max_headers(HEADERS_MAX);
        let (mut sender, connection) = builder.handshake(wire).await.map_err(invalid)?;
        self.world.spawn("connection to the web", async move {
            // The reader of the response sees any errors.
            let _ended = connection.await;
        });
        let response = sender.send_request(request(url)?).await.map_err(invalid)?;
        match response.status() {
            StatusCode::OK => Ok(FetchOutcome::Data(download(response, sender))),
            StatusCode::MOVED_PERMANENTLY
            | StatusCode::FOUND
            | StatusCode::SEE_OTHER
            | StatusCode::TEMPORARY_REDIRECT
            | StatusCode::PERMANENT_REDIRECT => {
                let location =
                    response.headers().get(header::LOCATION).map(|value| String::from_utf8_lossy(value.as_bytes()));
                Ok(FetchOutcome::Redirect(address::redirect_target(url, &location.unwrap_or_default())?))
            }
            status => Err(WebError::Status { host: host(url), status: status.as_u16() }),
        }
    }

    async fn connect(&self, url: &Url) -> Result<Box<dyn Wire>, WebError> {
        let unreachable = |reason: String| WebError::Unreachable { host: host(url), reason };
        let mut failed = WebError::Unresolved { host: host(url) };
        let connector = web::Connector::new(&self.world);
        let name = host(url);
        for address in self.addresses(url).await? {
            let connecting =
                Box::pin(connector.connect_checked(url.scheme(), &name, SocketAddr::new(address, port(url))));
            match self.world.timeout(CONNECT_TIMEOUT, connecting).await {
                Ok(Ok(stream)) if url.scheme() == "https" => return Box::pin(self.encrypt(url, stream)).await,
                Ok(Ok(stream)) => return Ok(Box::new(stream)),
                Ok(Err(error)) => failed = unreachable(error.to_string()),
                Err(_) => failed = unreachable("it does not answer".into()),
            }
            tracing::info!(host = host(url), %address, %failed, "cannot connect to an address for an image download");
        }
        Err(failed)
    }

    /// The addresses of the host from which images may be fetched.
    async fn addresses(&self, url: &Url) -> Result<Vec<IpAddr>, WebError> {
        let allowed = self.settings.get(&keys::IMAGE_IMPORT_FROM);
        if let Some(address) = literal(url) {
            return address::admit(url, address, &allowed).map(|()| vec![address]);
        }
        let mut refused = WebError::Unresolved { host: host(url) };
        let found = limit_silence(&self.world, self.resolver.resolve(&host(url))).await.unwrap_or_else(|error| {
            tracing::info!(host = host(url), %error, "cannot resolve a name for an image download");
            Vec::new()
        });
        let mut admitted = Vec::new();
        for address in found {
            match address::admit(url, address, &allowed) {
                Ok(()) => admitted.push(address),
                Err(error) => {
                    tracing::info!(host = host(url), %address, %error, "images are not fetched from this address");
                    if matches!(error, WebError::Port { .. }) {
                        refused = error;
                    }
                }
            }
        }
        if admitted.is_empty() { Err(refused) } else { Ok(admitted) }
    }

    async fn encrypt(&self, url: &Url, stream: OutgoingStream) -> Result<Box<dyn Wire>, WebError> {
        let unreachable =
            |error: &dyn std::error::Error| WebError::Unreachable { host: host(url), reason: with_cause(error) };
        let roots = match &self.authorities {
            Some(given) => given.clone(),
            None => run_blocking(authorities::system_roots).await.flatten().map_err(|error| unreachable(&error))?,
        };
        let name = match literal(url) {
            Some(address) => ServerName::IpAddress(address.into()),
            None => ServerName::try_from(host(url)).map_err(|error| unreachable(&error))?,
        };
        let mut config = web::trust(roots);
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        Ok(Box::new(stream.map_err(|error| unreachable(&error))?))
    }
}

#[async_trait]
impl Web for WebClient {
    fn check(&self, url: &str) -> Result<(), WebError> {
        let url = address::parse(url)?;
        let allowed = self.settings.get(&keys::IMAGE_IMPORT_FROM);
        literal(&url).map_or(Ok(()), |address| address::admit(&url, address, &allowed))
    }

    async fn open(&self, url: &str) -> Result<Download, WebError> {
        let mut url = address::parse(url)?;
        for _ in 0..=REDIRECTS_MAX {
            let response = self.world.timeout(RESPONSE_TIMEOUT, self.get(&url)).await;
            let timed_out = |_| WebError::Timeout { host: host(&url), seconds: RESPONSE_TIMEOUT.as_secs() };
            match response.map_err(timed_out)?? {
                FetchOutcome::Data(download) => return Ok(download),
                FetchOutcome::Redirect(next) => url = next,
            }
        }
        Err(WebError::Redirects { max: REDIRECTS_MAX })
    }
}

fn request(url: &Url) -> Result<Request<Empty<Bytes>>, WebError> {
    let built = Request::get(&url[Position::BeforePath..Position::AfterQuery])
        .header(header::HOST, &url[Position::BeforeHost..Position::AfterPort])
        .header(header::ACCEPT, HeaderValue::from_static("*/*"))
        // An image is stored exactly as its file is, so the server must not change its encoding.
        .header(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"))
        .header(header::USER_AGENT, concat!("mainstay/", env!("CARGO_PKG_VERSION")))
        .body(Empty::new());
    built.map_err(|error| WebError::Malformed { url: url.to_string(), reason: error.to_string() })
}

fn download(response: Response<Incoming>, sender: http1::SendRequest<Empty<Bytes>>) -> Download {
    let body = response.into_body();
    let size_bytes = body.size_hint().exact();
    let bytes = body.into_data_stream().map(move |chunk| {
        // The connection stays open as long as the sender exists.
        let _open = &sender;
        chunk.map_err(|error| with_cause(&error))
    });
    Download { size_bytes, body: bytes.boxed() }
}

/// An error with its source chain, where hyper and rustls give the reason.
fn with_cause(error: &dyn std::error::Error) -> String {
    match error.source() {
        Some(cause) => format!("{error}: {}", with_cause(cause)),
        None => error.to_string(),
    }
}
