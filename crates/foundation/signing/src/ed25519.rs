//! The real scheme: Ed25519 keys, certified with the ECDSA key of a TLS certificate.
//!
//! Every create needs a signature and a verification. They take 19 and 36 µs with ed25519-dalek, and 27 and 60 µs with ring.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ed25519_dalek::{Signature, Signer, SigningKey, Verifier, VerifyingKey};
use parking_lot::Mutex;
use pki::{Identity, KeyHash};
use proto::signing::v1::CertifiedKey;
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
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
        let pair = SigningKey::from_bytes(&seed);
        let mut key = CertifiedKey {
            certificate: Bytes::copy_from_slice(&tls.certificate),
            public_key: Bytes::copy_from_slice(pair.verifying_key().as_bytes()),
            period,
            endorsement: Bytes::new(),
        };
        key.endorsement = tls.sign(&endorsed(&key)).ok_or_else(unusable)?.into();
        Ok((key, Box::new(move |payload: &[u8]| pair.sign(payload).to_bytes().to_vec())))
    }

    fn is_current(&self, certificate: &[u8]) -> bool {
        self.0.certified_key().cert.first().is_none_or(|current| current[..] == *certificate)
    }
}

/// Checks keys against the cell's CA certificates.
pub(crate) struct Authorities {
    read_pem: Box<dyn Fn() -> String + Send + Sync>,
    /// The key of the latest verification. Decompressing it again would add an eighth to the next one.
    latest_key: Mutex<Option<VerifyingKey>>,
}

impl Authorities {
    /// `read_pem` returns the certificates.
    pub(crate) fn new(read_pem: impl Fn() -> String + Send + Sync + 'static) -> Authorities {
        Authorities { read_pem: Box::new(read_pem), latest_key: Mutex::default() }
    }

    /// `None` if `public_key` is not a point of the curve.
    fn decompress(&self, public_key: &[u8; 32]) -> Option<VerifyingKey> {
        let mut latest = self.latest_key.lock();
        if latest.as_ref().is_none_or(|key| key.as_bytes() != public_key) {
            *latest = VerifyingKey::from_bytes(public_key).ok();
        }
        *latest
    }
}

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
        let authority = CertificateDer::pem_slice_iter((self.read_pem)().as_bytes())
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
        let Ok(signature) = Signature::from_slice(value) else { return false };
        // Not `verify_strict`, which also rejects weak keys: only a key's owner can certify one.
        self.decompress(public_key).is_some_and(|key| key.verify(payload, &signature).is_ok())
    }
}

/// Whether `authority` issued `certificate`, whose validity began at `start_secs`.
fn has_issued(authority: &CertificateDer<'_>, certificate: &[u8], start_secs: u64) -> bool {
    let mut roots = rustls::RootCertStore::empty();
    let provider = rpc::tls::provider();
    let at = UnixTime::since_unix_epoch(Duration::from_secs(start_secs));
    roots.add(authority.clone()).is_ok()
        && WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
            .build()
            .is_ok_and(|verifier| verifier.verify_client_cert(&CertificateDer::from(certificate), &[], at).is_ok())
}

#[cfg(test)]
mod tests {
    use ring::signature::{Ed25519KeyPair, KeyPair};

    use super::*;

    #[test]
    fn signature_of_another_process_is_verified() {
        let pair = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap();
        let public_key = pair.public_key().as_ref().try_into().unwrap();
        let check = Authorities::new(String::new);
        let value = pair.sign(b"payload");
        assert!(check.matches(&public_key, b"payload", value.as_ref()));
        assert!(!check.matches(&public_key, b"another", value.as_ref()));
        assert!(!check.matches(&[9; 32], b"payload", value.as_ref()));
    }

    /// Release 0.2.0 signs and verifies with ring.
    #[test]
    fn keys_and_signatures_equal_those_of_ring() {
        let check = Authorities::new(String::new);
        for number in 0..32 {
            let seed = sha256(&[number]);
            let payload = vec![number; 7 * usize::from(number)];
            let own = SigningKey::from_bytes(&seed);
            let other = Ed25519KeyPair::from_seed_unchecked(&seed).unwrap();
            let public_key = own.verifying_key().to_bytes();
            let value = own.sign(&payload).to_bytes();
            assert_eq!(public_key, other.public_key().as_ref());
            assert_eq!(value, other.sign(&payload).as_ref());
            assert!(check.matches(&public_key, &payload, &value));
            assert!(!check.matches(&public_key, &payload, &value[..63]));
            // About half of these are no point at all. The previous key must not take their place.
            assert!(!check.matches(&seed, &payload, &value));
        }
    }
}
