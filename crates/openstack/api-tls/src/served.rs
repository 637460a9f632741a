//! The certificate that the next handshake presents.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;

/// A replaceable certificate chain with its key. Cloning shares it.
#[derive(Clone)]
pub struct ServedCertificate(Arc<RwLock<Arc<CertifiedKey>>>);

impl ServedCertificate {
    /// Serves `first` until it is replaced.
    pub fn new(first: Arc<CertifiedKey>) -> ServedCertificate {
        ServedCertificate(Arc::new(RwLock::new(first)))
    }

    /// Reads a chain and key that the cell has issued itself.
    pub fn parse(chain_pem: &str, key_pem: &str) -> Result<Arc<CertifiedKey>, rustls::Error> {
        let damaged = |error| rustls::Error::General(format!("a key or certificate file is damaged: {error}"));
        let chain = CertificateDer::pem_slice_iter(chain_pem.as_bytes()).collect::<Result<_, _>>().map_err(damaged)?;
        let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).map_err(damaged)?;
        CertifiedKey::from_der(chain, key, &rpc::tls::provider()).map(Arc::new)
    }

    /// Presents `next` from the next handshake on. Returns whether its chain differs from the previous one.
    pub fn replace(&self, next: Arc<CertifiedKey>) -> bool {
        let mut current = self.0.write();
        let differs = current.cert != next.cert;
        *current = next;
        differs
    }

    /// Whether the current certificate is valid for this address.
    pub fn names(&self, address: IpAddr) -> bool {
        let current = Arc::clone(&self.0.read());
        let leaf = current.end_entity_cert().and_then(ParsedCertificate::try_from);
        leaf.is_ok_and(|leaf| rustls::client::verify_server_name(&leaf, &ServerName::from(address)).is_ok())
    }

    /// A server for TLS 1.2 and 1.3 that asks for no client certificates.
    pub fn server_config(&self) -> Result<ServerConfig, rustls::Error> {
        let builder = ServerConfig::builder_with_provider(rpc::tls::provider());
        Ok(builder
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(self.clone())))
    }
}

impl ResolvesServerCert for ServedCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.read()))
    }
}

impl fmt::Debug for ServedCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServedCertificate").finish_non_exhaustive()
    }
}
