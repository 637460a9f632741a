//! The TLS of listeners and pools.
//!
//! Nodes log and record their specs, so a spec only names its certificates and keys. A [`TlsFile`] is sent beside it.

use std::collections::BTreeSet;
use std::fmt;

use super::ciphers::Ciphers;
use super::names::{AlpnProtocol, ClientAuthentication, ClientHeader, TlsVersion};
use crate::ids::TlsFileId;

/// A certificate with its chain and private key, certificate authorities, or revocation lists.
#[derive(Clone, PartialEq, Eq)]
pub struct TlsFile {
    /// The file.
    pub id: TlsFileId,
    /// Its content. It must never be logged.
    pub pem: String,
}

impl fmt::Debug for TlsFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsFile").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The choices of a handshake. The default is Octavia's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsOptions {
    /// The permitted versions, in any order.
    pub versions: Vec<TlsVersion>,
    /// The permitted ciphers.
    pub ciphers: Ciphers,
    /// The application protocols, in the order of preference.
    pub alpn: Vec<AlpnProtocol>,
}

impl TlsOptions {
    /// The permitted versions for which it has ciphers.
    pub fn list_usable_versions(&self) -> BTreeSet<TlsVersion> {
        let has_suite = !self.ciphers.list_suites().is_empty();
        let has_older_cipher = self.ciphers.has_older_cipher();
        let is_usable = |version: &TlsVersion| if *version == TlsVersion::Tls13 { has_suite } else { has_older_cipher };
        self.versions.iter().copied().filter(is_usable).collect()
    }
}

impl Default for TlsOptions {
    fn default() -> TlsOptions {
        let versions = vec![TlsVersion::Tls12, TlsVersion::Tls13];
        TlsOptions { versions, ciphers: Ciphers::default(), alpn: AlpnProtocol::ALL.to_vec() }
    }
}

/// The files with which peers' certificates are verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trust {
    /// The certificate authorities.
    pub authorities: TlsFileId,
    /// Their revocation lists.
    pub revocations: Option<TlsFileId>,
}

impl Trust {
    fn list_files(self) -> impl Iterator<Item = TlsFileId> {
        std::iter::once(self.authorities).chain(self.revocations)
    }
}

/// The `Strict-Transport-Security` header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hsts {
    /// `max-age`.
    pub max_age_seconds: u64,
    /// `includeSubDomains`.
    pub includes_subdomains: bool,
    /// `preload`.
    pub is_preloaded: bool,
}

/// The TLS between clients and a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerTls {
    /// The certificates with their keys. A client's SNI selects among them; the first is the default.
    pub certificates: Vec<TlsFileId>,
    /// The choices of a handshake.
    pub options: TlsOptions,
    /// Whether clients present certificates.
    pub client_authentication: ClientAuthentication,
    /// Verifies those.
    pub client_trust: Option<Trust>,
    /// The headers that describe them to members.
    pub client_headers: BTreeSet<ClientHeader>,
    /// Added to every response.
    pub hsts: Option<Hsts>,
}

impl ListenerTls {
    /// One certificate, with Octavia's defaults.
    pub fn new(default_certificate: TlsFileId) -> ListenerTls {
        ListenerTls {
            certificates: vec![default_certificate],
            options: TlsOptions::default(),
            client_authentication: ClientAuthentication::None,
            client_trust: None,
            client_headers: BTreeSet::new(),
            hsts: None,
        }
    }

    pub(super) fn list_files(&self) -> impl Iterator<Item = TlsFileId> {
        self.certificates.iter().copied().chain(self.client_trust.into_iter().flat_map(Trust::list_files))
    }
}

/// The TLS between a balancer and the members of a pool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PoolTls {
    /// The balancer's client certificate, with its key.
    pub certificate: Option<TlsFileId>,
    /// Verifies the members; `None`: any certificate is accepted.
    pub trust: Option<Trust>,
    /// The choices of a handshake.
    pub options: TlsOptions,
}

impl PoolTls {
    pub(super) fn list_files(&self) -> impl Iterator<Item = TlsFileId> {
        self.certificate.into_iter().chain(self.trust.into_iter().flat_map(Trust::list_files))
    }
}
