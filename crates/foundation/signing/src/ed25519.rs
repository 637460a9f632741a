//! The real scheme: Ed25519 keys, certified with the ECDSA key of a TLS certificate.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use pki::{Identity, KeyHash};
use proto::signing::v1::CertifiedKey;
use ring::signature::{ECDSA_P256_SHA256_ASN1, ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use rpc::tls::Credentials;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use world::Wall;

use crate::scheme::{KeyCheck, KeySource, PrivateKey, SignError, SignerInfo, VerifyError, public_key, sha256};

/// Distinguishes an endorsement from the TLS key's other signatures.
const ENDORSEMENT_LABEL: &[u8] = b"mainstay signing key v1\0";

/// The bytes that the TLS key signs to certify `key`.
fn endorsed(key: &CertifiedKey) -> Vec<u8> {
    [ENDORSEMENT_LABEL, &sha256(&key.certificate), &key.period.to_be_bytes(), &key.public_key].concat()
}

/// Certifies keys with the current certificate of the process.
pub(crate) struct TlsKey(pub(crate) Credentials);

impl KeySource for TlsKey {
    fn generate(&self, seed: [u8; 32], period: u64) -> Result<(CertifiedKey, PrivateKey), SignError> {
        let unusable = || SignError("its key is not an ECDSA key on P-256".into());
        let tls = self.0.signing().ok_or_else(unusable)?;
        let pair = Ed25519KeyPair::from_seed_unchecked(&seed).map_err(|error| SignError(error.to_string()))?;
        let mut key = CertifiedKey {
            certificate: Bytes::copy_from_slice(&tls.certificate),
            public_key: Bytes::copy_from_slice(pair.public_key().as_ref()),
            period,
            endorsement: Bytes::new(),
        };
        key.endorsement = tls.sign(&endorsed(&key)).ok_or_else(unusable)?.into();
        Ok((key, Box::new(move |payload: &[u8]| pair.sign(payload).as_ref().to_vec())))
    }

    fn is_current(&self, certificate: &[u8]) -> bool {
        self.0.certified_key().cert.first().is_none_or(|current| current[..] == *certificate)
    }
}

/// Checks keys against the CA certificates that the function returns as PEM.
pub(crate) struct Authorities(pub(crate) Box<dyn Fn() -> String + Send + Sync>);

impl KeyCheck for Authorities {
    fn owner(&self, key: &CertifiedKey, earlier: Option<&SignerInfo>) -> Result<SignerInfo, VerifyError> {
        let public_key = public_key(key)?;
        let (_, certificate) = x509_parser::parse_x509_certificate(&key.certificate)
            .map_err(|_| VerifyError::Malformed("the certificate cannot be decoded"))?;
        let validity = certificate.validity();
        let [start, end] =
            [validity.not_before, validity.not_after].map(|time| u64::try_from(time.timestamp()).unwrap_or(0));
        // The certificate's signature needs no second verification, but its CA must still be listed.
        let is_issuer = |authority: &CertificateDer<'_>| {
            earlier.is_some_and(|earlier| earlier.authority == sha256(authority))
                || has_issued(authority, &key.certificate, start)
        };
        let authority = CertificateDer::pem_slice_iter((self.0)().as_bytes())
            .filter_map(Result::ok)
            .find(is_issuer)
            .ok_or(VerifyError::UnknownAuthority)?;
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, certificate.public_key().subject_public_key.data.as_ref())
            .verify(&endorsed(key), &key.endorsement)
            .map_err(|_| VerifyError::UncertifiedKey)?;
        let no_identity = |_| VerifyError::Malformed("the certificate names no process");
        Ok(SignerInfo {
            identity: Identity::from_certificate(&key.certificate).map_err(no_identity)?,
            certificate_key: KeyHash::of_certificate(&key.certificate).map_err(no_identity)?,
            authority: sha256(&authority),
            expires: Wall::from_micros(end.saturating_mul(1_000_000)),
            period: key.period,
            public_key,
        })
    }

    fn matches(&self, public_key: &[u8; 32], payload: &[u8], value: &[u8]) -> bool {
        UnparsedPublicKey::new(&ED25519, public_key).verify(payload, value).is_ok()
    }
}

/// Whether `authority` issued `certificate`, whose validity began at `start_secs`.
fn has_issued(authority: &CertificateDer<'_>, certificate: &[u8], start_secs: u64) -> bool {
    let mut roots = rustls::RootCertStore::empty();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let at = UnixTime::since_unix_epoch(Duration::from_secs(start_secs));
    roots.add(authority.clone()).is_ok()
        && WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
            .build()
            .is_ok_and(|verifier| verifier.verify_client_cert(&CertificateDer::from(certificate), &[], at).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signature_of_another_process_is_verified() {
        let pair = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap();
        let public_key = pair.public_key().as_ref().try_into().unwrap();
        let (check, value) = (Authorities(Box::new(String::new)), pair.sign(b"payload"));
        assert!(check.matches(&public_key, b"payload", value.as_ref()));
        assert!(!check.matches(&public_key, b"another", value.as_ref()));
        assert!(!check.matches(&[9; 32], b"payload", value.as_ref()));
    }
}
