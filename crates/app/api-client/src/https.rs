//! The blocking HTTP client with which commands call a cloud's API or an identity provider.

pub mod proxy;
mod tls;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use http::{HeaderMap, Response};
use rustls::CertificateError;
use serde_json::Value;
use telemetry::problems::printable;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{ConnectProxyConnector, Connector as _, TcpConnector};
use ureq::{Agent, Proxy};
use url::{Host, Url};

pub use self::tls::Trust;

/// The timeout of every request but a transfer.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The largest response. Keystone sends all users or role assignments of a cloud in one.
const BODY_BYTES_MAX: u64 = 512 << 20;

impl Trust {
    /// Trusts only the certificates in `file`.
    pub fn load(file: &Path) -> anyhow::Result<Trust> {
        Trust::from_pem(&read_pem(file)?).with_context(|| format!("{} has no usable certificate", file.display()))
    }

    /// Trusts the CAs of `SSL_CERT_FILE` or else of the system, and the certificates in `pem`.
    pub fn system_and(pem: &[u8]) -> anyhow::Result<Trust> {
        let system = match std::env::var_os("SSL_CERT_FILE").filter(|file| !file.is_empty()) {
            Some(file) => {
                // Not `read_pem`: one damaged certificate must not void a system's list.
                let bytes = std::fs::read(file).context("cannot read SSL_CERT_FILE")?;
                config::text_file::decode_or_latin1(&bytes).context("cannot read SSL_CERT_FILE")?.into_bytes()
            }
            None if pem.is_empty() => rpc::authorities::system_bundle()?,
            None => rpc::authorities::system_bundle().unwrap_or_default(),
        };
        Trust::from_pem(&[system.as_slice(), pem].join(&b'\n'))
            .context("SSL_CERT_FILE or the system's list has no usable CA")
    }

    /// A client for the host of `url`, through the environment's proxy.
    pub fn create_agent(&self, url: &Url) -> anyhow::Result<Agent> {
        ensure!(is_confidential(url), "{url} would receive credentials unencrypted: use https");
        self.create_agent_for_any_scheme(url)
    }

    /// Like `create_agent`, for another cloud, which may not offer TLS.
    pub fn create_agent_for_any_scheme(&self, url: &Url) -> anyhow::Result<Agent> {
        let proxy = if is_loopback(url) { None } else { proxy::select(url, |name| std::env::var(name).ok())? };
        Ok(self.create_agent_with_proxy(proxy))
    }

    /// A client that ignores the environment's proxy.
    pub fn create_agent_with_proxy(&self, proxy: Option<Proxy>) -> Agent {
        let config = Agent::config_builder()
            .proxy(proxy)
            // The body of an error status has the message for the user.
            .http_status_as_error(false)
            // A redirect would pass the token to another site.
            .max_redirects(0)
            .user_agent(concat!("mainstay/", env!("CARGO_PKG_VERSION")))
            .timeout_global(Some(REQUEST_TIMEOUT))
            .build();
        let tcp = ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default());
        Agent::with_parts(config, tcp.chain(self.clone()), DefaultResolver::default())
    }
}

/// Whether requests to `url` are hidden from the network.
pub fn is_confidential(url: &Url) -> bool {
    is_loopback(url) || url.scheme() == "https"
}

fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        name => name == Some(Host::Domain("localhost")),
    }
}

/// Reads a file of certificates in PEM or DER, and returns them as plain PEM.
pub fn read_pem(file: &Path) -> anyhow::Result<Vec<u8>> {
    let bytes = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    let pem = api_tls::encoding::extract_certificates(&bytes);
    Ok(pem.map_err(|error| anyhow!("{} {error}", file.display()))?.into_bytes())
}

/// Whether the server's certificate has no trusted issuer. rustls prints only the names of these variants.
pub fn is_untrusted(error: &std::io::Error) -> bool {
    use CertificateError::{BadSignature, Other, UnknownIssuer};
    // The CA of another cell can have the same name, and then its key does not match the signature.
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(cause, Some(rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature | Other(_))))
}

/// An HTTP response with any status; the caller decides whether it is an error.
pub struct ApiResponse {
    /// The HTTP status.
    pub status: u16,
    /// A string if the body is not JSON.
    pub body: Value,
    headers: HeaderMap,
}

impl ApiResponse {
    /// Receives the whole body.
    pub fn read(response: Response<ureq::Body>) -> anyhow::Result<ApiResponse> {
        let (head, mut body) = response.into_parts();
        let text = body.with_config().limit(BODY_BYTES_MAX).lossy_utf8(true).read_to_string()?;
        let body = serde_json::from_str(&text).unwrap_or(Value::String(text));
        Ok(ApiResponse { status: head.status.as_u16(), body, headers: head.headers })
    }

    /// The value of a header.
    pub fn header(&self, name: &str) -> Option<String> {
        self.headers.get(name)?.to_str().ok().map(str::to_owned)
    }

    /// The message of an error response.
    pub fn message(&self) -> String {
        // Most services wrap the message in an object whose name varies.
        let wrapped = self.body.as_object().into_iter().flat_map(|body| body.values());
        let message = wrapped.chain([&self.body]).find_map(|error| error["message"].as_str()).or(self.body.as_str());
        printable(message.map_or_else(|| self.body.to_string(), strip_html).trim())
    }

    /// The body of a success, or else the API's message as an error.
    pub fn into_result(self) -> anyhow::Result<Value> {
        if (200..300).contains(&self.status) {
            return Ok(self.body);
        }
        bail!("{} (HTTP {})", self.message(), self.status)
    }

    /// The token that a login has returned.
    pub fn into_token(self) -> anyhow::Result<String> {
        let token = self.header("x-subject-token");
        self.into_result()?;
        token.context("the response has no token")
    }
}

/// The message of an error page. The image API sends HTML, as Glance does.
fn strip_html(page: &str) -> String {
    let Some((_, rest)) = page.split_once("</h1>") else { return page.to_owned() };
    let text = rest.split('<').next().unwrap_or_default().to_owned();
    let entities = [("&lt;", "<"), ("&gt;", ">"), ("&amp;", "&")];
    entities.into_iter().fold(text, |text, (entity, character)| text.replace(entity, character))
}
