//! The TLS attributes of listeners and pools, their updates, and the content behind their references, as plain data.
//!
//! A decision cannot call the key manager. So a request with references is decided twice: the first decision checks its rights
//! and its rules, and ends with [`PendingLookups`]. The caller reads those references, and decides again with their [`Contents`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

pub use node_spec::balancer::{AlpnProtocol, ClientAuthentication, Hsts, TlsFileId, TlsVersion};
use world::Wall;

/// A reference to the key manager, and the balancer's copy of its content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsReference {
    /// The reference as the client wrote it.
    pub text: String,
    /// The copy.
    pub file: TlsFileId,
}

/// The TLS attributes that listeners and pools share. Once TLS is used, it has ciphers, versions and ALPN protocols.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsSettings {
    /// The certificate that the balancer presents by default.
    pub certificate: Option<TlsReference>,
    /// The CAs of its peers.
    pub authorities: Option<TlsReference>,
    /// The revocation lists of those CAs.
    pub revocations: Option<TlsReference>,
    /// An OpenSSL cipher string.
    pub ciphers: Option<String>,
    /// The protocol versions; empty: not set.
    pub versions: Vec<TlsVersion>,
    /// The ALPN protocols; empty: not set.
    pub alpn: Vec<AlpnProtocol>,
}

impl TlsSettings {
    /// Its references.
    pub fn list_references(&self) -> impl Iterator<Item = &TlsReference> {
        [&self.certificate, &self.authorities, &self.revocations].into_iter().flatten()
    }
}

/// The TLS attributes of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerTls {
    /// Those that pools have too.
    pub settings: TlsSettings,
    /// The certificates that are selected by server name.
    pub sni: Vec<TlsReference>,
    /// Whether clients need a certificate.
    pub client_authentication: ClientAuthentication,
    /// Its `Strict-Transport-Security` header.
    pub hsts: Option<Hsts>,
}

impl Default for ListenerTls {
    fn default() -> ListenerTls {
        let client_authentication = ClientAuthentication::None;
        ListenerTls { settings: TlsSettings::default(), sni: Vec::new(), client_authentication, hsts: None }
    }
}

impl ListenerTls {
    /// Its references.
    pub fn list_references(&self) -> impl Iterator<Item = &TlsReference> {
        self.settings.list_references().chain(&self.sni)
    }
}

/// The TLS attributes of a pool. As in Octavia, it retains them while TLS is disabled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PoolTls {
    /// Those that listeners have too.
    pub settings: TlsSettings,
    /// Whether connections to members use TLS.
    pub is_enabled: bool,
}

/// Changes to [`TlsSettings`]. `None` leaves an attribute unchanged; `Some(None)` and an empty text reset it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsUpdate {
    /// The reference to the certificate.
    pub certificate: Option<Option<String>>,
    /// The reference to the CAs.
    pub authorities: Option<Option<String>>,
    /// The reference to the revocation lists.
    pub revocations: Option<Option<String>>,
    /// The cipher string.
    pub ciphers: Option<Option<String>>,
    /// The names of the protocol versions.
    pub versions: Option<Option<Vec<String>>>,
    /// The names of the ALPN protocols.
    pub alpn: Option<Option<Vec<String>>>,
}

/// Changes to [`ListenerTls`].
#[derive(Clone, Debug, Default)]
pub struct ListenerTlsUpdate {
    /// Those that pools have too.
    pub settings: TlsUpdate,
    /// The references to all certificates that are selected by server name.
    pub sni: Option<Vec<String>>,
    /// Whether clients need a certificate.
    pub client_authentication: Option<ClientAuthentication>,
    /// The `max-age` of HSTS in seconds; `Some(None)` ends HSTS.
    pub hsts_max_age: Option<Option<u64>>,
    /// Whether HSTS has `includeSubDomains`.
    pub hsts_include_subdomains: Option<bool>,
    /// Whether HSTS has `preload`.
    pub hsts_preload: Option<bool>,
}

/// Changes to [`PoolTls`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PoolTlsUpdate {
    /// Those that listeners have too.
    pub settings: TlsUpdate,
    /// Whether connections to members use TLS.
    pub is_enabled: Option<bool>,
}

/// The content that an attribute expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ContentKind {
    /// A certificate with its chain and its key.
    Certificate,
    /// The certificates of CAs.
    Authorities,
    /// Revocation lists.
    Revocations,
}

/// A reference that a request names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lookup {
    /// The expected content.
    pub kind: ContentKind,
    /// The reference as the client wrote it.
    pub reference: String,
}

/// The facts that the API shows about a content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The subject of the certificate, or the issuer of the revocation list.
    pub subject: String,
    /// The host names and addresses of the certificate.
    pub names: Vec<String>,
    /// When it expires.
    pub expires: Option<Wall>,
}

/// The validated content of a reference.
#[derive(Clone, Default)]
pub struct Content {
    /// The certificates or revocation lists.
    pub public_pem: String,
    /// The unencrypted private key.
    pub key_pem: Option<String>,
    /// Its subject, names and expiry.
    pub summary: Summary,
}

/// Omits the key.
impl fmt::Debug for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Content").finish_non_exhaustive()
    }
}

/// The contents of a request's references.
pub type Contents = BTreeMap<Lookup, Arc<Content>>;

/// The input that a valid request still needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PendingLookups {
    /// The references to read.
    pub lookups: BTreeSet<Lookup>,
    /// The revocation lists to verify, because the request replaces them or their CAs.
    pub checks: BTreeSet<RevocationCheck>,
}

/// Revocation lists, and the CAs that must have signed them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RevocationCheck {
    /// The CAs.
    pub authorities: PemSource,
    /// The lists.
    pub revocations: PemSource,
}

/// One side of a [`RevocationCheck`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PemSource {
    /// One of the request's lookups.
    Requested(Lookup),
    /// The PEM text that the balancer has.
    Stored(String),
}
