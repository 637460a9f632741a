//! Orders an operator's certificates into a chain, and checks it as a client would.
//!
//! A certificate does not say whether its issuer is a root. So a chain that ends at an unknown issuer is refused only on
//! evidence that an intermediate is missing, and is otherwise taken to end below a private root.

use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use world::Wall;
use x509_parser::error::X509Error;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::{SubjectPublicKeyInfo, X509Certificate, X509Name};

/// The prefix of the policies that publicly trusted CAs assert. Their roots issue no server certificates.
const PUBLIC_POLICIES: &str = "2.23.140.1.";
/// The most certificates that are sent. Clients give up on longer chains.
const LENGTH_MAX: usize = 10;

/// The reason why clients would reject a certificate file, worded to follow its name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ChainError {
    #[error("has the certificate {subject:?}, which expired at {}. Renew it, or correct the clock of this host", date(*.end))]
    Expired { subject: String, end: i64 },
    #[error(
        "has the certificate {subject:?}, which is not valid before {}. Check the clock of this host, or wait until then",
        date(*.start)
    )]
    NotYetValid { subject: String, start: i64 },
    #[error(
        "is valid for {names:?}, not for {host}, the host of the public URL. Get a certificate with that subject \
         alternative name, or change --public-url"
    )]
    WrongName { host: String, names: Vec<String> },
    #[error("has a certificate that is not for TLS servers. Get one with the extended key usage serverAuth")]
    WrongUsage,
    #[error("has a certificate that TLS clients cannot read ({0}). Get an X.509 version 3 server certificate")]
    Unreadable(String),
    #[error(
        "lacks an intermediate certificate: {subject:?} was issued by {issuer:?}, which is neither an intermediate in the \
         file nor a trusted root. Use the full chain, such as fullchain.pem. If that issuer is a root, name its file with --tls-ca"
    )]
    MissingIntermediate { subject: String, issuer: String },
}

/// A certificate in both forms.
pub(crate) struct Certificate<'a> {
    pub(crate) der: &'a CertificateDer<'static>,
    pub(crate) fields: X509Certificate<'a>,
}

impl<'a> Certificate<'a> {
    pub(crate) fn all(ders: &'a [CertificateDer<'static>]) -> Vec<Certificate<'a>> {
        let parse = |der: &'a CertificateDer<'static>| {
            x509_parser::parse_x509_certificate(der).ok().map(|(_, fields)| Certificate { der, fields })
        };
        ders.iter().filter_map(parse).collect()
    }

    /// The times from and until which it is valid, in seconds since 1970.
    pub(crate) fn validity(&self) -> (i64, i64) {
        let validity = self.fields.validity();
        (validity.not_before.timestamp(), validity.not_after.timestamp())
    }

    /// Among certificates for the same purpose, the highest is the best.
    pub(crate) fn preference(&self, now: Wall) -> (bool, i64) {
        (self.check_validity(now).is_ok(), self.validity().1)
    }

    /// Its subject, or its first name: some CAs leave the subject empty.
    pub(crate) fn subject(&self) -> String {
        let subject = self.fields.subject().to_string();
        if subject.is_empty() { self.names().into_iter().next().unwrap_or_default() } else { subject }
    }

    pub(crate) fn names(&self) -> Vec<String> {
        let Ok(Some(extension)) = self.fields.subject_alternative_name() else { return Vec::new() };
        let text = |name: &GeneralName<'_>| {
            if let GeneralName::DNSName(name) = name {
                return Some((*name).to_owned());
            }
            let GeneralName::IPAddress(octets) = name else { return None };
            let v4 = <[u8; 4]>::try_from(*octets).map(std::net::IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(*octets).map(std::net::IpAddr::from)).ok().map(|ip| ip.to_string())
        };
        extension.value.general_names.iter().filter_map(text).collect()
    }

    fn is_issued_by(&self, issuer: &Certificate<'_>) -> bool {
        issuer.has_signed(self.fields.issuer(), |key| self.fields.verify_signature(Some(key)))
    }

    /// Whether it has signed an object that names `issuer`, and whose signature `verify` checks.
    pub(crate) fn has_signed(
        &self,
        issuer: &X509Name<'_>,
        verify: impl FnOnce(&SubjectPublicKeyInfo<'_>) -> Result<(), X509Error>,
    ) -> bool {
        // Clients support more algorithms than ring, such as P-521. The name has to suffice for those.
        issuer.to_string().eq_ignore_ascii_case(&self.fields.subject().to_string())
            && matches!(verify(self.fields.public_key()), Ok(()) | Err(X509Error::SignatureUnsupportedAlgorithm))
    }

    pub(crate) fn is_root(&self) -> bool {
        self.is_issued_by(self)
    }

    fn is_from_public_ca(&self) -> bool {
        self.fields.extensions().iter().any(|extension| {
            let ParsedExtension::CertificatePolicies(policies) = extension.parsed_extension() else { return false };
            policies.iter().any(|policy| policy.policy_id.to_id_string().starts_with(PUBLIC_POLICIES))
        })
    }

    fn check_validity(&self, now: Wall) -> Result<(), ChainError> {
        match self.validity() {
            (start, _) if seconds(now) < start => Err(ChainError::NotYetValid { subject: self.subject(), start }),
            (_, end) if seconds(now) > end => Err(ChainError::Expired { subject: self.subject(), end }),
            _ => Ok(()),
        }
    }

    /// Checks that it identifies a TLS server at `host`.
    pub(crate) fn check_server(&self, host: &str) -> Result<(), ChainError> {
        if let Ok(Some(usage)) = self.fields.extended_key_usage()
            && !(usage.value.server_auth || usage.value.any)
        {
            return Err(ChainError::WrongUsage);
        }
        let parsed =
            ParsedCertificate::try_from(self.der).map_err(|error| ChainError::Unreadable(error.to_string()))?;
        match ServerName::try_from(host.trim_end_matches('.')) {
            Ok(name) if rustls::client::verify_server_name(&parsed, &name).is_ok() => Ok(()),
            Ok(_) | Err(_) => Err(ChainError::WrongName { host: host.to_owned(), names: self.names() }),
        }
    }
}

/// The certificates from which a chain is built.
pub(crate) struct Candidates<'a> {
    /// Those of the certificate file.
    pub(crate) file: &'a [Certificate<'a>],
    /// Those of `--tls-ca`.
    pub(crate) ca: &'a [Certificate<'a>],
    /// The roots that this host trusts.
    pub(crate) system: &'a [Certificate<'a>],
    /// The intermediates that are served now.
    pub(crate) previous: &'a [Certificate<'a>],
}

/// The end of a chain.
pub(crate) enum Root<'a> {
    /// A root in the operator's files.
    Given(&'a Certificate<'a>),
    /// A root that this host trusts.
    System,
    /// An issuer that is taken to be a private root.
    Unknown,
}

/// A chain that clients can accept.
pub(crate) struct Chain<'a> {
    /// The certificates to send, beginning with the server's.
    pub(crate) sent: Vec<&'a Certificate<'a>>,
    pub(crate) root: Root<'a>,
    /// Of those that clients check, the one that expires first.
    pub(crate) first_to_expire: &'a Certificate<'a>,
}

impl<'a> Candidates<'a> {
    pub(crate) fn chain(&self, leaf: &'a Certificate<'a>, now: Wall) -> Result<Chain<'a>, ChainError> {
        let (mut given, mut unused): (Vec<_>, Vec<_>) = self.ca.iter().partition(|it| it.is_root());
        let is_pinned = !given.is_empty();
        given.extend(self.file.iter().filter(|it| !is_pinned && it.is_root()));
        unused.extend(self.file.iter().filter(|it| it.fields.is_ca() && !it.is_root()));
        let system: Vec<_> = self.system.iter().filter(|_| !is_pinned).collect();

        let sent = order_chain(leaf, &mut unused, now);
        let top = sent.last().copied().unwrap_or(leaf);
        // Clients stop at the first root that they know. Any rest is a cross-signature for older clients.
        let anchored = sent.iter().enumerate().find_map(|(index, certificate)| {
            let root = find_issuer(&system, certificate, now).map(|_| Root::System);
            Some((index + 1, root.or_else(|| find_issuer(&given, certificate, now).map(Root::Given))?))
        });
        let (checked, root) = anchored.unwrap_or((sent.len(), Root::Unknown));
        let mut checked = sent[..checked].to_vec();
        if let Root::Given(root) = root {
            checked.push(root);
        }
        checked.iter().try_for_each(|certificate| certificate.check_validity(now))?;

        let is_incomplete = || {
            let was_intermediate = self.previous.iter().any(|previous| top.is_issued_by(previous));
            let is_sent = |it: &&Certificate<'_>| sent.iter().any(|sent| sent.subject() == it.subject());
            let has_other_cas = !given.is_empty() || !unused.iter().all(is_sent);
            has_other_cas || was_intermediate || (sent.len() == 1 && leaf.is_from_public_ca())
        };
        if matches!(root, Root::Unknown) && is_incomplete() {
            return Err(ChainError::MissingIntermediate {
                subject: top.subject(),
                issuer: top.fields.issuer().to_string(),
            });
        }
        let first_to_expire = checked.into_iter().min_by_key(|it| it.validity().1).unwrap_or(leaf);
        Ok(Chain { sent, root, first_to_expire })
    }
}

fn find_issuer<'a>(issuers: &[&'a Certificate<'a>], of: &Certificate<'_>, now: Wall) -> Option<&'a Certificate<'a>> {
    issuers.iter().copied().filter(|issuer| of.is_issued_by(issuer)).max_by_key(|issuer| issuer.preference(now))
}

/// `leaf`, followed by its issuers in order. Those are removed from `unused`.
pub(crate) fn order_chain<'a>(
    leaf: &'a Certificate<'a>,
    unused: &mut Vec<&'a Certificate<'a>>,
    now: Wall,
) -> Vec<&'a Certificate<'a>> {
    let mut sent = vec![leaf];
    let mut top = leaf;
    while sent.len() < LENGTH_MAX
        && let Some(issuer) = find_issuer(unused, top, now)
    {
        unused.retain(|it| it.der != issuer.der);
        sent.push(issuer);
        top = issuer;
    }
    sent
}

/// The time at `seconds` since 1970.
pub(crate) fn to_wall(seconds: i64) -> Wall {
    Wall::from_micros(u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000_000))
}

/// Seconds since 1970.
pub(crate) fn seconds(time: Wall) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

/// Seconds since 1970, as in RFC 3339.
pub(crate) fn date(seconds: i64) -> String {
    let time = time::OffsetDateTime::from_unix_timestamp(seconds).ok();
    let text = time.and_then(|time| time.format(&time::format_description::well_known::Rfc3339).ok());
    text.unwrap_or_else(|| seconds.to_string())
}
