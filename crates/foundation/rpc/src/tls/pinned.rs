//! Calls by a process that has no certificate yet, and knows the CA only by its hash.
//!
//! The server presents the CA certificate along with its own. If it matches the hash, the chain is verified against it
//! as usual. So the server needs a certificate from that CA for the expected name, which an ordinary member of the cell
//! does not have. Nothing is sent before this verification.
//!
//! A process whose certificate is not accepted calls the same name at the [rejoin endpoint](super::rejoin).

use std::sync::Arc;

use http::uri::Authority as Place;
use pki::TrustBundle;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use telemetry::Cx;
use tokio_rustls::TlsConnector;
use world::World;

use super::connection::{Connection, Endpoint};
use super::trust::TrustedCas;
use super::verify::{PinnedCaVerifier, ServerVerifier, UndatedServerVerifier};
use super::{Credentials, TlsError, clock, provider};
use crate::channel::{Channel, Wire};

/// A wire to the server `server_name` at `endpoint`, if its certificate is issued by the CA whose certificate has the
/// SHA-256 `authority`. Presents no client certificate.
pub fn pinned(world: &World, endpoint: &str, server_name: &str, authority: [u8; 32]) -> Result<PinnedWire, TlsError> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(PinnedCaVerifier { authority }))
        .with_no_client_auth();
    config.resumption = Resumption::disabled();
    config.alpn_protocols = vec![b"h2".to_vec()];
    build_wire(world, endpoint, server_name, config)
}

/// Whether the server's certificate must be valid by this host's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerDates {
    /// It must.
    Verified,
    /// It need not. The response may then be displayed, but must decide nothing.
    Ignored,
}

/// A wire to the rejoin endpoint `server_name` at `endpoint`, which presents the certificate of `credentials`.
pub fn connect_to_rejoin(
    world: &World,
    endpoint: &str,
    server_name: &str,
    credentials: &Credentials,
    dates: ServerDates,
) -> Result<PinnedWire, TlsError> {
    let mut config = credentials.client_config()?;
    config.time_provider = clock::of(world);
    if dates == ServerDates::Ignored {
        config.dangerous().set_certificate_verifier(Arc::new(UndatedServerVerifier(ServerVerifier::new(credentials)?)));
    }
    build_wire(world, endpoint, server_name, config)
}

fn build_wire(world: &World, endpoint: &str, server_name: &str, config: ClientConfig) -> Result<PinnedWire, TlsError> {
    let address: Place = endpoint.parse().map_err(|_| TlsError::Address(endpoint.to_owned()))?;
    let server_name = ServerName::try_from(server_name.to_owned());
    let server_name = server_name.map_err(|_| TlsError::Address(endpoint.to_owned()))?;
    let target = Endpoint {
        tls: TlsConnector::from(Arc::new(config)),
        server_name,
        authority: address,
        revoked: Arc::default(),
        // The connection is for one call, so it need not follow a change of the CAs.
        trusted: Arc::new(TrustedCas::new(TrustBundle::default())?),
    };
    Ok(PinnedWire(Arc::new(Connection::new(world, target))))
}

/// A wire of a caller without a valid certificate.
pub struct PinnedWire(Arc<dyn Wire>);

impl PinnedWire {
    /// A channel for calls within `cx`. Never waits: connecting is part of the first call.
    pub fn channel(&self, cx: &Cx) -> Channel {
        Channel::new(Arc::clone(&self.0), cx)
    }
}
