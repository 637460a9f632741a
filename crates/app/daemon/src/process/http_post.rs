//! Sends requests to a URL that the operator has configured, on a new connection each time.

use anyhow::{Context, anyhow, bail};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http::request::Builder;
use http::response::Parts;
use http::{Method, Request, Uri, header};
use http_body_util::Full;
use rpc::{authorities, web};
use world::World;

/// A receiver of requests. Errors name only its host, because the rest of a URL can be a secret.
pub(super) struct HttpEndpoint {
    client: web::Client<Full<Bytes>>,
    scheme: String,
    /// `host:port`.
    pub(super) address: String,
    authorization: Option<String>,
    /// With the query.
    pub(super) path: String,
}

impl HttpEndpoint {
    /// `plain_port` is the default for `http`. `read_authorities` returns the trusted CAs for `https`, as PEM.
    pub(super) fn new(
        world: &World,
        uri: &Uri,
        plain_port: u16,
        read_authorities: impl FnOnce() -> anyhow::Result<String>,
    ) -> anyhow::Result<HttpEndpoint> {
        let host = uri.host().context("it names no host: http://HOST:PORT")?;
        let scheme = uri.scheme_str().unwrap_or_default();
        let roots = match scheme {
            "http" => authorities::of(b""),
            "https" => Some(authorities::of(read_authorities()?.as_bytes()))
                .filter(|roots| !roots.is_empty())
                .context("its CA contains no certificate in PEM format")?,
            _ => bail!("it must begin with http:// or https://"),
        };
        let port = uri.port_u16().unwrap_or(if scheme == "https" { 443 } else { plain_port });
        let credentials = uri.authority().and_then(|authority| authority.as_str().rsplit_once('@'));
        Ok(HttpEndpoint {
            client: web::create_client(world, web::trust(roots), web::Reuse::Nothing),
            scheme: scheme.to_owned(),
            address: format!("{host}:{port}"),
            authorization: credentials.map(|(user, _)| format!("Basic {}", BASE64_STANDARD.encode(user))),
            path: uri.query().map_or_else(|| uri.path().to_owned(), |query| format!("{}?{query}", uri.path())),
        })
    }

    /// Returns the head of the response. The caller applies a timeout.
    pub(super) async fn post(&self, content_type: &str, body: Vec<u8>) -> anyhow::Result<Parts> {
        self.send(Request::builder().method(Method::POST).header(header::CONTENT_TYPE, content_type), body).await
    }

    /// Like [`Self::post`].
    pub(super) async fn get(&self) -> anyhow::Result<Parts> {
        self.send(Request::builder(), Vec::new()).await
    }

    async fn send(&self, request: Builder, body: Vec<u8>) -> anyhow::Result<Parts> {
        let mut request = request.uri(format!("{}://{}{}", self.scheme, self.address, self.path));
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let request = request.header(header::USER_AGENT, "mainstay").body(Full::new(Bytes::from(body)))?;
        match self.client.request(request).await {
            Ok(response) => Ok(response.into_parts().0),
            Err(error) => Err(anyhow!("{}: {}", self.address, web::find_cause(&error))),
        }
    }
}
