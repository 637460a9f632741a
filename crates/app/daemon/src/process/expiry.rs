//! Registers the certificates of a process with its health report, from which `mainstay status` watches their expiry.

use rpc::Health;
use rpc::tls::Credentials;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use telemetry::problems::CertificatePurpose;
use world::Wall;

use crate::home::Home;

/// Registers the certificate that `credentials` present.
pub fn report_own(health: &Health, credentials: &Credentials) {
    let credentials = credentials.clone();
    health.add_certificate(CertificatePurpose::Process, move || pki::end_of(&credentials.signing()?.certificate).ok());
}

/// Registers the CAs that `credentials` trust.
pub fn report_authority(health: &Health, credentials: &Credentials) {
    let credentials = credentials.clone();
    health.add_certificate(CertificatePurpose::Ca, move || earliest_end(&credentials.trust().trusted_pem));
}

/// Registers the certificate that `tls` presents to etcd, and etcd's CAs.
pub fn report_etcd(health: &Health, home: &Home, tls: &store_etcd::Tls) {
    let (home, tls) = (home.clone(), tls.clone());
    health.add_certificate(CertificatePurpose::EtcdClient, move || pki::end_of(&tls.certificate()?).ok());
    health.add_certificate(CertificatePurpose::EtcdCa, move || earliest_end(&home.quorum_certificate().ok()?));
}

fn earliest_end(pem: &str) -> Option<Wall> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).filter_map(|der| pki::end_of(&der.ok()?).ok()).reduce(Wall::earlier)
}
