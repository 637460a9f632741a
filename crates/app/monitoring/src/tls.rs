//! The TLS settings of the metrics endpoint.
//!
//! The server presents the certificate of its process, followed by the cross-certificates of the CA's rotations, so that
//! a client's older CA file stays valid. A client proves that it has one of the keys in `metrics.clients`. That proof is
//! bound to one handshake, so a compromised process cannot repeat it elsewhere.

use std::fmt;
use std::sync::Arc;

use config::{Settings, keys};
use parking_lot::RwLock;
use pki::KeyHash;
use rpc::tls::{Credentials, TlsError};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme};

/// The server's certificates, and the clients that it accepts. Each handshake uses the current ones.
pub struct ServerTls {
    credentials: Credentials,
    cross_certificates: RwLock<Vec<CertificateDer<'static>>>,
    settings: Arc<Settings>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerTls {
    /// Presents the certificate of `credentials`, and accepts the clients in `settings`.
    pub fn new(credentials: &Credentials, settings: &Arc<Settings>) -> Arc<ServerTls> {
        Arc::new(ServerTls {
            credentials: credentials.clone(),
            cross_certificates: RwLock::default(),
            settings: Arc::clone(settings),
            algorithms: rpc::tls::provider().signature_verification_algorithms,
        })
    }

    /// Replaces the cross-certificates (PEM), the newest first.
    pub fn set_cross_certificates(&self, pems: &[String]) -> Result<(), TlsError> {
        let parsed: Result<Vec<_>, _> = pems.iter().map(|pem| CertificateDer::from_pem_slice(pem.as_bytes())).collect();
        *self.cross_certificates.write() = parsed.map_err(|error| TlsError::Pem(error.to_string()))?;
        Ok(())
    }

    pub(crate) fn config(self: &Arc<Self>) -> Result<ServerConfig, TlsError> {
        let mut config = ServerConfig::builder_with_provider(rpc::tls::provider())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(Arc::clone(self) as Arc<dyn ClientCertVerifier>)
            .with_cert_resolver(Arc::clone(self) as Arc<dyn ResolvesServerCert>);
        // A resumed session would outlive the removal of its client.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(config)
    }
}

impl fmt::Debug for ServerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ServerTls")
    }
}

impl ResolvesServerCert for ServerTls {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let mut own = CertifiedKey::clone(&self.credentials.certified_key());
        own.cert.extend(self.cross_certificates.read().iter().cloned());
        Some(Arc::new(own))
    }
}

impl ClientCertVerifier for ServerTls {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let key = KeyHash::of_certificate(end_entity).map_err(|_| CertificateError::BadEncoding)?;
        if !self.settings.get(&keys::METRICS_CLIENTS).contains(&key) {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
