//! Verifies members, and identifies this process to them.

use std::fmt;
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, SignatureScheme};

use crate::OpenError;

/// The certificates for TLS to etcd. Clones share the own certificate, which may be replaced while the store is open.
#[derive(Clone)]
pub struct Tls {
    roots: Arc<RootCertStore>,
    own: Arc<OwnCertificate>,
    fallback: Option<Arc<Tls>>,
}

impl Tls {
    /// From PEM texts: the CA of etcd's members, and this client's certificate and key.
    pub fn new(authority_pem: &str, certificate_pem: &str, key_pem: &str) -> Result<Tls, OpenError> {
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(authority_pem.as_bytes()) {
            roots.add(certificate.map_err(damaged)?).map_err(impossible)?;
        }
        let own = OwnCertificate(RwLock::new(certified(certificate_pem, key_pem)?));
        Ok(Tls { roots: Arc::new(roots), own: Arc::new(own), fallback: None })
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
        let mut current = self.own.0.write();
        let differs = current.cert != fresh.cert;
        *current = fresh;
        Ok(differs)
    }

    /// The client configuration. Sessions are never resumed, because they would keep the old certificate.
    pub(crate) fn config(&self) -> Result<Arc<ClientConfig>, OpenError> {
        let mut config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(impossible)?
            .with_root_certificates(Arc::clone(&self.roots))
            .with_client_cert_resolver(Arc::clone(&self.own) as Arc<dyn ResolvesClientCert>);
        config.alpn_protocols = vec![b"h2".to_vec()];
        config.resumption = rustls::client::Resumption::disabled();
        Ok(Arc::new(config))
    }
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
    let provider = rustls::crypto::ring::default_provider();
    Ok(Arc::new(CertifiedKey::from_der(chain.map_err(damaged)?, key, &provider).map_err(impossible)?))
}

/// The client certificate.
struct OwnCertificate(RwLock<Arc<CertifiedKey>>);

impl fmt::Debug for OwnCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Own")
    }
}

impl ResolvesClientCert for OwnCertificate {
    fn resolve(&self, _roots: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.read()))
    }

    fn has_certs(&self) -> bool {
        true
    }
}
