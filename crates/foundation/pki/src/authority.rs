//! Issues certificates, and reads the identity out of one.

use std::net::IpAddr;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PublicKeyData, SanType,
};
use time::OffsetDateTime;
use world::{Wall, World};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension, X509Extension};
use x509_parser::time::ASN1Time;

use crate::encryption::UnlockKey;
use crate::identity::Identity;
use crate::request::CertificateRequest;
use crate::trust;
use crate::validity::{LEAF_VALID, Validity};

/// A key or certificate could not be created or read.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// Creating or parsing failed.
    #[error("cannot create or read a key or certificate")]
    Certificate(#[from] rcgen::Error),
    /// The certificate carries no identity of a cell.
    #[error("the certificate carries no identity of a cell: {0}")]
    NoIdentity(String),
    /// A key or certificate is malformed.
    #[error("a key or certificate is damaged: {0}")]
    Damaged(String),
}

/// The cell's certificate authority (CA): its key is the root of all trust within the cell.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The authority's certificate, PEM. Public.
    pub certificate_pem: String,
    /// The authority's key, PEM. The cell's most sensitive secret.
    pub key_pem: String,
    cell: String,
    /// Cross-certificates (PEM) that follow the certificates of holders outside the cell.
    chain: String,
    /// A period that every issued certificate includes.
    covered: Option<Validity>,
}

/// A certificate with its key, both PEM.
#[derive(Clone)]
pub struct IssuedCertificate {
    /// The certificate.
    pub certificate_pem: String,
    /// Its key: a secret.
    pub key_pem: String,
}

impl Validity {
    /// The validity of a certificate in DER.
    pub fn from_der(der: &[u8]) -> Result<Validity, PkiError> {
        let parsed = x509_parser::parse_x509_certificate(der);
        let (_, certificate) = parsed.map_err(|error| PkiError::Damaged(error.to_string()))?;
        Ok(read_validity(&certificate))
    }

    /// The validity of the first certificate in a PEM text.
    pub fn from_pem(pem: &str) -> Result<Validity, PkiError> {
        trust::read(pem, |certificate| Ok(read_validity(certificate)))
    }
}

impl IssuedCertificate {
    /// The certificate's validity, if the key matches it: files that were replaced one after the other may be
    /// mismatched.
    pub fn validity(&self) -> Result<Validity, PkiError> {
        self.read(|certificate| {
            if certificate.public_key().raw != KeyPair::from_pem(&self.key_pem)?.subject_public_key_info() {
                return Err(PkiError::Damaged("the key does not belong to this certificate".into()));
            }
            Ok(read_validity(certificate))
        })
    }

    /// Whether it has every name that this release issues for `identity`. A certificate from an earlier release may
    /// not.
    pub fn names(&self, identity: &Identity) -> Result<bool, PkiError> {
        let is = self.read(|certificate| {
            let mut present = alternative_names(certificate)?.iter();
            Ok(present.any(|one| matches!(one, GeneralName::URI(uri) if *uri == identity.uri())))
        });
        Ok(is? && self.names_hosts(&identity.server_names())?)
    }

    /// Whether it has all of these host names and addresses.
    pub fn names_hosts(&self, hosts: &[String]) -> Result<bool, PkiError> {
        self.read(|certificate| {
            let present = alternative_names(certificate)?;
            let has = |host: &String| {
                let address = host.parse::<IpAddr>().ok();
                present.iter().any(|name| match (name, address) {
                    (GeneralName::DNSName(name), None) => name == host,
                    (GeneralName::IPAddress(bytes), Some(IpAddr::V4(address))) => *bytes == address.octets(),
                    (GeneralName::IPAddress(bytes), Some(IpAddr::V6(address))) => *bytes == address.octets(),
                    _ => false,
                })
            };
            Ok(hosts.iter().all(has))
        })
    }

    /// Whether it has an authority key identifier, like every certificate that this release issues.
    pub fn names_its_authority(&self) -> bool {
        let has_identifier = self.read(|certificate| {
            let named = |extension: &X509Extension<'_>| {
                matches!(extension.parsed_extension(), ParsedExtension::AuthorityKeyIdentifier(_))
            };
            Ok(certificate.extensions().iter().any(named))
        });
        has_identifier.unwrap_or(false)
    }

    fn read<T>(&self, f: impl FnOnce(&X509Certificate<'_>) -> Result<T, PkiError>) -> Result<T, PkiError> {
        trust::read(&self.certificate_pem, f)
    }
}

/// When the certificate (DER) of a peer expires.
pub fn end_of(der: &[u8]) -> Result<Wall, PkiError> {
    Ok(Validity::from_der(der)?.end)
}

/// Generates a P-256 key. rcgen's default differs, and all releases sign and verify events and commands only with P-256.
pub fn generate_key() -> Result<KeyPair, PkiError> {
    Ok(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?)
}

fn read_validity(certificate: &X509Certificate<'_>) -> Validity {
    let convert =
        |time: ASN1Time| Wall::from_micros(u64::try_from(time.timestamp()).unwrap_or(0).saturating_mul(1_000_000));
    Validity { start: convert(certificate.validity().not_before), end: convert(certificate.validity().not_after) }
}

fn alternative_names<'a>(certificate: &'a X509Certificate<'a>) -> Result<&'a [GeneralName<'a>], PkiError> {
    let names = certificate.subject_alternative_name().map_err(|error| PkiError::NoIdentity(error.to_string()))?;
    Ok(names.map(|names| names.value.general_names.as_slice()).unwrap_or_default())
}

impl Authority {
    /// A new authority for the cell `cell` (a DNS name).
    pub fn create(world: &World, cell: &str) -> Result<Authority, PkiError> {
        let key = generate_key()?;
        let certificate_pem = authority_params(world, format!("Mainstay cell {cell}"))?.self_signed(&key)?.pem();
        Authority::load(cell, &certificate_pem, &key.serialize_pem())
    }

    /// A new authority to replace this one, and a cross-certificate (PEM): the new key, certified by this authority.
    /// With it, clients that trust only this authority accept the certificates of the new one.
    pub fn create_successor(&self, world: &World) -> Result<(Authority, String), PkiError> {
        let key = generate_key()?;
        // Verifiers find an issuer by its name, so each authority has its own.
        let name = format!("Mainstay cell {} {}", self.cell, hex::encode(world.random::<4>()));
        let mut params = authority_params(world, name)?;
        let certificate_pem = params.self_signed(&key)?.pem();
        params.use_authority_key_identifier_extension = true;
        let cross = params.signed_by(&key, &self.issuer)?.pem();
        Ok((Authority::load(&self.cell, &certificate_pem, &key.serialize_pem())?, cross))
    }

    /// Loads an authority from its key, and from PEM certificates of which one is for that key.
    pub fn load(cell: &str, certificates_pem: &str, key_pem: &str) -> Result<Authority, PkiError> {
        let key = KeyPair::from_pem(key_pem)?;
        let public_key = key.subject_public_key_info();
        let is_for_key = |pem: &String| {
            trust::read(pem, |certificate| Ok(certificate.public_key().raw == public_key)).unwrap_or(false)
        };
        let certificate_pem = trust::certificates(certificates_pem).into_iter().find(is_for_key);
        let certificate_pem =
            certificate_pem.ok_or_else(|| PkiError::Damaged("the CA key matches no CA certificate".into()))?;
        let issuer = Issuer::from_ca_cert_pem(&certificate_pem, key)?;
        let (key_pem, cell) = (key_pem.to_owned(), cell.to_owned());
        Ok(Authority { issuer, certificate_pem, key_pem, cell, chain: String::new(), covered: None })
    }

    /// Appends `cross_certificates` (the newest first), from the one for this authority on, to each certificate for a
    /// holder that is not a process of the cell.
    #[must_use]
    pub fn with_chain(self, cross_certificates: &[String]) -> Authority {
        let own = trust::subject_of(&self.certificate_pem).ok();
        let chain = cross_certificates.iter().skip_while(|cross| trust::subject_of(cross).ok() != own);
        Authority { chain: chain.map(String::as_str).collect(), ..self }
    }

    /// Issues certificates that are valid whenever `previous_pem` is, if that is from this authority. Replacing it is then
    /// harmless with any clock.
    #[must_use]
    pub fn covering(self, previous_pem: &str) -> Authority {
        let is_own = trust::names_issuer(previous_pem, &self.certificate_pem);
        Authority { covered: Validity::from_pem(previous_pem).ok().filter(|_| is_own), ..self }
    }

    fn choose_validity(&self, world: &World, span: Duration) -> Validity {
        let validity = Validity::for_leaf(world.time(), span);
        self.covered.map_or(validity, |covered| validity.extend_over(covered))
    }

    /// The cell.
    pub fn cell(&self) -> &str {
        &self.cell
    }

    /// Derives a key for one purpose from the authority's key. All holders of the authority's key derive the same one,
    /// and no other party can.
    pub fn unlock_key(&self, purpose: &str) -> Result<UnlockKey, PkiError> {
        Ok(UnlockKey::derived(&KeyPair::from_pem(&self.key_pem)?.serialize_der(), purpose))
    }

    /// A certificate for a process, valid as a client and as a server.
    pub fn issue(&self, world: &World, identity: &Identity) -> Result<IssuedCertificate, PkiError> {
        self.issue_for(world, identity, LEAF_VALID)
    }

    /// The same, valid for whole seconds of `span` only.
    pub fn issue_for(&self, world: &World, identity: &Identity, span: Duration) -> Result<IssuedCertificate, PkiError> {
        self.issue_with(world, &identity.to_string(), names_of(identity)?, span)
    }

    /// A certificate for the public HTTPS endpoint, under the host names and addresses by which clients reach it.
    pub fn issue_public(&self, world: &World, hosts: &[String]) -> Result<IssuedCertificate, PkiError> {
        self.issue_named(world, "public API", hosts)
    }

    /// A certificate for a holder that is not a process of a cell and is known by `common_name`, under these host names and
    /// addresses, if any.
    pub fn issue_named(
        &self,
        world: &World,
        common_name: &str,
        hosts: &[String],
    ) -> Result<IssuedCertificate, PkiError> {
        self.issue_named_for(world, common_name, hosts, LEAF_VALID)
    }

    /// The same, valid for whole seconds of `span` only.
    pub fn issue_named_for(
        &self,
        world: &World,
        common_name: &str,
        hosts: &[String],
        span: Duration,
    ) -> Result<IssuedCertificate, PkiError> {
        let sans = hosts
            .iter()
            .map(|host| match host.parse() {
                Ok(address) => Ok(SanType::IpAddress(address)),
                Err(_) => Ok(SanType::DnsName(host.as_str().try_into()?)),
            })
            .collect::<Result<Vec<_>, PkiError>>()?;
        let mut issued = self.issue_with(world, common_name, sans, span)?;
        issued.certificate_pem.push_str(&self.chain);
        Ok(issued)
    }

    /// A certificate for a holder that is not a process of this authority's cell and is known by `common_name`, for the key of
    /// `request`. PEM.
    pub fn certify_named(
        &self,
        world: &World,
        common_name: &str,
        request: &CertificateRequest,
    ) -> Result<String, PkiError> {
        let certificate = leaf(common_name, Vec::new(), self.choose_validity(world, LEAF_VALID))?
            .signed_by(request.key(), &self.issuer)?;
        Ok(format!("{}{}", certificate.pem(), self.chain))
    }

    /// A certificate for the process `identity`, for the key of `request`, whose private part stays with the requester.
    /// It is valid for whole seconds of `span` (usually [`LEAF_VALID`]). Names in the request are ignored. PEM.
    pub fn certify(
        &self,
        world: &World,
        identity: &Identity,
        request: &CertificateRequest,
        span: Duration,
    ) -> Result<String, PkiError> {
        let params = leaf(&identity.to_string(), names_of(identity)?, self.choose_validity(world, span))?;
        Ok(params.signed_by(request.key(), &self.issuer)?.pem())
    }

    fn issue_with(
        &self,
        world: &World,
        common_name: &str,
        sans: Vec<SanType>,
        span: Duration,
    ) -> Result<IssuedCertificate, PkiError> {
        let key = generate_key()?;
        let certificate = leaf(common_name, sans, self.choose_validity(world, span))?.signed_by(&key, &self.issuer)?;
        Ok(IssuedCertificate { certificate_pem: certificate.pem(), key_pem: key.serialize_pem() })
    }
}

fn authority_params(world: &World, common_name: String) -> Result<CertificateParams, PkiError> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_validity(&mut params, Validity::for_authority(world.wall()));
    Ok(params)
}

/// All subject alternative names of a process.
fn names_of(identity: &Identity) -> Result<Vec<SanType>, PkiError> {
    let mut names = vec![SanType::URI(identity.uri().try_into()?)];
    for name in identity.server_names() {
        names.push(SanType::DnsName(name.try_into()?));
    }
    Ok(names)
}

fn leaf(common_name: &str, sans: Vec<SanType>, validity: Validity) -> Result<CertificateParams, PkiError> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.subject_alt_names = sans;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    // RFC 5280, section 4.2.1.1. Python 3.13 and later refuse a server without it.
    params.use_authority_key_identifier_extension = true;
    set_validity(&mut params, validity);
    Ok(params)
}

impl Identity {
    /// The identity in a certificate (DER) that TLS has verified already.
    pub fn from_certificate(der: &[u8]) -> Result<Identity, PkiError> {
        let none = |why: String| PkiError::NoIdentity(why);
        let (_, certificate) = x509_parser::parse_x509_certificate(der).map_err(|error| none(error.to_string()))?;
        let names = alternative_names(&certificate)?;
        let mut uris = names.iter().filter_map(|name| if let GeneralName::URI(uri) = name { Some(*uri) } else { None });
        match (uris.next(), uris.next()) {
            (Some(uri), None) => uri.parse().map_err(none),
            (None, _) => Err(none("no URI".into())),
            (Some(_), Some(_)) => Err(none("more than one URI".into())),
        }
    }
}

fn set_validity(params: &mut CertificateParams, validity: Validity) {
    let at = |secs: u64| {
        OffsetDateTime::from_unix_timestamp(i64::try_from(secs).unwrap_or(i64::MAX))
            .unwrap_or(OffsetDateTime::UNIX_EPOCH)
    };
    params.not_before = at(validity.start.as_secs());
    params.not_after = at(validity.end.as_secs());
}

#[cfg(test)]
mod tests {
    use world::os::OsHost;

    use super::*;
    use crate::identity::Role;

    #[tokio::test]
    async fn validity_is_90_days_and_checks_the_key() {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let authority = Authority::create(&world, "c.mainstay").unwrap();
        let identity = Identity { cell: "c.mainstay".into(), role: Role::Api, name: "one".into() };
        let (one, two) = (authority.issue(&world, &identity).unwrap(), authority.issue(&world, &identity).unwrap());
        let validity = one.validity().unwrap();
        let day = Duration::from_secs(86_400);
        assert!((day * 89..=day * 90).contains(&validity.end.apparent_since(world.wall())), "{validity:?}");
        let mixed = IssuedCertificate { key_pem: two.key_pem, ..one };
        assert!(matches!(mixed.validity(), Err(PkiError::Damaged(_))));
    }

    #[tokio::test]
    async fn holders_of_one_authority_derive_the_same_keys() {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let one = Authority::create(&world, "c.mainstay").unwrap();
        // The same key with other whitespace, as another host may store it.
        let key_pem = format!("\n{}\n", one.key_pem.replace('\n', "\r\n"));
        let same = Authority::load("c.mainstay", &one.certificate_pem, &key_pem).unwrap();
        let other = Authority::create(&world, "c.mainstay").unwrap();
        let key = |authority: &Authority, purpose| authority.unlock_key(purpose).unwrap();
        let encrypted = key(&one, "a").encrypt(&world, "x", "the secret");
        assert_eq!(key(&same, "a").decrypt("x", &encrypted).as_deref(), Ok("the secret"));
        assert!(key(&one, "b").decrypt("x", &encrypted).is_err() && key(&other, "a").decrypt("x", &encrypted).is_err());
    }

    #[tokio::test]
    async fn a_public_certificate_says_which_hosts_it_is_for() {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let authority = Authority::create(&world, "c.mainstay").unwrap();
        let hosts = ["cloud.example", "10.0.0.1", "fd00::1"].map(str::to_owned);
        let issued = authority.issue_public(&world, &hosts).unwrap();
        assert!(issued.names_hosts(&hosts).unwrap());
        assert!(!issued.names_hosts(&["other.example".to_owned()]).unwrap());
        assert!(!issued.names_hosts(&["10.0.0.2".to_owned()]).unwrap());
    }

    #[tokio::test]
    async fn certificate_names_the_process_and_its_roles() {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let authority = Authority::create(&world, "c.mainstay").unwrap();
        let identity_of = |role, name: &str| Identity { cell: "c.mainstay".into(), role, name: name.into() };
        assert_eq!(identity_of(Role::Agent, "n1").server_names(), ["n1.agent.c.mainstay", "agent.c.mainstay"]);
        let control = identity_of(Role::Control, "main");
        assert!(control.server_names().contains(&Identity::any("c.mainstay", Role::Liveness)));
        let issued = authority.issue(&world, &control).unwrap();
        assert!(issued.names(&control).unwrap());
        assert!(
            !issued.names(&identity_of(Role::Control, "other")).unwrap()
                && !issued.names(&identity_of(Role::Api, "main")).unwrap()
        );
        assert!(issued.names_its_authority());
        // A certificate from an earlier release, without the name for any process of a role.
        let sans = [
            SanType::URI(control.uri().try_into().unwrap()),
            SanType::DnsName(control.server_name().try_into().unwrap()),
        ];
        let old = authority.issue_with(&world, "control/main", sans.into(), LEAF_VALID).unwrap();
        assert!(!old.names(&control).unwrap());
    }
}
