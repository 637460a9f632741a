//! A self-signed RSA certificate, and clients that trust it.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use anyhow::ensure;
use rustls::client::Resumption;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use tempfile::NamedTempFile;

use super::traffic::SERVER_NAME;

/// Writes the key and the certificate to one file.
pub(super) fn create(dir: &Path) -> anyhow::Result<NamedTempFile> {
    let file = NamedTempFile::new_in(dir)?;
    let mut command = Command::new("openssl");
    command.args(["req", "-x509", "-nodes", "-newkey", "rsa:2048", "-keyout", "-", "-subj", "/CN=bench"]);
    command.args(["-addext", &format!("subjectAltName=DNS:{SERVER_NAME}"), "-addext", "basicConstraints=CA:FALSE"]);
    ensure!(command.stdout(file.reopen()?).stderr(Stdio::null()).status()?.success(), "openssl has failed");
    Ok(file)
}

/// A client whose every connection has a full handshake.
pub(super) fn configure_client(certificate: &Path) -> anyhow::Result<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(&std::fs::read(certificate)?)?)?;
    let builder = ClientConfig::builder_with_provider(rpc::tls::provider());
    let mut config = builder.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth();
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}
