//! Adds the public part to an EC key. It is optional, and Java omits it, but ring needs it.

use p256::pkcs8::{DecodePrivateKey, EncodePrivateKey};
use rustls::pki_types::PrivateKeyDer;

/// The same key with its public part. Any other key is returned as it is.
pub(crate) fn complete(der: Vec<u8>) -> Vec<u8> {
    let is_usable = |key: PrivateKeyDer<'_>| rustls::crypto::ring::sign::any_supported_type(&key).is_ok();
    if PrivateKeyDer::try_from(der.as_slice()).is_ok_and(is_usable) {
        return der;
    }
    macro_rules! encode {
        ($curve:ident) => {
            $curve::SecretKey::from_pkcs8_der(&der)
                .ok()
                .or_else(|| $curve::SecretKey::from_sec1_der(&der).ok())
                .and_then(|key| key.to_pkcs8_der().ok())
        };
    }
    let completed = encode!(p256).or_else(|| encode!(p384)).or_else(|| encode!(p521));
    completed.map_or(der, |document| document.as_bytes().to_vec())
}
