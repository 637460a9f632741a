//! The endpoint for peers whose certificate has expired, is not valid yet, or is from a retired CA.
//!
//! It shares the RPC port, the only address of the cell that every host knows, and is selected by its TLS server name. The
//! handshake proves that the peer has the key of a certificate of the cell. The peer still gets no identity: it reaches a
//! separate server, as an unauthenticated caller.

use std::net::SocketAddr;
use std::sync::Arc;

use pki::{Identity, KeyHash, Validity};
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use tokio_rustls::server::TlsStream;
use world::World;

use super::socket::AcceptedSocket;
use super::trust::TrustedCas;
use super::verify::{ClientVerifier, UndatedClientVerifier, read_last_valid_time};
use super::{Credentials, TlsError, restricted};
use crate::server::{Server, UnauthenticatedPeer};

/// The certificate whose key a caller of the rejoin endpoint has proven; in the request's extensions.
#[derive(Clone, Debug)]
pub struct PresentedCertificate {
    /// The process that it names. A stolen CA that was retired can name any.
    pub identity: Identity,
    /// Its key.
    pub key: KeyHash,
    /// Its dates, which were not checked.
    pub validity: Validity,
    /// Whether its CA is trusted now.
    pub is_trusted: bool,
}

/// The rejoin endpoint of a listener.
pub struct RejoinEndpoint {
    pub(super) server_name: String,
    pub(super) config: Arc<ServerConfig>,
    server: Server,
    trusted: Arc<TrustedCas>,
}

impl RejoinEndpoint {
    /// Serves `server` as `server_name`, with the certificate of `presented`. The CAs and revoked keys are those of `process`.
    pub fn new(
        server_name: &str,
        server: Server,
        presented: &Credentials,
        process: &Credentials,
    ) -> Result<RejoinEndpoint, TlsError> {
        let verifier = UndatedClientVerifier(ClientVerifier::new(process)?);
        let config = presented.build_server_config(Arc::new(verifier))?;
        Ok(RejoinEndpoint {
            // rustls reports the requested name in lower case.
            server_name: server_name.to_ascii_lowercase(),
            config: Arc::new(config),
            server,
            trusted: Arc::clone(&process.trusted),
        })
    }

    pub(super) async fn serve(
        &self,
        world: &World,
        stream: TlsStream<AcceptedSocket>,
        from: SocketAddr,
    ) -> Result<(), String> {
        let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let certificate = certificate.ok_or("the peer presented no certificate")?;
        let mut peer = http::Extensions::new();
        peer.insert(UnauthenticatedPeer(from));
        peer.insert(self.describe(certificate).map_err(|error| error.to_string())?);
        restricted::serve(world, self.server.clone(), stream, peer).await
    }

    fn describe(&self, certificate: &CertificateDer<'_>) -> Result<PresentedCertificate, pki::PkiError> {
        let is_trusted = self.trusted.verifiers().is_ok_and(|verifiers| {
            read_last_valid_time(certificate)
                .and_then(|at| verifiers.of_clients.verify_client_cert(certificate, &[], at))
                .is_ok()
        });
        Ok(PresentedCertificate {
            identity: Identity::from_certificate(certificate)?,
            key: KeyHash::of_certificate(certificate)?,
            validity: Validity::from_der(certificate)?,
            is_trusted,
        })
    }
}
