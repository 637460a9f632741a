//! The address of a member.

use std::fmt;
use std::sync::Arc;

use http::Uri;
use http::uri::Authority;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;

use crate::OpenError;
use crate::transport::Dialer;

/// A member's address.
#[derive(Clone)]
pub(crate) struct Endpoint {
    authority: Authority,
    tls: Option<(TlsConnector, ServerName<'static>)>,
    /// `None`: TCP.
    pub(crate) dialer: Option<Arc<dyn Dialer>>,
}

impl Endpoint {
    /// `https://HOST:PORT`, or `http://HOST:PORT` for an unencrypted connection.
    pub(crate) fn parse(text: &str, tls: Option<&Arc<ClientConfig>>) -> Result<Endpoint, OpenError> {
        let bad = || OpenError::Endpoint(text.to_owned());
        let uri: Uri = text.parse().map_err(|_| bad())?;
        let authority = uri.authority().filter(|authority| authority.port_u16().is_some()).ok_or_else(bad)?.clone();
        let tls = match (uri.scheme_str(), tls) {
            (Some("https"), Some(config)) => {
                let host = authority.host().trim_start_matches('[').trim_end_matches(']').to_owned();
                let name = ServerName::try_from(host).map_err(|_| bad())?;
                Some((TlsConnector::from(Arc::clone(config)), name))
            }
            (Some("https"), None) => return Err(OpenError::NoCertificate(text.to_owned())),
            (Some("http"), _) => {
                tracing::warn!(
                    "etcd at {text} is used in PLAIN TEXT: any host on the network can read and change the cell"
                );
                None
            }
            (Some(_) | None, _) => return Err(bad()),
        };
        Ok(Endpoint { authority, tls, dialer: None })
    }

    pub(crate) fn with_dialer(self, dialer: Option<Arc<dyn Dialer>>) -> Endpoint {
        Endpoint { dialer, ..self }
    }

    /// Another member of the same cluster. `None` if `url` is invalid, or has another scheme.
    pub(crate) fn sibling(&self, url: &str) -> Option<Endpoint> {
        let uri: Uri = url.parse().ok().filter(|uri: &Uri| uri.scheme_str() == Some(self.scheme()))?;
        let authority = uri.authority()?.clone();
        let name = ServerName::try_from(authority.host().trim_matches(['[', ']']).to_owned()).ok()?;
        Some(Endpoint {
            authority,
            tls: self.tls().map(|(connector, _)| (connector, name)),
            dialer: self.dialer.clone(),
        })
    }

    pub(crate) fn url(&self) -> String {
        format!("{}://{}", self.scheme(), self.authority)
    }

    fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }

    pub(crate) fn address(&self) -> &str {
        self.authority.as_str()
    }

    pub(crate) fn authority(&self) -> &Authority {
        &self.authority
    }

    pub(crate) fn tls(&self) -> Option<(TlsConnector, ServerName<'static>)> {
        self.tls.clone()
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "etcd at {}", self.authority)
    }
}
