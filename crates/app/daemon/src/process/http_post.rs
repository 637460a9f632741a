//! Posts to a URL that the operator has configured: HTTP/1.1, with or without TLS, one connection for each request.

use std::sync::Arc;

use anyhow::{Context, bail};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http::response::Parts;
use http::{Request, Uri, header};
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use world::World;

/// A receiver of posts. Errors name only its host, because the rest of a URL can be a secret.
pub(super) struct HttpEndpoint {
    world: World,
    tls: Option<(TlsConnector, ServerName<'static>)>,
    /// `host:port`, for the connection.
    pub(super) address: String,
    /// The same without a default port, for the `Host` header.
    host: String,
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
        let tls = match uri.scheme_str() {
            Some("http") => None,
            Some("https") => {
                let config = rpc::tls::anonymous_client_config(&read_authorities()?)?;
                Some((
                    TlsConnector::from(Arc::new(config)),
                    ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?,
                ))
            }
            _ => bail!("it must begin with http:// or https://"),
        };
        let port = uri.port_u16().unwrap_or(if tls.is_some() { 443 } else { plain_port });
        let standard_port = if tls.is_some() { 443 } else { 80 };
        let address = format!("{host}:{port}");
        let credentials = uri.authority().and_then(|authority| authority.as_str().rsplit_once('@'));
        Ok(HttpEndpoint {
            world: world.clone(),
            host: if port == standard_port { host.to_owned() } else { address.clone() },
            tls,
            address,
            authorization: credentials.map(|(user, _)| format!("Basic {}", BASE64_STANDARD.encode(user))),
            path: uri.query().map_or_else(|| uri.path().to_owned(), |query| format!("{}?{query}", uri.path())),
        })
    }

    /// Returns the head of the response. The caller applies a timeout.
    pub(super) async fn post(&self, content_type: &str, body: Vec<u8>) -> anyhow::Result<Parts> {
        let mut request =
            Request::post(&self.path).header(header::HOST, &self.host).header(header::CONTENT_TYPE, content_type);
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let request = request.header(header::USER_AGENT, "mainstay").body(Full::new(Bytes::from(body)))?;
        let exchange = async {
            let socket = rpc::outgoing::connect(&self.world, &self.address).await?;
            match &self.tls {
                None => self.send(socket, request).await,
                Some((connector, name)) => self.send(connector.connect(name.clone(), socket).await?, request).await,
            }
        };
        Box::pin(exchange).await.with_context(|| self.address.clone())
    }

    async fn send(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        request: Request<Full<Bytes>>,
    ) -> anyhow::Result<Parts> {
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        self.world.spawn("connection for a post", async move {
            // Connection errors surface through the request.
            let _ended = connection.await;
        });
        Ok(sender.send_request(request).await?.into_parts().0)
    }
}
