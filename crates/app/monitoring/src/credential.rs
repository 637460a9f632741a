//! The key and certificate of a client that reads metrics.
//!
//! The certificate is self-signed, so no other service of the cell accepts it. Processes compare only its key with the
//! configuration, so it does not expire and does not depend on a CA.

use pki::{KeyHash, PkiError};
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair};

/// A client's key and certificate.
pub struct ClientCredential {
    /// The certificate, PEM.
    pub certificate_pem: String,
    /// The private key, PEM: a secret.
    pub key_pem: String,
    /// The hash of the public key, by which processes recognize the client.
    pub key: KeyHash,
}

impl ClientCredential {
    /// A credential with a new key.
    pub fn generate(name: &str) -> Result<ClientCredential, PkiError> {
        ClientCredential::certify(name, &pki::generate_key()?)
    }

    /// A credential with an existing key.
    pub fn with_key(name: &str, key_pem: &str) -> Result<ClientCredential, PkiError> {
        ClientCredential::certify(name, &KeyPair::from_pem(key_pem)?)
    }

    fn certify(name: &str, key: &KeyPair) -> Result<ClientCredential, PkiError> {
        let mut params = CertificateParams::new(Vec::<String>::new())?;
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.self_signed(key)?;
        let hash = KeyHash::of_certificate(certificate.der())?;
        Ok(ClientCredential { certificate_pem: certificate.pem(), key_pem: key.serialize_pem(), key: hash })
    }
}
