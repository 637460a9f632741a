//! The system's trusted CAs, with which https servers are verified.
//!
//! They are read for every connection, so that adding one needs no restart.

use std::io;

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

/// The paths of distributions' CA bundles.
const BUNDLES: &[&str] = &[
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Reads the first bundle that exists. Does blocking I/O.
pub fn system_roots() -> io::Result<RootCertStore> {
    system_bundle().map(|text| of(&text))
}

/// The same as PEM text.
pub fn system_bundle() -> io::Result<Vec<u8>> {
    for bundle in BUNDLES {
        match std::fs::read(bundle) {
            Ok(text) => return Ok(text),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Err(io::Error::new(
        io::ErrorKind::NotFound,
        "this machine has no list of trusted authorities: install ca-certificates",
    ))
}

/// The CAs in a PEM text. An unusable one is skipped, as usual: the others do not depend on it.
pub fn of(pem: &[u8]) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem).filter_map(Result::ok));
    roots
}
