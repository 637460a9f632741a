//! HTTP requests to a provider, each with a deadline and a size limit.
//!
//! Redirects are not followed, since requests carry secrets. Requests are rare, so each has its own connection.

use std::error::Error;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use rpc::web;
use rustls::ClientConfig;
use serde::de::DeserializeOwned;
use url::{Host, Url};
use world::World;

use super::error::{Outage, quote};
use crate::tls;

/// The deadline of one request, from name resolution to the last byte.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const RESPONSE_BYTES_MAX: usize = 1 << 20;

type BoxError = Box<dyn Error + Send + Sync>;

/// A `POST` if it has a form, otherwise a `GET`.
#[derive(Default)]
pub(super) struct Call<'a> {
    pub(super) url: &'a str,
    pub(super) authorization: Option<String>,
    pub(super) form: Option<String>,
}

/// A complete response.
pub(super) struct Reply {
    url: String,
    pub(super) status: StatusCode,
    pub(super) body: Bytes,
}

impl Reply {
    /// Decodes a successful response. An error never quotes the body, which may contain tokens.
    pub(super) fn decode<T: DeserializeOwned>(self, expected: &'static str) -> Result<T, Outage> {
        let Reply { url, status, body } = self;
        if !status.is_success() {
            return Err(Outage::Status { url, status: status.as_u16() });
        }
        serde_json::from_slice(&body).map_err(|_| Outage::Response { url, expected })
    }
}

/// Sends the requests to one provider.
#[derive(Clone)]
pub(super) struct Transport {
    pub(super) world: World,
    /// The provider's CAs as PEM; empty: the system's.
    pub(super) ca: String,
    /// Whether the issuer itself has no TLS. A remote provider must not direct requests to plain services on this host.
    pub(super) allows_loopback_http: bool,
}

impl Transport {
    /// Parses the URL of an endpoint, which must be protected by TLS.
    pub(super) fn parse_url(&self, text: &str) -> Result<Url, Outage> {
        let is_protected = |url: &Url| {
            url.scheme() == "https" || (url.scheme() == "http" && self.allows_loopback_http && is_loopback(url))
        };
        Url::parse(text).ok().filter(is_protected).ok_or_else(|| Outage::InsecureUrl(quote(text)))
    }

    pub(super) async fn get(&self, url: &str) -> Result<Reply, Outage> {
        self.send(Call { url, ..Call::default() }).await
    }

    pub(super) async fn send(&self, call: Call<'_>) -> Result<Reply, Outage> {
        let url = self.parse_url(call.url)?;
        let shown = quote(url.as_str());
        let request = build_request(&url, call).map_err(|error| explain(&shown, &error))?;
        let tls = ClientConfig::clone(&*tls::client_config(&self.ca)?);
        let response = web::create_client(&self.world, tls, web::Reuse::Nothing).request(request);
        let receive = async {
            let response = response.await.map_err(|error| explain(&shown, &error))?;
            let status = response.status();
            let collect: world::BoxFuture<'static, Result<_, BoxError>> =
                Box::pin(Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect());
            let body = collect.await.map_err(|error| explain(&shown, &*error))?.to_bytes();
            Ok(Reply { url: shown.clone(), status, body })
        };
        let received = self.world.timeout(REQUEST_TIMEOUT, Box::pin(receive)).await;
        let cause = format!("no complete response within {} s", REQUEST_TIMEOUT.as_secs());
        received.unwrap_or(Err(Outage::Unreachable { url: shown, cause }))
    }
}

/// The value of an authorization header for `USER:PASSWORD`.
pub(super) fn encode_basic(credentials: &str) -> String {
    format!("Basic {}", STANDARD.encode(credentials))
}

fn is_loopback(url: &Url) -> bool {
    url.host().is_some_and(|host| match host {
        Host::Domain(name) => name == "localhost",
        Host::Ipv4(address) => address.is_loopback(),
        Host::Ipv6(address) => address.is_loopback(),
    })
}

fn build_request(url: &Url, call: Call<'_>) -> http::Result<Request<Full<Bytes>>> {
    let mut request = Request::get(url.as_str())
        // Kubernetes serves its keys only under their own media type.
        .header(ACCEPT, "application/json, application/jwk-set+json")
        .header(USER_AGENT, concat!("mainstay/", env!("CARGO_PKG_VERSION")));
    if let Some(authorization) = call.authorization {
        request = request.header(AUTHORIZATION, authorization);
    }
    if call.form.is_some() {
        request = request.method(Method::POST).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    }
    request.body(Full::from(call.form.unwrap_or_default()))
}

fn explain(url: &str, error: &(dyn Error + 'static)) -> Outage {
    let error = web::find_cause(error);
    let cause = telemetry::problems::printable(&error.to_string());
    if matches!(error.downcast_ref(), Some(rustls::Error::InvalidCertificate(_))) {
        return Outage::Certificate { url: url.to_owned(), cause };
    }
    Outage::Unreachable { url: url.to_owned(), cause }
}
