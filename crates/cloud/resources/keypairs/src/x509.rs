//! Generates self-signed certificates for Windows logins, with the user's id where Windows expects it.

use auth::UserId;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, OtherNameValue, SanType};
use rsa::PrivateKey;
use rsa::pkcs8::EncodePrivateKey;
use time::{Duration, OffsetDateTime};
use world::World;

use crate::pfx;

/// The OID of the name by which Windows logs users in.
const USER_PRINCIPAL_NAME: [u64; 10] = [1, 3, 6, 1, 4, 1, 311, 20, 2, 3];
const VALID: Duration = Duration::days(3650);
/// Clocks of guests may be a little behind.
const CLOCK_SKEW: Duration = Duration::minutes(5);

/// A certificate with its key.
pub(crate) struct NewCertificate {
    /// The certificate as PEM.
    pub(crate) certificate: String,
    /// A base64 PKCS12 file with the key and certificate and no password, as Nova's clients expect.
    pub(crate) private_key: String,
}

/// A new certificate for `user`; `None` if its key is unusable.
pub(crate) fn self_signed(world: &World, key: &PrivateKey, user: &UserId) -> Option<NewCertificate> {
    let key = key.to_pkcs8_der().ok()?;
    let signer = rcgen::KeyPair::try_from(key.as_bytes()).ok()?;
    let now = OffsetDateTime::from_unix_timestamp(i64::try_from(world.wall().as_secs()).ok()?).ok()?;
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, user.as_str());
    (params.not_before, params.not_after) = (now - CLOCK_SKEW, now.checked_add(VALID)?);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let name = OtherNameValue::Utf8String(format!("{user}@localhost"));
    params.subject_alt_names = vec![SanType::OtherName((USER_PRINCIPAL_NAME.to_vec(), name))];
    let certificate = params.self_signed(&signer).ok()?;
    let file = pfx::encode(world, key.as_bytes(), certificate.der()).ok()?;
    Some(NewCertificate { certificate: certificate.pem(), private_key: STANDARD.encode(file) })
}
