//! Finds the certificate of a private key, and applies OpenSSL's security level 2, the default of distributions.

use std::ops::RangeInclusive;

use rustls::pki_types::PrivateKeyDer;
use world::Wall;
use x509_parser::der_parser::parse_der;
use x509_parser::num_bigint::BigUint;
use x509_parser::oid_registry::OID_NIST_EC_P521;
use x509_parser::public_key::PublicKey;
use x509_parser::signature_algorithm::SignatureAlgorithm;

use super::error::BundleError;
use crate::chain::Certificate;
use crate::encoding::pem;

/// Clients accept no longer keys, and each handshake would occupy the node for long.
const RSA_BITS: RangeInclusive<usize> = 2048..=8192;
/// The sizes of RSA keys that ring validates.
const RING_RSA_BITS: [usize; 3] = [2048, 3072, 4096];
const EC_BITS_MIN: usize = 224;
/// RSA with SHA-2, and EdDSA.
const STRONG_SIGNATURES: [&str; 6] = [
    "1.2.840.113549.1.1.11",
    "1.2.840.113549.1.1.12",
    "1.2.840.113549.1.1.13",
    "1.2.840.113549.1.1.14",
    "1.3.101.112",
    "1.3.101.113",
];
/// ECDSA with SHA-2; NIST's hashes (SHA-2 and SHA-3) and signatures.
const STRONG_PREFIXES: [&str; 2] = ["1.2.840.10045.4.3.", "2.16.840.1.101.3.4."];
/// An Ed25519 key in PKCS#8 version 1 consists of this header, the algorithm, and 32 bytes.
const ED25519_HEADER: &[u8] = &[0x30, 0x2e, 0x02, 0x01, 0x00];
const ED25519_ALGORITHM: &[u8] = &[0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];

/// A certificate and its key.
pub(super) struct KeyPair<'a> {
    pub(super) leaf: &'a Certificate<'a>,
    pub(super) key_pem: String,
}

/// The best certificate that has one of `keys`.
pub(super) fn find_pair<'a>(
    certificates: &'a [Certificate<'a>],
    keys: &[Vec<u8>],
    now: Wall,
) -> Result<KeyPair<'a>, BundleError> {
    let mut pairs = Vec::new();
    let mut absence = BundleError::UnsupportedKey;
    // The content decides the format: some tools write PKCS#8 under the label of PKCS#1.
    for key in keys.iter().filter_map(|der| PrivateKeyDer::try_from(der.as_slice()).ok()) {
        let validated = rustls::crypto::ring::sign::any_supported_type(&key).ok();
        let public_key = validated.as_ref().and_then(|key| key.public_key());
        if public_key.is_some() {
            absence = BundleError::KeyMismatch;
        }
        let leaves = certificates.iter().filter(|it| match &public_key {
            Some(own) => own.as_ref() == it.fields.public_key().raw,
            None => contains_public_key(key.secret_der(), it),
        });
        pairs.extend(leaves.map(|leaf| KeyPair { leaf, key_pem: encode_key(&key) }));
    }
    // A file may contain the key of its CA too.
    pairs.into_iter().max_by_key(|pair| (!pair.leaf.fields.is_ca(), pair.leaf.preference(now))).ok_or(absence)
}

/// Matches a key of a type that OpenSSL serves and ring does not. Like OpenSSL, it compares only the public part. Weak RSA keys
/// match too, so that [`check_strength`] names their size.
fn contains_public_key(key: &[u8], certificate: &Certificate<'_>) -> bool {
    let is_complete = parse_der(key).is_ok_and(|(rest, _)| rest.is_empty());
    let contains = |part: &[u8]| is_complete && !part.is_empty() && key.windows(part.len()).any(|it| it == part);
    let info = certificate.fields.public_key();
    if let Ok(PublicKey::RSA(rsa)) = info.parsed() {
        let bits = count_bits(rsa.modulus);
        return bits <= *RSA_BITS.end() && !RING_RSA_BITS.contains(&bits) && contains(rsa.modulus);
    }
    let curve = info.algorithm.parameters.as_ref().and_then(|parameters| parameters.as_oid().ok());
    curve == Some(OID_NIST_EC_P521) && contains(&info.subject_public_key.data)
}

fn count_bits(number: &[u8]) -> usize {
    usize::try_from(BigUint::from_bytes_be(number).bits()).unwrap_or(usize::MAX)
}

fn encode_key(key: &PrivateKeyDer<'_>) -> String {
    let der = key.secret_der();
    let ed25519 = der.get(ED25519_HEADER.len()..).and_then(|rest| rest.strip_prefix(ED25519_ALGORITHM)?.get(..32));
    if let Some(seed) = ed25519 {
        // OpenSSL 3.0 cannot read version 2, which appends the public key.
        pem("PRIVATE KEY", &[ED25519_HEADER, ED25519_ALGORITHM, seed].concat())
    } else if matches!(key, PrivateKeyDer::Pkcs1(_)) {
        pem("RSA PRIVATE KEY", der)
    } else if matches!(key, PrivateKeyDer::Sec1(_)) {
        pem("EC PRIVATE KEY", der)
    } else {
        pem("PRIVATE KEY", der)
    }
}

/// Refuses a certificate that OpenSSL would not send.
pub(super) fn check_strength(certificate: &Certificate<'_>) -> Result<(), BundleError> {
    let weak_bits = match certificate.fields.public_key().parsed() {
        Ok(PublicKey::RSA(rsa)) => Some(count_bits(rsa.modulus)).filter(|bits| bits < RSA_BITS.start()),
        Ok(PublicKey::EC(point)) => Some(point.key_size()).filter(|bits| *bits < EC_BITS_MIN),
        Ok(_) | Err(_) => None,
    };
    if let Some(bits) = weak_bits {
        return Err(BundleError::WeakKey { subject: certificate.subject(), bits });
    }
    let signature = &certificate.fields.signature_algorithm;
    let id = if let Ok(SignatureAlgorithm::RSASSA_PSS(parameters)) = SignatureAlgorithm::try_from(signature) {
        parameters.hash_algorithm_oid().to_id_string()
    } else {
        signature.algorithm.to_id_string()
    };
    let is_strong = STRONG_SIGNATURES.contains(&id.as_str()) || STRONG_PREFIXES.iter().any(|it| id.starts_with(it));
    // The signature of a self-signed certificate proves nothing, and is not examined.
    if !is_strong && !certificate.is_root() {
        return Err(BundleError::WeakSignature(certificate.subject()));
    }
    Ok(())
}
