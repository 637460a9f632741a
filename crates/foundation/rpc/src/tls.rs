//! The real wire: TCP with mutual TLS, verified in both directions against the cell's CA.
//!
//! A certificate can be replaced at run time: [`Credentials`] are shared by every configuration built from them, and
//! the next handshake uses the new one. Open connections continue until the certificate they were verified with
//! expires. TLS sessions are never resumed.
//!
//! The trusted CAs can be replaced too. A connection whose peer's CA is no longer trusted accepts no new calls, ends its
//! endless streams, which their callers open again, and closes when its other calls have finished.

mod client;
mod clock;
mod connection;
mod handshakes;
mod http2;
mod keepalive;
mod pinned;
mod probe;
mod rejoin;
mod restricted;
mod server;
mod socket;
pub(crate) mod tcp_info;
mod trust;
mod unauthenticated;
mod verify;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::RwLock;
use pki::{IssuedCertificate, KeyHash, TrustBundle};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, NoClientAuth, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig, SignatureScheme};

use self::trust::TrustedCas;
use crate::revoked::RevokedKeys;

pub use client::TlsPeers;
pub use clock::{has_expired, is_date_error};
pub use handshakes::{HandshakeSlot, Handshakes};
pub use pinned::{PinnedWire, ServerDates, connect_to_rejoin, pinned};
pub use probe::TcpProber;
pub use rejoin::{PresentedCertificate, RejoinEndpoint};
pub use server::{ListenError, Listener};

/// How long calls may continue after the peer's certificate has expired.
const EXPIRY_GRACE: Duration = Duration::from_secs(5);

/// The limit of calls in progress on a connection.
const STREAMS_MAX: usize = 1024;

/// Keys or certificates of this process cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A PEM text is damaged.
    #[error("a key or certificate file is damaged: {0}")]
    Pem(String),
    /// rustls rejects the combination.
    #[error("the certificate, key and authority do not match")]
    Rustls(#[from] rustls::Error),
    /// The peer verifier cannot be built.
    #[error("the cell's authority cannot be used to verify peers: {0}")]
    Verifier(String),
    /// An endpoint is not an address.
    #[error("{0:?} is not an address:port")]
    Address(String),
}

/// A process's certificate and the CAs that it trusts. Cloning shares them.
#[derive(Clone)]
pub struct Credentials {
    own: Arc<OwnCertificate>,
    trusted: Arc<TrustedCas>,
    revoked: Arc<RevokedKeys>,
    /// The only key that servers may present.
    server_key: Option<KeyHash>,
    /// Set when a peer's certificate is rejected for its dates.
    rejected_dates: Arc<AtomicBool>,
}

/// A process's key, to sign something outside of a connection. ECDSA on P-256 with SHA-256.
pub struct SigningKey {
    /// The certificate, DER.
    pub certificate: Vec<u8>,
    key: Box<dyn rustls::sign::Signer>,
}

impl SigningKey {
    /// The signature of `bytes`, ASN.1; `None`: the key cannot sign.
    pub fn sign(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        self.key.sign(bytes).ok()
    }
}

/// The certificate and key of this process, until they are replaced.
struct OwnCertificate(RwLock<Arc<CertifiedKey>>);

impl OwnCertificate {
    fn read(issued: &IssuedCertificate) -> Result<Arc<CertifiedKey>, TlsError> {
        let pem = |error: rustls::pki_types::pem::Error| TlsError::Pem(error.to_string());
        let chain = CertificateDer::pem_slice_iter(issued.certificate_pem.as_bytes()).collect::<Result<_, _>>();
        let key = PrivateKeyDer::from_pem_slice(issued.key_pem.as_bytes()).map_err(pem)?;
        Ok(Arc::new(CertifiedKey::from_der(chain.map_err(pem)?, key, &provider())?))
    }

    fn current(&self) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.read()))
    }
}

impl fmt::Debug for OwnCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Own")
    }
}

impl ResolvesServerCert for OwnCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.current()
    }
}

impl ResolvesClientCert for OwnCertificate {
    fn resolve(&self, _roots: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.current()
    }

    fn has_certs(&self) -> bool {
        true
    }
}

fn roots(authority_pem: &str) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(authority_pem.as_bytes()) {
        roots.add(certificate.map_err(|error| TlsError::Pem(error.to_string()))?)?;
    }
    Ok(Arc::new(roots))
}

/// An HTTP/1.1 client without a certificate, for servers outside the cell whose certificates are issued by
/// `authority_pem`.
pub(crate) fn anonymous_client_config(authority_pem: &str) -> Result<ClientConfig, TlsError> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots(authority_pem)?)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

/// `future`, polled only after its own wake-ups. It shares a task with a connection, which wakes for every frame.
async fn polled_when_woken<T>(future: impl Future<Output = T>) -> T {
    FuturesUnordered::from_iter([future]).next().await.expect("the set has one future")
}

/// The cryptography of all TLS connections and certificate checks.
#[expect(deprecated, reason = "ring has no post-quantum key exchange (docs/internals/trust.md)")]
pub fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    use rustls::crypto::ring::{default_provider, kx_group};
    // A client sends a key share for the first group. The library would begin with P-384, which is slow in ring.
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    Arc::new(rustls::crypto::CryptoProvider { kx_groups, ..default_provider() })
}

/// The cryptography of connections to the cell's own servers.
fn create_client_provider() -> Arc<rustls::crypto::CryptoProvider> {
    let mut provider = Arc::unwrap_or_clone(provider());
    // A rustls server selects P-384 whenever it is offered, whatever the order, and every coordinator connects to every
    // node. Our certificates have P-256 keys, so that group would add no strength.
    provider.kx_groups.retain(|group| group.name() != rustls::NamedGroup::secp384r1);
    Arc::new(provider)
}

impl Credentials {
    /// The certificate and key `own`, and the authority (PEM) that peers are verified against.
    pub fn new(own: &IssuedCertificate, authority_pem: &str) -> Result<Credentials, TlsError> {
        Credentials::trusting(own, TrustBundle::new(authority_pem))
    }

    /// The certificate and key `own`, and the CAs that peers are verified against.
    pub fn trusting(own: &IssuedCertificate, bundle: TrustBundle) -> Result<Credentials, TlsError> {
        let own = Arc::new(OwnCertificate(RwLock::new(OwnCertificate::read(own)?)));
        let trusted = Arc::new(TrustedCas::new(bundle)?);
        Ok(Credentials { own, trusted, revoked: Arc::default(), server_key: None, rejected_dates: Arc::default() })
    }

    /// The same credentials, for calls to a server that must have the key `key` in addition to a valid certificate.
    #[must_use]
    pub fn requiring_server_key(&self, key: KeyHash) -> Credentials {
        Credentials { server_key: Some(key), ..self.clone() }
    }

    /// The trusted and the retired CAs.
    pub fn trust(&self) -> Arc<TrustBundle> {
        self.trusted.bundle()
    }

    /// Trusts `bundle` from now on, and drains the connections of other CAs. Returns whether the bundle changed.
    pub fn replace_trust(&self, bundle: TrustBundle) -> Result<bool, TlsError> {
        self.trusted.replace(bundle)
    }

    /// The number of incoming connections that are still draining because their CA is no longer trusted.
    pub fn draining_connections(&self) -> usize {
        self.trusted.distrusted_connections()
    }

    /// Revoked keys, which are refused on every connection that was or will be made with these credentials.
    pub fn revoked(&self) -> &Arc<RevokedKeys> {
        &self.revoked
    }

    /// Whether a peer's certificate was rejected as expired or not yet valid since the last call.
    pub fn take_date_rejection(&self) -> bool {
        self.rejected_dates.swap(false, Ordering::Relaxed)
    }

    /// Uses `own` from the next handshake on. Returns whether the certificate changed.
    pub fn replace(&self, own: &IssuedCertificate) -> Result<bool, TlsError> {
        let own = OwnCertificate::read(own)?;
        let mut current = self.own.0.write();
        let other = current.cert != own.cert;
        *current = own;
        Ok(other)
    }

    /// This process's current certificate and key, for a TLS server with its own rules for clients.
    pub fn certified_key(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.own.0.read())
    }

    /// This process's current signing key, with its certificate; `None` if there is none.
    pub fn signing(&self) -> Option<SigningKey> {
        let current = self.own.current()?;
        let certificate = current.cert.first()?.to_vec();
        let key = current.key.choose_scheme(&[SignatureScheme::ECDSA_NISTP256_SHA256])?;
        Some(SigningKey { certificate, key })
    }

    /// For outgoing calls: presents this process's certificate, and verifies the peer's.
    pub fn client_config(&self) -> Result<ClientConfig, TlsError> {
        let mut config = ClientConfig::builder_with_provider(create_client_provider())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(verify::ServerVerifier::new(self)?)
            .with_client_cert_resolver(Arc::clone(&self.own) as Arc<dyn ResolvesClientCert>);
        // A resumed session would keep using the certificates that began it, even if they were replaced or have expired.
        config.resumption = Resumption::disabled();
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(config)
    }

    /// For incoming calls: demands a certificate of the cell from every peer.
    pub fn server_config(&self) -> Result<ServerConfig, TlsError> {
        self.build_server_config(verify::ClientVerifier::new(self)?)
    }

    /// A server for callers that have no certificate yet.
    fn unauthenticated_config(&self) -> Result<ServerConfig, TlsError> {
        self.build_server_config(Arc::new(NoClientAuth))
    }

    /// A server that presents this process's certificate, and checks its clients with `verifier`.
    fn build_server_config(&self, verifier: Arc<dyn ClientCertVerifier>) -> Result<ServerConfig, TlsError> {
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::clone(&self.own) as Arc<dyn ResolvesServerCert>);
        // As for clients: nothing is resumed.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(config)
    }
}

#[cfg(test)]
mod tests {
    use pki::{Authority, Identity, Role};
    use proto::health::v1::CheckRequest;
    use proto::health::v1::health_service_client::HealthServiceClient;
    use telemetry::metrics::Metrics;
    use telemetry::{Cx, Ring};
    use tokio_rustls::{TlsAcceptor, TlsConnector};
    use tonic::service::Routes;
    use world::os::OsHost;

    use super::*;
    use crate::{Error, Health, Limits, Peers, Server, Target};

    #[tokio::test]
    async fn peers_negotiate_x25519() {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let authority = Authority::create(&world, "c.mainstay").unwrap();
        let identity = Identity { cell: "c.mainstay".into(), role: Role::Scheduler, name: "s".into() };
        let issued = authority.issue(&world, &identity).unwrap();
        let credentials = Credentials::new(&issued, &authority.certificate_pem).unwrap();
        let connector = TlsConnector::from(Arc::new(credentials.client_config().unwrap()));
        let acceptor = TlsAcceptor::from(Arc::new(credentials.server_config().unwrap()));
        let name = identity.server_name().try_into().unwrap();
        let (near, far) = tokio::io::duplex(1 << 16);

        let (_client, server) = tokio::try_join!(connector.connect(name, near), acceptor.accept(far)).unwrap();
        let group = server.get_ref().1.negotiated_key_exchange_group().unwrap();
        assert_eq!(group.name(), rustls::NamedGroup::X25519);
        assert_eq!(server.get_ref().1.handshake_kind(), Some(rustls::HandshakeKind::Full), "without a retry");
    }

    #[tokio::test]
    async fn replaced_certificate_is_used_without_restart() {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let identity = |role, name: &str| Identity { cell: "c.mainstay".into(), role, name: name.into() };
        let authority = Authority::create(&world, "c.mainstay").unwrap();
        // Peers do not trust this other CA: its certificates are as invalid as expired ones.
        let other = Authority::create(&world, "c.mainstay").unwrap();
        let (server_id, caller_id) = (identity(Role::Scheduler, "s"), identity(Role::Operator, "admin"));
        let bad = other.issue(&world, &server_id).unwrap();
        let credentials = Credentials::new(&bad, &authority.certificate_pem).unwrap();
        let health = Health::new(&world, "1", Vec::new());
        let (ring, metrics) = (Ring::new(&world, "s"), Metrics::default());
        let server = Server::new(&ring, &metrics, Limits::default(), Routes::new(health.service()));
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let target = Target { role: Role::Scheduler, name: "s".into(), endpoint: listener.address().to_string() };
        listener.serve(&world, server, &credentials).unwrap();

        let issued = authority.issue(&world, &caller_id).unwrap();
        let own = Credentials::new(&issued, &authority.certificate_pem).unwrap();
        let peers = TlsPeers::new(&world, caller_id, &own).unwrap();
        let call = async || {
            let cx = Cx::root(&ring, None, world.now() + Duration::from_secs(5));
            HealthServiceClient::new(peers.channel(&target, &cx)).check(CheckRequest {}).await.map_err(Error::from)
        };
        let refused = call().await.unwrap_err();
        assert!(refused.reason.contains("certificate"), "{refused}");
        let fresh = authority.issue(&world, &server_id).unwrap();
        assert_eq!((credentials.replace(&fresh).unwrap(), credentials.replace(&fresh).unwrap()), (true, false));
        call().await.unwrap();
        assert!(
            credentials.replace(&IssuedCertificate { key_pem: bad.key_pem, ..issued }).is_err(),
            "mismatched key and certificate"
        );
        call().await.unwrap();
    }
}
