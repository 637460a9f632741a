//! Verifies members, and identifies this process to them.

use std::fmt;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, WebPkiServerVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

use crate::OpenError;

/// The certificates for TLS to etcd. Clones share them, and they may be replaced while the store is open.
#[derive(Clone)]
pub struct Tls {
    trusted: Arc<TrustedCas>,
    own: Arc<OwnCertificate>,
    fallback: Option<Arc<Tls>>,
}

impl Tls {
    /// From PEM texts: the CA of etcd's members, and this client's certificate and key.
    pub fn new(authority_pem: &str, certificate_pem: &str, key_pem: &str) -> Result<Tls, OpenError> {
        let trusted = Arc::new(TrustedCas(RwLock::new(verifier(authority_pem)?)));
        let key = RwLock::new(certified(certificate_pem, key_pem)?);
        Ok(Tls { trusted, own: Arc::new(OwnCertificate { key, requested: Mutex::default() }), fallback: None })
    }

    /// Verifies members against these CAs from the next connection on.
    pub fn replace_trust(&self, authority_pem: &str) -> Result<(), OpenError> {
        *self.trusted.0.write() = verifier(authority_pem)?;
        Ok(())
    }

    /// The certificate (DER) that this client presents.
    pub fn certificate(&self) -> Option<Vec<u8>> {
        self.own.key.read().cert.first().map(|der| der.to_vec())
    }

    /// The subjects (DER) of the CAs that the member accepted in the last handshake.
    pub(crate) fn requested_subjects(&self) -> Vec<Vec<u8>> {
        self.own.requested.lock().clone()
    }

    /// Adds a second identity. A call that etcd denies to one of them is repeated with the other, so a process keeps working while
    /// its rights pass from one user to another.
    #[must_use]
    pub fn with_fallback(self, fallback: Tls) -> Tls {
        Tls { fallback: Some(Arc::new(fallback)), ..self }
    }

    /// The second identity.
    pub(crate) fn fallback(&self) -> Option<&Tls> {
        self.fallback.as_deref()
    }

    /// Presents another certificate from the next connection on. Open connections are unaffected. `false`: the
    /// certificate is unchanged.
    pub fn replace(&self, certificate_pem: &str, key_pem: &str) -> Result<bool, OpenError> {
        let fresh = certified(certificate_pem, key_pem)?;
        let mut current = self.own.key.write();
        let differs = current.cert != fresh.cert;
        *current = fresh;
        Ok(differs)
    }

    /// The client configuration. Sessions are never resumed, because they would keep the old certificate.
    pub(crate) fn config(&self) -> Result<Arc<ClientConfig>, OpenError> {
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(impossible)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&self.trusted) as Arc<dyn ServerCertVerifier>)
            .with_client_cert_resolver(Arc::clone(&self.own) as Arc<dyn ResolvesClientCert>);
        config.alpn_protocols = vec![b"h2".to_vec()];
        config.resumption = rustls::client::Resumption::disabled();
        Ok(Arc::new(config))
    }
}

#[expect(deprecated, reason = "ring has no post-quantum key exchange (docs/internals/trust.md)")]
fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn damaged(error: pem::Error) -> OpenError {
    OpenError::Tls(format!("a PEM text is damaged: {error}"))
}

fn impossible(error: rustls::Error) -> OpenError {
    OpenError::Tls(error.to_string())
}

fn certified(certificate_pem: &str, key_pem: &str) -> Result<Arc<CertifiedKey>, OpenError> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(certificate_pem.as_bytes()).collect();
    let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).map_err(damaged)?;
    Ok(Arc::new(CertifiedKey::from_der(chain.map_err(damaged)?, key, &provider()).map_err(impossible)?))
}

fn verifier(authority_pem: &str) -> Result<Arc<WebPkiServerVerifier>, OpenError> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(authority_pem.as_bytes()) {
        roots.add(certificate.map_err(damaged)?).map_err(impossible)?;
    }
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build();
    verifier.map_err(|error| OpenError::Tls(error.to_string()))
}

/// The standard verifier for the current CAs.
#[derive(Debug)]
struct TrustedCas(RwLock<Arc<WebPkiServerVerifier>>);

impl ServerCertVerifier for TrustedCas {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.0.read().verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.read().verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.read().verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.read().supported_verify_schemes()
    }
}

/// The client certificate.
struct OwnCertificate {
    key: RwLock<Arc<CertifiedKey>>,
    /// The CA subjects in the last certificate request.
    requested: Mutex<Vec<Vec<u8>>>,
}

impl fmt::Debug for OwnCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Own")
    }
}

impl ResolvesClientCert for OwnCertificate {
    fn resolve(&self, subjects: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        *self.requested.lock() = subjects.iter().map(|subject| subject.to_vec()).collect();
        Some(Arc::clone(&self.key.read()))
    }

    fn has_certs(&self) -> bool {
        true
    }
}
