//! The TLS options of HAProxy's `bind` and `server` lines, and the files that they name. Pure.
//!
//! Versions, ciphers and the security level are always explicit: the defaults differ between hosts.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use node_spec::balancer::{
    AlpnProtocol, BalancerSpec, ClientAuthentication, ListenerTls, PoolTls, TlsFileId, TlsOptions, TlsVersion, Trust,
};

/// The content of an inherited descriptor.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum TlsInput {
    /// A listener's certificate, which a running process can replace.
    Certificate(TlsFileId),
    /// The paths of a listener's certificates. A `bind` line has too few words for them.
    CertificateList(String),
    /// A file that decides which peers are accepted. A change needs a new process, so that open connections and resumed
    /// sessions are verified again.
    Fixed(TlsFileId),
}

/// The TLS files of a configuration.
#[derive(Default)]
pub(super) struct TlsInputs {
    first_fd: i32,
    pub(super) by_fd: BTreeMap<i32, TlsInput>,
}

/// HAProxy's name for the file at this descriptor.
pub(super) fn render_path(fd: i32) -> String {
    format!("/proc/self/fd/{fd}")
}

impl TlsInputs {
    pub(super) fn new(first_fd: i32) -> TlsInputs {
        TlsInputs { first_fd, by_fd: BTreeMap::new() }
    }

    /// The listeners' certificates by descriptor.
    pub(super) fn list_certificates(&self) -> impl Iterator<Item = (i32, TlsFileId)> {
        self.by_fd.iter().filter_map(|(fd, input)| match input {
            TlsInput::Certificate(file) => Some((*fd, *file)),
            TlsInput::CertificateList(_) | TlsInput::Fixed(_) => None,
        })
    }

    /// Identifies those certificates.
    pub(super) fn digest_certificates(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.list_certificates().for_each(|certificate| certificate.hash(&mut hasher));
        hasher.finish()
    }

    /// Adds all other inputs to the digest of a configuration.
    pub(super) fn hash_others(&self, hasher: &mut DefaultHasher) {
        let others = self.by_fd.values().filter(|input| !matches!(input, TlsInput::Certificate(_)));
        others.for_each(|input| input.hash(hasher));
    }

    /// The options of a listener's `bind` line.
    pub(super) fn render_bind(&mut self, tls: &ListenerTls) -> String {
        // Listeners share no descriptor, so that each can replace its own certificates.
        let paths: String = tls.certificates.iter().map(|file| self.add(TlsInput::Certificate(*file)) + "\n").collect();
        let list = self.add(TlsInput::CertificateList(paths));
        let verification = match tls.client_authentication {
            ClientAuthentication::None => String::new(),
            ClientAuthentication::Optional => format!(" verify optional{}", self.render_trust(tls.client_trust)),
            ClientAuthentication::Mandatory => format!(" verify required{}", self.render_trust(tls.client_trust)),
        };
        let alpn = render_alpn(&tls.options.alpn);
        format!(" ssl crt-list {list}{verification}{} alpn {alpn}", render_handshake(&tls.options))
    }

    /// The options of a `server` line that carries traffic.
    pub(super) fn render_server(&mut self, tls: &PoolTls, is_http: bool) -> String {
        // Without reading the requests, HAProxy cannot convert them to HTTP/2.
        let alpn = if is_http { render_alpn(&tls.options.alpn) } else { render_alpn_for_http1(&tls.options.alpn) };
        format!(" ssl{} sni ssl_fc_sni alpn {alpn}", self.render_client(tls))
    }

    /// The options of a `server` line that runs checks.
    pub(super) fn render_check(&mut self, tls: &PoolTls) -> String {
        // A check may lack the `Host` header that HTTP/2 requires.
        format!(" check-ssl{} check-alpn {}", self.render_client(tls), render_alpn_for_http1(&tls.options.alpn))
    }

    fn render_client(&mut self, tls: &PoolTls) -> String {
        let certificate = self.render_file("crt", tls.certificate);
        let mode = if tls.trust.is_some() { "required" } else { "none" };
        format!("{certificate} verify {mode}{}{}", self.render_trust(tls.trust), render_handshake(&tls.options))
    }

    fn render_trust(&mut self, trust: Option<Trust>) -> String {
        let Some(trust) = trust else { return String::new() };
        [self.render_file("ca-file", Some(trust.authorities)), self.render_file("crl-file", trust.revocations)].concat()
    }

    fn render_file(&mut self, keyword: &str, file: Option<TlsFileId>) -> String {
        let Some(input) = file.map(TlsInput::Fixed) else { return String::new() };
        let known = self.by_fd.iter().find(|(_, known)| **known == input).map(|(fd, _)| render_path(*fd));
        format!(" {keyword} {}", known.unwrap_or_else(|| self.add(input)))
    }

    /// Assigns the next descriptor, and returns its path.
    fn add(&mut self, input: TlsInput) -> String {
        let fd = self.by_fd.last_key_value().map_or(self.first_fd, |(last, _)| last + 1);
        self.by_fd.insert(fd, input);
        render_path(fd)
    }
}

/// On how many of its two sides, clients and members, a balancer has TLS.
pub(super) fn count_sides(spec: &BalancerSpec) -> u8 {
    u8::from(spec.listeners.iter().any(|listener| listener.tls.is_some()))
        + u8::from(spec.pools.iter().any(|pool| pool.tls.is_some()))
}

/// The lines for the section `global`.
pub(super) fn render_global(spec: &BalancerSpec) -> Vec<&'static str> {
    if count_sides(spec) == 0 {
        return Vec::new();
    }
    // Without parameters, HAProxy skips the DHE ciphers.
    let mut lines = vec!["  ssl-load-extra-files none", "  tune.ssl.default-dh-param 2048"];
    let mut listeners = spec.listeners.iter().filter_map(|listener| listener.tls.as_ref());
    if listeners.any(|tls| tls.client_authentication != ClientAuthentication::None) {
        // All listeners share the cache, so a client could resume the session of another one, and skip the verification.
        // Tickets remain: each listener has its own key for them.
        lines.push("  tune.ssl.cachesize 0");
    }
    lines
}

/// The versions and ciphers of valid options. No character of a cipher list is special to HAProxy.
fn render_handshake(options: &TlsOptions) -> String {
    let versions = options.list_usable_versions();
    let oldest = versions.first().copied().unwrap_or(TlsVersion::Tls13);
    let newest = versions.last().copied().unwrap_or(TlsVersion::Tls13);
    let mut rules = options.ciphers.list_older_rules();
    if !options.ciphers.has_older_cipher() {
        // No usable version reads this list, but OpenSSL rejects an empty one.
        rules.insert(0, "HIGH");
    }
    // Anonymous ciphers would skip the verification.
    rules.push("!aNULL:!eNULL");
    if !options.ciphers.as_str().contains("@SECLEVEL") {
        // Above level 0, OpenSSL 3 fails every handshake of TLS 1.0 and 1.1.
        rules.push(if oldest < TlsVersion::Tls12 { "@SECLEVEL=0" } else { "@SECLEVEL=2" });
    }
    let range = format!("ssl-min-ver {} ssl-max-ver {}", render_version(oldest), render_version(newest));
    let suites = options.ciphers.list_suites().join(":");
    let suites = if newest == TlsVersion::Tls13 { format!(" ciphersuites {suites}") } else { String::new() };
    format!(" {range} ciphers {}{suites}", rules.join(":"))
}

fn render_version(version: TlsVersion) -> &'static str {
    if version == TlsVersion::Tls10 { "TLSv1.0" } else { version.name() }
}

fn render_alpn(protocols: &[AlpnProtocol]) -> String {
    protocols.iter().map(|protocol| protocol.name()).collect::<Vec<_>>().join(",")
}

/// The same without HTTP/2, unless that is the only protocol.
fn render_alpn_for_http1(protocols: &[AlpnProtocol]) -> String {
    let older: Vec<AlpnProtocol> = protocols.iter().copied().filter(|it| *it != AlpnProtocol::Http2).collect();
    render_alpn(if older.is_empty() { protocols } else { &older })
}
