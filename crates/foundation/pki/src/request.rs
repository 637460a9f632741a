//! A request for a certificate: a public key, and the proof that the sender has the private one.
//!
//! The private key never leaves the machine that generated it. The request contains no names: the cell decides from its
//! own records for which process a certificate is.

use rcgen::{CertificateParams, CertificateSigningRequestParams, KeyPair, PublicKey, PublicKeyData};

use crate::authority::{PkiError, generate_key};
use crate::fingerprint::KeyHash;

/// The maximum size of a request's text; ours are a tenth of that.
const REQUEST_BYTES_MAX: usize = 8192;

/// A request whose proof was verified.
pub struct CertificateRequest {
    key: PublicKey,
}

impl CertificateRequest {
    /// A new key pair, PEM. A secret: store it before requesting anything with it.
    pub fn generate_key() -> Result<String, PkiError> {
        Ok(generate_key()?.serialize_pem())
    }

    /// The request (PEM) for the key `key_pem`.
    pub fn write(key_pem: &str) -> Result<String, PkiError> {
        let params = CertificateParams::new(Vec::new())?;
        Ok(params.serialize_request(&KeyPair::from_pem(key_pem)?)?.pem()?)
    }

    /// Reads and verifies a request (PEM).
    pub fn read(request_pem: &str) -> Result<CertificateRequest, PkiError> {
        if request_pem.len() > REQUEST_BYTES_MAX {
            return Err(PkiError::Damaged(format!("a request has at most {REQUEST_BYTES_MAX} bytes")));
        }
        let read = CertificateSigningRequestParams::from_pem(request_pem)?;
        Ok(CertificateRequest { key: read.public_key })
    }

    /// The hash of its key.
    pub fn key_hash(&self) -> KeyHash {
        KeyHash::of_spki(&self.key.subject_public_key_info())
    }

    pub(crate) fn key(&self) -> &PublicKey {
        &self.key
    }
}

#[cfg(test)]
mod tests {
    use world::os::OsHost;

    use super::*;
    use crate::{Authority, Identity, IssuedCertificate, Role};

    #[tokio::test]
    async fn certificate_binds_the_asking_key_to_the_known_name() {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let authority = Authority::create(&world, "c.mainstay").unwrap();
        let identity = Identity { cell: "c.mainstay".into(), role: Role::Agent, name: "n1".into() };
        let key_pem = CertificateRequest::generate_key().unwrap();
        let request = CertificateRequest::read(&CertificateRequest::write(&key_pem).unwrap()).unwrap();
        let certificate_pem = authority.certify(&world, &identity, &request, crate::LEAF_VALID).unwrap();
        let issued = IssuedCertificate { certificate_pem, key_pem };
        assert!(issued.names(&identity).unwrap());
        issued.validity().expect("the certificate is for the requesting key");
        let der = x509_parser::pem::parse_x509_pem(issued.certificate_pem.as_bytes()).unwrap().1.contents;
        assert_eq!(KeyHash::of_certificate(&der).unwrap(), request.key_hash());
        assert_eq!(request.key_hash().to_string().parse(), Ok(request.key_hash()));

        // The sender of another's public key cannot prove that it has the private one.
        let mut forged = CertificateRequest::write(&issued.key_pem).unwrap().into_bytes();
        let at = forged.len() - 60;
        forged[at] = if forged[at] == b'A' { b'B' } else { b'A' };
        assert!(CertificateRequest::read(std::str::from_utf8(&forged).unwrap()).is_err());
    }
}
